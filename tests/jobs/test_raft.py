"""What the job says before anything starts: of an edited reward, and of its learning rates."""

import json

import pytest

from haloforge.api.arguments import Settings
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.migrations.runs.settings import upgrade_run
from haloforge.run.folders.run import RunFolder
from tests.support.tiny_models import build_model

SOURCE = "def reward(completions, **_):\n    return [{} for text in completions]\n"


@pytest.mark.long
@pytest.mark.parametrize("given_as", ["file", "function", "function of an earlier release"])
def test_an_edited_reward_is_announced_and_tried_before_anything_starts(tmp_path, caplog, given_as):
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps({"prompt": f"Name {n} animals"}) + "\n" for n in range(8)))
    values = {
        "model.name": build_model(tmp_path / "model"),
        "prompts": tmp_path / "tasks.jsonl",
        "output_dir": tmp_path / "run",
        "generation.max_new_tokens": 32,
    }

    def resolve(expression):
        (tmp_path / "edited.py").write_text(SOURCE.format(expression))
        cell = {"__name__": "__main__"}
        exec(SOURCE.format(expression), cell)
        settings = Settings(RaftConfig, None, values)
        settings.add_verifier(
            f"{tmp_path}/edited.py:reward" if given_as == "file" else cell["reward"], tmp_path / "run"
        )
        return settings.resolve_with_folder(fresh=False)

    config, prepared, _ = raft._check_inputs(resolve("len(text)"), fresh=False)
    folder = RunFolder(tmp_path / "run")
    run = folder.statistics["run"]
    run["identity"] = prepared.identity(config)
    if "earlier" in given_as:
        del run["provenance"]
        upgrade_run(run, {})
    else:
        run["provenance"] = prepared.describe(config).to_json()
    with folder.hold(fresh=False):
        folder.save()

    if given_as == "file":
        raft.dry_run(resolve("len(text)"))
        assert "has changed" not in caplog.text

        with pytest.raises(BadInput, match="ZeroDivisionError"):
            raft.dry_run(resolve("1 / 0"))
    raft.dry_run(resolve("-2 * len(text)"))
    changed = "the reward and haloforge's judge have" if "earlier" in given_as else "the reward has"
    assert f"{changed} changed" in caplog.text


@pytest.mark.parametrize(
    ("tasks", "typed", "rates"),
    [
        (40, {}, "raft: 0.0002 (training.learning_rate), and after 640 samples 5e-05 (training.refining_rate)"),
        (8, {}, "raft: 0.0002 (training.learning_rate)"),  # each cycle is one update
        (40, {"raft.objective": "rloo"}, "rloo: 5e-05 (training.refining_rate)"),
    ],
)
def test_a_dry_run_prints_the_rates_that_the_run_would_use(tmp_path, capsys, tasks, typed, rates):
    rows = [{"prompt": f"Print {n}", "language": "python", "tests": [{"output": f"{n}\n"}]} for n in range(tasks)]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    values = {
        "model.name": str(build_model(tmp_path / "model")),
        "prompts": str(tmp_path / "tasks.jsonl"),
        "output_dir": str(tmp_path / "run"),
        "evaluation.holdout": 0,
    }
    raft.dry_run(raft.resolve_config(None, values | typed))
    assert f"learning rate of {rates}" in capsys.readouterr().out.splitlines()
