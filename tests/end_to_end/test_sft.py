"""`haloforge sft train` for real, in a Ray of its own: killed in the middle and taken up again, and what it refuses.

`make test` has the command without Ray (tests/jobs/test_sft.py) and the training (tests/trainer/).
"""

from __future__ import annotations

import json
import os
import signal
import time
from collections.abc import Sequence
from pathlib import Path

import pytest

from haloforge.core.files import RowFile
from haloforge.model.checkpoint import is_complete_adapter
from tests.support.presets import add_presets
from tests.support.tiny_models import build_model
from tests.support.whole_runs import command, finish, lines, nothing_left, wait_until

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("sft")]

SETTINGS = (
    *("hardware.bf16=false", "training.gradient_accumulation_steps=2", "training.batch_size=4"),
    *("training.save_steps=10", "training.save_total_limit=2", "training.learning_rate=2e-3"),
    *("data.validation_split=0.1", "lora.r=8"),
)


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    place = tmp_path_factory.mktemp("sft")
    build_model(place / "base")
    rows = [{"prompt": f"write sum {i}", "completion": f"int main return {i % 7}"} for i in range(60)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return place


def sft(place: Path, output: str, *more: str):
    settings = [f"--set={setting}" for setting in SETTINGS]
    arguments = add_presets(
        {"--model": "base", "--epochs": 12}, ["--data=data.jsonl", "--output", output, *settings, *more]
    )
    return command(place, *arguments, module="haloforge.sft")


@pytest.fixture(scope="module")
def killed_once(place):
    """Killed in the middle, and finished by the same command."""
    return killed(place, "killed-once", (30,))


@pytest.fixture(scope="module")
def undisturbed(place):
    finish(sft(place, "undisturbed"))
    return place / "undisturbed"


def killed(place: Path, name: str, moments: Sequence[int], *more: str) -> Path:
    """The folder of a training that was killed behind its checkpoints after so many steps, and then finished."""
    run = place / name
    for after in moments:
        process = sft(place, name, *more)
        wait_until(lambda after=after: any(run.glob(f"checkpoint-{after}/progress.json")), process)
        time.sleep(0.2)  # past the checkpoint
        process.send_signal(signal.SIGKILL)
        process.wait()
        assert not (run / "final_model").exists(), "it was killed too late for this test"
        assert nothing_left(place)
    output = finish(sft(place, name, *more))
    assert f"continuing from {run}/checkpoint-" in output
    assert f"haloforge raft train --checkpoint {name}/final_model " in output
    return run


def result(folder: Path) -> dict[str, bytes]:
    names = ("final_model/adapter_model.safetensors", "final_model/adapter_config.json", "metrics.jsonl")
    return {name: (folder / name).read_bytes() for name in names}


def test_a_training_that_was_killed_learns_and_keeps_its_best(killed_once):
    found = json.loads((killed_once / "sft_statistics.json").read_text())
    assert found["finished"]
    assert found["eval_loss"] < 0.6 * found["eval_loss_before"]
    rows = [json.loads(line) for line in (killed_once / "metrics.jsonl").read_text().splitlines()]
    measured = {row["step"]: row["eval_loss"] for row in rows if row["eval_loss"] is not None}
    assert len(measured) >= 4
    assert found["eval_loss"] == min(measured.values()) == measured[found["best_step"]]
    assert (killed_once / f"checkpoint-{found['best_step']}").is_dir()
    # The best checkpoint is the model, to the byte.
    best = (killed_once / f"checkpoint-{found['best_step']}" / "adapter_model.safetensors").read_bytes()
    assert best == result(killed_once)["final_model/adapter_model.safetensors"]


def test_the_same_command_again_does_nothing(place, killed_once):
    assert "is complete: nothing is left to train" in finish(sft(place, killed_once.name))


@pytest.mark.parametrize("moments", [(30,), (10, 30)], ids=["once", "twice"])
def test_a_training_that_is_killed_goes_on_to_the_same_bytes(place, killed_once, undisturbed, moments):
    run = killed_once if moments == (30,) else killed(place, "killed-twice", moments)
    assert result(run) == result(undisturbed)


def test_signals_and_a_deadline_save_their_step_and_the_same_command_ends_with_the_same_weights(place, undisturbed):
    run = place / "stopped"
    rarely_saved = ("--set=training.save_steps=1000", "--set=training.logging_steps=1")

    def find_last_step() -> int:
        metrics = run / "metrics.jsonl"
        return max((row["step"] for row in RowFile(metrics).read()), default=0)

    # A terminal sends Ctrl-C to the whole process group.
    for send, number, exit_code in ((os.kill, signal.SIGTERM, 143), (os.killpg, signal.SIGINT, 130)):
        before = find_last_step()
        process = sft(place, "stopped", *rarely_saved)
        wait_until(lambda before=before: find_last_step() > before, process)
        send(process.pid, number)
        assert "stopping once this optimizer step is saved" in finish(process, exit_code)
        assert (run / f"checkpoint-{find_last_step()}").is_dir()
        assert not (run / "final_model").exists()
        assert nothing_left(place)

    assert "cut short" in finish(sft(place, "stopped", *rarely_saved, "--hours=0.0001"))
    assert (run / f"checkpoint-{find_last_step()}").is_dir()
    assert is_complete_adapter(run / "final_model")

    finish(sft(place, "stopped", *rarely_saved))
    weights = "final_model/adapter_model.safetensors"
    assert result(run)[weights] == result(undisturbed)[weights]


def test_resume_goes_on_from_the_checkpoint_that_is_named(place, undisturbed):
    run = place / "resumed"
    process = sft(place, "resumed", "--set=training.save_total_limit=null")
    wait_until(lambda: (run / "checkpoint-20/progress.json").exists(), process)
    process.send_signal(signal.SIGTERM)
    assert "continues from here" in finish(process, 143)
    assert nothing_left(place)
    output = finish(command(place, "--resume", "resumed/checkpoint-10", module="haloforge.sft"))
    assert f"continuing from {run}/checkpoint-10" in output
    assert result(run) == result(undisturbed)
    assert lines(run / "metrics.jsonl") == lines(undisturbed / "metrics.jsonl")


@pytest.mark.parametrize(
    ("settings", "named"),
    [
        (["placement.trainer_node=nobody"], ["placement.trainer_node is 'nobody'", "no such node", "it has "]),
        (["lora.target_modules=[no_such]"], ["no_such"]),
    ],
    ids=["node", "modules"],
)
def test_what_only_the_cluster_or_the_trainer_can_tell_is_bad_input_too(place, settings, named):
    output = finish(sft(place, f"bad-{settings[0].partition('=')[0]}", *(f"--set={s}" for s in settings)), 2)
    assert "haloforge: error: " in output
    for word in named:
        assert word in output
    assert "Traceback" not in output
    assert len(output.splitlines()) < 25


def test_an_adapter_is_continued_on_its_own_base(place, undisturbed):
    finish(sft(place, "more", "--model", "undisturbed/final_model"))
    config = json.loads((place / "more/final_model/adapter_config.json").read_text())
    assert Path(config["base_model_name_or_path"]).resolve() == (place / "base").resolve()
    before, after = (json.loads((place / name / "sft_statistics.json").read_text()) for name in ("undisturbed", "more"))
    assert after["eval_loss_before"] == pytest.approx(before["eval_loss"], abs=1e-4)


def test_two_ranks_with_shards_go_on_after_a_kill_and_learn_what_one_learns(place):
    from safetensors.torch import load_file

    more = ("--epochs=6", "--set=lora.dropout=0")
    finish(sft(place, "one-rank", *more))
    sharded = killed(place, "sharded", (10,), *more, "--set=training.ranks=2", "--set=training.shard=true")
    one, two = (load_file(run / "final_model/adapter_model.safetensors") for run in (place / "one-rank", sharded))
    assert 0 < max(float((one[name] - two[name]).norm() / one[name].norm()) for name in one) < 1e-3
