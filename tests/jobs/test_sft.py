"""The SFT command without Ray: its folder, what a resume does, when a training ends, and what bad input gets.

FakeTrainer stands where the actor is (haloforge.actors.sft.train_in_actor): it hands out rows and checkpoints as the
actor does, and can break off in the middle. Real training is in tests/trainer/, the whole
command in tests/end_to_end/test_sft.py.
"""

from __future__ import annotations

import contextlib
import json
import random
import re
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from haloforge import config as schema
from haloforge.config import SftConfig
from haloforge.core.errors import BadInput, ProcessLost, RunStopped
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.migrations.models import fingerprint_by_sizes
from haloforge.run.folders.output import OutputFolder
from haloforge.trainer import checkpoints
from haloforge.trainer.plan import StepPlan
from haloforge.trainer.schedule import CheckpointSchedule, EvalHistory, is_due
from tests.support.fakes import FakeGenerator, FakeVerifier
from tests.support.tiny_models import build_model, change_last_weight

# ── when something is due, and when a training ends ─────────────────────────────────────────────────────────────────


def plan(steps: int, epochs: int) -> StepPlan:
    return StepPlan(batch_size=1, accumulation=1, epochs=epochs, steps=steps, warmup_steps=0)


@pytest.mark.parametrize(
    ("every", "steps", "epochs", "wanted"),
    [
        (None, 12, 3, [4, 8, 12]),
        (None, 10, 3, [4, 7, 10]),  # the first step that is past a third, two thirds
        (None, 2, 3, [1, 2]),
        (5, 12, 3, [5, 10, 12]),
        (100, 12, 3, [12]),
        (1, 3, 1, [1, 2, 3]),
    ],
)
def test_things_are_due_at_each_epochs_end_or_every_so_many_steps_and_after_the_last(every, steps, epochs, wanted):
    assert [n for n in range(1, steps + 1) if is_due(n, every, plan(steps, epochs))] == wanted


def test_the_best_is_the_lowest_the_earlier_of_equals_and_never_the_start_point():
    found = EvalHistory()
    assert [found.add(*row) for row in [(0, 0.1), (5, 2.0), (10, 1.5), (15, 1.5), (20, 1.6)]] == [
        *(False, True, True, False, False)
    ]
    assert (found.start, found.best) == (0.1, (10, 1.5))
    assert EvalHistory().best is None


@pytest.mark.parametrize(
    ("losses", "stops_after"),
    [
        ([3, 2, 1, 0.5, 0.4, 0.3], None),
        ([3, 2, 2, 2, 2], 4),  # two without progress
        ([3, 2.94, 2.88, 2.82, 2.76], None),  # each fall is too small, two together are progress
        ([3, 2.95, 2.95, 2], 3),
        ([3, 4, 2, 5, 6, 1], 5),
    ],
)
def test_a_training_ends_after_so_many_measurements_without_progress(losses, stops_after):
    cadence = CheckpointSchedule(patience=2, min_delta=0.1)
    found = EvalHistory([(0, 0.0)])  # the start point has no say
    ended = None
    for n, loss in enumerate(losses, 1):
        found.add(n, loss)
        if found.exhausted(cadence):
            ended = n
            break
    assert ended == stops_after
    assert not found.exhausted(CheckpointSchedule(patience=None))


def test_the_newest_checkpoints_and_the_best_are_kept(tmp_path):
    paths_ = [tmp_path / f"checkpoint-{n}" for n in (100, 20, 3, 40)]
    random.Random(1).shuffle(paths_)
    gone = checkpoints.select_superfluous(paths_, 2, best_step=3)
    assert [path.name for path in gone] == ["checkpoint-20"]
    assert checkpoints.select_superfluous(paths_, None, best_step=None) == []
    assert len(checkpoints.select_superfluous(paths_, 1, best_step=None)) == 3


# ── a checkpoint as the trainer leaves it ───────────────────────────────────────────────────────────────────────────


def write_adapter(folder: Path, content: int, base: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    config = {"peft_type": "LORA", "base_model_name_or_path": str(base)}
    (folder / "adapter_config.json").write_text(json.dumps(config))
    header = json.dumps({"t": {"dtype": "U8", "shape": [1], "data_offsets": [0, 1]}}).encode()
    (folder / "adapter_model.safetensors").write_bytes(len(header).to_bytes(8, "little") + header + bytes([content]))


def write_checkpoint(folder: Path, step: int, measured: list[tuple[int, float]], base: Path) -> Path:
    path = folder / f"checkpoint-{step}"
    write_adapter(path, step, base)
    for name in checkpoints.STATE_FILES:
        (path / name).write_text("{}")
    checkpoints.write_progress(path, EvalHistory(measured))
    return path


BREAKS: dict[str, Callable[[Path], Any]] = {
    "optimizer.pt missing or empty": lambda p: (p / "optimizer.pt").unlink(),
    "rng_state.pth missing or empty": lambda p: (p / "rng_state.pth").write_text(""),
    "weights are missing or cut short": lambda p: (p / "adapter_model.safetensors").write_bytes(b"\0" * 9),
    "progress.json cannot be read": lambda p: (p / "progress.json").write_text("{"),
    "written after step 9": lambda p: (p / "progress.json").write_text('{"step": 9, "measured": []}'),
    "the folder does not exist": shutil.rmtree,
}


@pytest.mark.parametrize("why", BREAKS)
def test_a_checkpoint_with_anything_amiss_is_none(tmp_path, why):
    good = write_checkpoint(tmp_path, 4, [(0, 3.0), (4, 2.0)], tmp_path)
    path = write_checkpoint(tmp_path, 8, [(0, 3.0), (4, 2.0), (8, 1.0)], tmp_path)
    assert checkpoints.list_complete_checkpoints(tmp_path) == [good, path]
    BREAKS[why](path)
    assert checkpoints.list_complete_checkpoints(tmp_path) == [good]
    with pytest.raises(BadInput, match=why) as error:
        checkpoints.require_complete(path)
    assert "complete checkpoints in" in str(error.value)
    assert "checkpoint-4" in str(error.value)


# ── the command, with a fake trainer ────────────────────────────────────────────────────────────────────────────────


class FakeTrainer:
    """Stands for the actor: six steps, measured and saved at every second, with these eval losses."""

    losses = ((2, 2.0), (4, 1.0), (6, 1.5))

    def __init__(self) -> None:
        self.calls: list[SimpleNamespace] = []
        self.break_after: int | None = None
        """The step whose rows are handed out, but not its checkpoint, before the connection is lost."""
        self.error = RunStopped("sft-0 died")
        self.deadline_at: int | None = None
        """The step after which the time is up."""

    async def __call__(self, cluster, place, job, into, on_log, *, resume, best, on_checkpoint, on_work, is_hung):
        from haloforge.trainer.model_trainer import UpdateReport
        from haloforge.trainer.sft import SftReport

        self.calls.append(SimpleNamespace(job=job, place=place, resume=resume, best=best))
        done = (checkpoints.parse_step(resume) or 0) if resume else 0
        measured = checkpoints.read_eval_history(resume).rows if resume else [(0, 3.0)]
        if not resume:
            on_log({"step": 0, "epoch": 0.0, "eval_loss": 3.0})
        for step, loss in self.losses:
            if step <= done:
                continue
            on_log({"step": step, "epoch": step / 2, "eval_loss": loss})
            on_log({"step": step, "epoch": step / 2, "train_loss": loss / 2, "learning_rate": 1e-4})
            if self.break_after == step:
                self.break_after = None
                raise self.error
            measured = [*measured, (step, loss)]
            on_checkpoint(write_checkpoint(into.parent, step, measured, Path(job.settings.model_dir)))
            if self.deadline_at == step:
                break
        write_adapter(into, 4, Path(job.settings.model_dir))
        update = UpdateReport(self.deadline_at or 6, 3, 3.0, 1.0, 0.5, 0.4, 1.0, 0.1, 9, 90, 1.0, 1e-4, ())
        return SftReport(
            str(into), update, 9, 1, 0, 1.0, start_eval_loss=3.0, best_step=4, cut_short=bool(self.deadline_at)
        )


@pytest.fixture
def trainer(monkeypatch):
    import haloforge.actors.cluster
    import haloforge.actors.sft

    fake = FakeTrainer()
    node = haloforge.actors.cluster.Node("id", "10.0.0.1", "here", 2, 2)

    def connect(run, settings):
        assert settings.address is None
        assert settings.dashboard_port is None
        return contextlib.nullcontext(haloforge.actors.cluster.Cluster(run, "", None, (node,)))

    monkeypatch.setattr(haloforge.actors.cluster, "connect", connect)
    monkeypatch.setattr(haloforge.actors.sft, "train_in_actor", fake)
    return fake


@pytest.fixture
def place(tmp_path, monkeypatch, home):
    """A working directory with data and a folder that looks like a model."""
    monkeypatch.chdir(tmp_path)
    rows = [{"prompt": f"p{i}", "completion": "c"} for i in range(10)]
    (tmp_path / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    (tmp_path / "model").mkdir()
    (tmp_path / "model/config.json").write_text(json.dumps({"model_type": "qwen2", "max_position_embeddings": 64}))
    (tmp_path / "model/tokenizer_config.json").write_text(json.dumps({"tokenizer_class": "Qwen2Tokenizer"}))
    header = json.dumps({"t": {"dtype": "U8", "shape": [1], "data_offsets": [0, 1]}}).encode()
    (tmp_path / "model/model.safetensors").write_bytes(len(header).to_bytes(8, "little") + header + b"\0")
    write_adapter(tmp_path / "adapter", 1, tmp_path / "model")
    return tmp_path


def sft(*arguments: str) -> int:
    from haloforge.commands import sft as command

    try:
        command.app([str(a) for a in arguments], standalone_mode=False)
    except SystemExit as e:
        return int(e.code or 0)
    return 0


GOOD = ("--model", "model", "--data", "data.jsonl", "--output", "out")


def metrics(folder: Path) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (folder / "metrics.jsonl").read_text().splitlines()]


def scalars(folder: Path) -> dict[str, list[tuple[int, float]]]:
    """What TensorBoard shows of a folder: by its own reader."""
    from tensorboard.backend.event_processing.event_accumulator import EventAccumulator

    found = EventAccumulator(str(folder)).Reload()
    return {tag: [(e.step, e.value) for e in found.Scalars(tag)] for tag in found.Tags()["scalars"]}


def test_a_training_leaves_what_is_promised(place, trainer, capsys):
    assert sft(*GOOD) == 0
    out = place / "out"
    assert {path.name for path in out.iterdir()} == {
        *("final_model", "checkpoint-2", "checkpoint-4", "checkpoint-6", "metrics.jsonl", "logs", ".lock"),
        *("resolved_config.yaml", "versions.json", "sft_statistics.json", "sft.log", "task_history.json"),
        "stored_tasks.jsonl",
    }
    rows = metrics(out)
    assert all(set(row) == {"step", "epoch", "train_loss", "eval_loss", "learning_rate"} for row in rows)
    assert [row["eval_loss"] for row in rows if row["eval_loss"] is not None] == [3.0, 2.0, 1.0, 1.5]
    assert scalars(out / "logs")["eval_loss"] == [(0, 3.0), (2, 2.0), (4, 1.0), (6, 1.5)]
    assert [step for step, _ in scalars(out / "logs")["learning_rate"]] == [2, 4, 6]
    said = capsys.readouterr().out
    assert "eval_loss: 3.0000 before training → 1.0000 (step 4 of 6)" in said
    assert " raft train --checkpoint out/final_model --output models/raft-sft --tasks FILE" in said


def test_a_config_alone_is_enough_and_only_what_is_typed_beats_it(place, trainer):
    (place / "sft.yaml").write_text(
        "model: {name: model}\ndata: {train_file: data.jsonl}\nlora: {r: 4}\n"
        "training: {output_dir: out, epochs: 5, learning_rate: 3e-4}\n"
    )
    assert sft("--config", "sft.yaml") == 0
    assert sft("--config", "sft.yaml", "--output", "other", "--epochs", "2", "--set", "lora.r=2") == 0
    alone, typed = (call.job for call in trainer.calls)
    assert (alone.plan.epochs, alone.plan.learning_rate, alone.settings.lora_r) == (5, 3e-4, 4)
    assert (typed.plan.epochs, typed.plan.learning_rate, typed.settings.lora_r) == (2, 3e-4, 2)
    assert alone.plan.warmup_ratio == 0.03, "the documented default, where nobody says otherwise"


def test_the_same_command_goes_on_from_the_newest_whole_checkpoint_and_repeats_no_row(place, trainer, caplog):
    assert sft(*GOOD) == 0
    whole = metrics(place / "out")
    shutil.rmtree(place / "out")
    trainer.calls.clear()

    trainer.break_after = 6
    assert sft(*GOOD) == 3
    (place / "out/checkpoint-6.part").mkdir()
    (place / "out/final_model.part").mkdir()
    with (place / "out/metrics.jsonl").open("a") as file:
        file.write('{"step": 6, "ep')  # killed while it wrote
    trainer.break_after = None
    assert sft(*GOOD) == 0
    assert [call.resume and call.resume.name for call in trainer.calls] == [None, "checkpoint-4"]
    assert "continuing from" in caplog.text
    assert metrics(place / "out") == whole
    assert scalars(place / "out/logs")["eval_loss"] == [(0, 3.0), (2, 2.0), (4, 1.0), (6, 1.5)]
    assert not list((place / "out").glob("*.part"))

    assert sft(*GOOD) == 0
    assert len(trainer.calls) == 2, "a finished run trained again"
    assert "is complete" in caplog.text


@pytest.fixture
def engine(place, monkeypatch):
    """A model that is large enough to be asked, and that solves every other general task. Its rows are code."""
    generator = FakeGenerator(lambda request, _: "good" if len(generator.requests) % 2 else "bad")
    verifier = FakeVerifier()
    verifier.fingerprints = {}

    async def plan_cluster(cluster, config, *_, trains):
        return SimpleNamespace(config=config)

    monkeypatch.setattr("haloforge.actors.planning.plan_cluster", plan_cluster)
    monkeypatch.setattr(
        "haloforge.actors.group.start_sampling_actors", lambda *_: contextlib.nullcontext((generator, verifier))
    )
    monkeypatch.setattr("haloforge.jobs.sft_replay.MIN_PARAMETERS", 1)
    (place / "model/config.json").write_text(json.dumps({"model_type": "qwen2", "max_position_embeddings": 4096}))
    rows = [{"prompt": f"p{i}", "completion": f"def f():\n    return {i}"} for i in range(60)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return generator


def list_replayed(call) -> list[SftRow]:
    return [row for row in call.job.rows if not row.completion.startswith("def f")]


def test_rows_of_code_get_the_models_own_answers_and_a_resume_the_same_ones(place, trainer, engine, capsys):
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    replayed = list_replayed(trainer.calls[0])
    assert len({row.prompt for row in replayed}) == len(replayed) == round(57 / 4)
    assert {row.completion for row in replayed} == {"good 0", "bad 0"}
    assert len(engine.requests) == 16

    stored = (place / "out/own_answers.jsonl").rename(place / "aside.jsonl")
    assert sft(*GOOD) == 2
    assert "has 0 of the 14 rows" in capsys.readouterr().err

    stored.rename(place / "out/own_answers.jsonl")
    assert sft(*GOOD) == 0
    assert trainer.calls[1].job.rows == trainer.calls[0].job.rows
    assert len(engine.requests) == 16


def test_rows_that_wait_in_a_file_give_the_same_training_as_those_in_memory(trainer, engine, monkeypatch):
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    monkeypatch.setattr("haloforge.core.spilling.MAX_HELD", 2)
    assert sft(*GOOD) == 0
    assert sft(*GOOD, "--fresh") == 0

    first, *others = [(call.job.rows, call.job.eval_rows) for call in trainer.calls]
    assert others == [first, first]


def test_sft_replays_nothing_if_told_so_or_if_the_model_solves_nothing(trainer, engine):
    assert sft(*GOOD, "--set", "replay.own_answers=false") == 0
    assert not engine.requests

    engine.answer = lambda *_: "bad"
    assert sft(*GOOD, "--output", "other") == 0
    assert len(engine.requests) == 16
    assert not any(map(list_replayed, trainer.calls))


@pytest.mark.parametrize(
    ("answer", "is_code"),
    [
        ("Here it is, with a long explanation of how it works:\n```jq\n.a\n```", True),
        ("SELECT name FROM city WHERE size > 3", True),
        ("int main() { return 0; }", True),
        ("She sold 48/2 = <<48/2=24>>24 clips in May.\nShe sold 48+24 = 72 clips altogether.\n#### 72", False),
        ("The capital of France is Paris.", False),
        ("42", False),
    ],
)
def test_only_rows_of_code_are_replayed_for_by_default(answer, is_code):
    from haloforge.jobs.sft_replay import wants_own_answers

    prepared = SimpleNamespace(config=SftConfig(), parts=([SftRow("question", answer)], []))
    assert wants_own_answers(prepared) == is_code


def test_a_training_that_loses_its_gpu_goes_on_from_the_newest_checkpoint(place, trainer, monkeypatch):
    monkeypatch.setattr("haloforge.jobs.restarts.CLEANUP_S", 0)
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    trainer.break_after, trainer.error = 6, ProcessLost("sft-0: HIP error: unspecified launch failure")
    assert sft("--resume", "out/checkpoint-2") == 0
    assert [call.resume.name for call in trainer.calls[1:]] == ["checkpoint-2", "checkpoint-4"]
    assert [row["step"] for row in metrics(place / "out")] == [0, 2, 2, 4, 4, 6, 6]


def test_a_broken_newest_checkpoint_is_passed_over(place, trainer):
    trainer.break_after = 6
    assert sft(*GOOD) == 3
    (place / "out/checkpoint-4/optimizer.pt").write_text("")
    trainer.break_after = None
    assert sft(*GOOD) == 0
    assert trainer.calls[-1].resume == place / "out/checkpoint-2"
    assert [row["step"] for row in metrics(place / "out")] == [0, 2, 2, 4, 4, 6, 6]


def test_resume_alone_knows_its_data_and_model_and_takes_later_steps_back(place, trainer, caplog):
    trainer.break_after = 6
    assert sft(*GOOD) == 3
    (place / "out/final_model").mkdir()  # as a deadline leaves it
    trainer.break_after = None
    assert sft("--resume", "out/checkpoint-2") == 0
    assert trainer.calls[-1].resume == place / "out/checkpoint-2"
    assert trainer.calls[-1].best == place / "out/checkpoint-2"
    (backup,) = place.glob("out.before-*")
    assert f"continues from step 2; the later models are now in {backup}" in caplog.text
    assert sorted(path.name for path in backup.iterdir()) == [
        "checkpoint-4",
        "final_model",
        "metrics.jsonl",
    ]
    assert [row["step"] for row in metrics(place / "out")] == [0, 2, 2, 4, 4, 6, 6]


def test_the_best_checkpoint_outlives_the_limit_and_is_handed_on(place, trainer):
    trainer.losses = ((2, 1.0), (4, 2.0), (6, 2.5), (8, 2.6))
    trainer.break_after = 8
    assert sft(*GOOD, "--set", "training.save_total_limit=1") == 3
    assert sorted(p.name for p in (place / "out").glob("checkpoint-*")) == ["checkpoint-2", "checkpoint-6"]
    trainer.break_after = None
    assert sft(*GOOD) == 0, "save_total_limit may change"
    assert (trainer.calls[-1].resume.name, trainer.calls[-1].best.name) == ("checkpoint-6", "checkpoint-2")


@pytest.mark.parametrize("is_of_earlier_release", [False, True])
def test_a_deadlines_model_is_marked_and_stays_until_the_training_has_gone_on_to_its_end(
    place, trainer, capsys, is_of_earlier_release
):
    card = place / "out/final_model/README.md"
    statistics = place / "out/sft_statistics.json"
    trainer.deadline_at = 2
    assert sft(*GOOD, "--hours", "1") == 0
    assert "cut short" in capsys.readouterr().out
    assert "Cut short" in card.read_text()
    stored = json.loads(statistics.read_text())
    assert (stored["finished"], stored.pop("cut_short")) == (False, True)
    if is_of_earlier_release:
        earlier = {"schema": 1, "finished": True, "notices": ["the time was up after 2 of 6 optimizer steps"]}
        statistics.write_text(json.dumps(stored | earlier))

    trainer.deadline_at = None
    trainer.break_after = 6
    assert sft(*GOOD) == 3
    assert trainer.calls[-1].resume.name == "checkpoint-2"
    assert card.exists()

    assert sft(*GOOD) == 0
    assert "Cut short" not in card.read_text()
    assert json.loads(statistics.read_text())["finished"]


def test_other_settings_are_refused_with_the_difference_and_fresh_moves_the_folder_aside(place, trainer, capsys):
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    assert sft(*GOOD, "--epochs", "5") == 2
    said = capsys.readouterr().err
    assert "training.epochs: 3 → 5" in said
    assert "--fresh" in said
    with (place / "data.jsonl").open("a") as file:
        file.write('{"text": "more"}\n')
    assert sft(*GOOD) == 2
    assert "rows were added, removed or changed" in capsys.readouterr().err
    assert sft(*GOOD, "--set", "placement=cpu", "--set", "training.logging_steps=1") == 2, "still other data"
    trainer.break_after = None
    assert sft(*GOOD, "--fresh", "--epochs", "5") == 0
    assert len(list(place.glob("out.before-*/checkpoint-2"))) == 1
    assert trainer.calls[-1].resume is None


def test_a_training_resumes_with_its_stored_rows_whatever_the_importers_make_of_its_file(place, trainer, monkeypatch):
    trainer.break_after = 2
    assert sft(*GOOD) == 3
    first = trainer.calls[-1].job
    monkeypatch.setattr("haloforge.jobs.preparation.sft_rows.read_sft_rows", lambda *_, **__: [SftRow("other", "rows")])

    trainer.break_after = 4
    assert sft(*GOOD) == 3
    (place / "data.jsonl").unlink()
    (place / "out").rename(place / "moved")
    trainer.break_after = None
    assert sft("--output", "moved", "--data", "dtaa.jsonl") == 2
    assert sft("--output", "moved") == 0

    assert [(call.job.rows, call.job.eval_rows) for call in trainer.calls] == [(first.rows, first.eval_rows)] * 3


def test_a_file_with_other_bytes_and_the_same_rows_is_the_same_data(place, trainer):
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    (place / "data.jsonl").write_text((place / "data.jsonl").read_text().replace(": ", ":"))

    trainer.break_after = None
    assert sft(*GOOD) == 0
    assert trainer.calls[-1].resume.name == "checkpoint-2"


def test_a_training_of_an_earlier_release_resumes_and_from_then_on_knows_its_weights(place, trainer, capsys):
    trainer.break_after, file = 4, place / "out/sft_statistics.json"
    assert sft(*GOOD) == 3
    stored = json.loads(file.read_text())
    stored["run"]["identity"]["start_digest"] = fingerprint_by_sizes(place / "model")
    file.write_text(json.dumps(stored))
    trainer.break_after = 6
    assert sft(*GOOD) == 3
    assert trainer.calls[-1].resume.name == "checkpoint-2"
    change_last_weight(place / "model")
    assert sft(*GOOD) == 2
    assert "start_digest" in capsys.readouterr().err


@pytest.mark.parametrize("hours", [(), ("--hours", "1")])
def test_a_decay_towards_a_deadline_is_named_if_there_is_none(place, trainer, caplog, hours):
    assert sft(*GOOD, "--set", "training.deadline_decay=true", *hours) == 0
    assert ("training.deadline_decay has no effect" in caplog.text) == (not hours)


def test_an_adapter_is_continued_on_its_own_base(place, trainer):
    assert sft(*GOOD[2:], "--model", "adapter") == 0
    job = trainer.calls[-1].job
    assert (Path(job.settings.model_dir), Path(job.adapter_dir)) == (place / "model", place / "adapter")


def test_a_dry_run_shows_the_first_prompt_among_several_kinds_of_conversation(place, trainer, capsys):
    system = [{"role": "system", "content": "be brief"}]
    rows = [
        {"messages": [*before, {"role": "user", "content": question}, {"role": "assistant", "content": "yes"}]}
        for before, question in (([], "alpha"), (system, "beta"), ([], "gamma"))
    ]
    (place / "mixed.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))

    assert sft(*GOOD[4:], "--data", "mixed.jsonl", "--model", str(build_model(place / "tiny")), "--dry-run") == 0
    _, shown = capsys.readouterr().out.split("the first prompt as the model gets it")
    assert "alpha" in shown


def test_a_dry_run_says_what_would_be_trained_and_writes_nothing(place, trainer, capsys):
    assert sft(*GOOD, "--dry-run", "--set", "data.validation_split=0.2") == 0
    said = capsys.readouterr().out
    assert "8 to train on, 2 held out" in said
    assert not (place / "out").exists()
    assert trainer.calls == []
    trainer.break_after = 4
    assert sft(*GOOD) == 3
    assert sft(*GOOD, "--dry-run") == 0
    assert "from checkpoint-2" in capsys.readouterr().out


def test_quiet_leaves_only_the_result(place, trainer, capsys):
    assert sft(*GOOD, "--quiet") == 0
    said = capsys.readouterr()
    assert "step 2" not in said.err
    assert "final_model" in said.out


# ── bad input ───────────────────────────────────────────────────────────────────────────────────────────────────────

TABLE = [
    ([], ["data.train_file (--data)", "model Qwen/Qwen2.5-Coder-7B", "output models/sft"]),
    (["--data", "data.jsonl"], ["'Qwen/Qwen2.5-Coder-7B' not found", "hf download Qwen/Qwen2.5-Coder-7B"]),
    (["--model", "model"], ["data.train_file (--data) is missing"]),
    (["--model", "model", "--data", "nowhere.jsonl"], ["'nowhere.jsonl' not found", "looked at"]),
    (["--model", "model", "--data", "model"], ["model, tokenizer_config.json, line 1: the row has"]),
    (["--model", "model", "--data", "none.jsonl"], ["none.jsonl has no rows"]),
    (["--model", "model", "--data", "torn.jsonl"], ["torn.jsonl, line 2: not JSON"]),
    (["--model", "model", "--data", "number.jsonl"], ["number.jsonl, line 1: completion is 5; expected a text"]),
    (["--model", "model", "--data", "chat.jsonl"], ["chat.jsonl, line 1: prompt, message 1: content is null"]),
    (["--model", "model", "--data", "half.jsonl"], ["line 1: the row has 'prompt', 'tests'", '"completion"']),
    (["--model", "model", "--data", "latin.jsonl"], ["latin.jsonl is not UTF-8 (line 1)", "iconv -f CP1252"]),
    (["--model", "nomodel", "--data", "data.jsonl"], ["'nomodel' not found"]),
    (["--model", "empty", "--data", "data.jsonl"], ["empty is not a model folder", "config.json"]),
    (["--model", "cut", "--data", "data.jsonl"], ["cut is not a complete adapter"]),
    (["--model", "adapter", "--data", "data.jsonl", "--set", "method=full"], ["adapter", "method full"]),
    ([*GOOD, "--set", "training.learning_rate=fast"], ["training.learning_rate", "'fast'"]),
    ([*GOOD, "--set", "training.epoch=2"], ["unknown key 'training.epoch'", "epochs"]),
    ([*GOOD, "--epochs", "0"], ["training.epochs", "greater than or equal to 1"]),
    ([*GOOD, "--set", "placement=split"], ["placement.mode", "'auto' or 'cpu'"]),
    ([*GOOD, "--config", "no.yaml"], ["no.yaml", "sft_example.yaml"]),
    ([*GOOD, "--resume", "out/checkpoint-5"], ["out/checkpoint-5", "not found"]),
    ([*GOOD, "--resume", "other/checkpoint-2", "--output", "out"], ["not in the output folder", "--output"]),
    ([*GOOD[:4], "--resume", "other/checkpoint-2", "--fresh"], ["--fresh", "--resume"]),
    ([*GOOD[:4], "--resume", "other/checkpoint-4"], ["cannot resume from", "optimizer.pt", "checkpoint-2"]),
    ([*GOOD[:4], "--resume", "other/checkpoint-2", "--set", "seed=9"], ["other settings", "seed: 0 → 9"]),
    ([*GOOD[:4], "--output", "data.jsonl/out"], ["cannot write 16 MiB to the output folder", "Not a directory"]),
    ([*GOOD[:4], "--output", "stranger"], ["stranger/checkpoint-9", "did not write it"]),
    ([*GOOD[:4], "--output", "locked"], ["locked is being written by pid"]),
]


@pytest.fixture
def spoiled(place, trainer, monkeypatch, capsys):
    """Everything that the table names, and no Ray."""
    import haloforge.actors.cluster

    for name, text in {
        "none.jsonl": "\n",
        "torn.jsonl": '{"text": "a"}\n{"text": \n',
        "number.jsonl": '{"prompt": "a", "completion": 5}\n',
        "chat.jsonl": '{"prompt": [{"role": "user"}], "completion": "a"}\n',
        "half.jsonl": '{"prompt": "a", "tests": []}\n',
    }.items():
        (place / name).write_text(text)
    (place / "latin.jsonl").write_bytes('{"text": "ä"}\n'.encode("latin-1"))
    (place / "empty").mkdir()
    shutil.copytree(place / "adapter", place / "cut")
    (place / "cut/adapter_model.safetensors").write_bytes(b"\0")
    trainer.break_after = 6
    assert sft(*GOOD[:4], "--output", "other") == 3
    (place / "other/checkpoint-4/optimizer.pt").unlink()
    (place / "stranger/checkpoint-9").mkdir(parents=True)
    held = OutputFolder(place / "locked")
    held.open()

    def connect(run: str, settings: Any) -> Iterator[None]:
        raise AssertionError("Ray was started")

    monkeypatch.setattr(haloforge.actors.cluster, "connect", connect)
    capsys.readouterr()
    yield place
    held.close()


@pytest.mark.parametrize(
    ("arguments", "named"), TABLE, ids=lambda v: " ".join(v)[:60] if v and v[0][:2] == "--" else ""
)
def test_bad_input_is_refused_by_name_before_ray_starts(spoiled, capsys, arguments, named):
    assert sft(*arguments) == 2
    said = capsys.readouterr().err
    for word in named:
        assert word in said
    assert "Traceback" not in said
    assert len(said.splitlines()) < 25


@pytest.mark.long
@pytest.mark.parametrize(("options", "named"), [("size=4k", "No space left"), ("size=64k,ro", "Read-only file system")])
def test_a_full_or_read_only_output_folder_is_refused(place, options, named):
    fill = "head -c 100000 /dev/zero >out/fill 2>/dev/null" if "ro" not in options else "true"
    command = f'mount -t tmpfs -o {options} none out; {fill}; exec "$@"'
    (place / "out").mkdir()
    done = subprocess.run(
        ["unshare", "-rm", "sh", "-c", command, "sh", sys.executable, "-m", "haloforge.sft", *GOOD],
        capture_output=True,
        text=True,
    )
    assert done.returncode == 2, done.stderr
    assert named in done.stderr
    assert "Traceback" not in done.stderr
    assert "out" in done.stderr
    assert "Ray" not in done.stderr


def test_a_disk_that_fills_up_in_the_middle_ends_the_training_in_order(place, trainer, monkeypatch, capsys):
    import errno

    def full(*_: Any) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(checkpoints, "select_superfluous", full)
    assert sft(*GOOD) == 3
    said = capsys.readouterr().err
    assert "No space left on device; make room and run the same command again" in said


def test_a_node_is_chosen_by_name_by_its_gpu_or_because_the_driver_is_there(monkeypatch):
    import ray

    from haloforge.actors.cluster import Cluster, Node
    from haloforge.actors.sft import choose_placement

    monkeypatch.setattr(ray, "available_resources", lambda: {"GPU": 1.0})
    here, bare = Node("1", "10.0.0.1", "head", 4, 4), Node("2", "10.0.0.2", "box", 8, 8)
    gpu = Node("3", "10.0.0.3", "card", 2, 2, gpus=1)

    def chosen(*nodes, use_gpu=True, asked=None):
        place = choose_placement(Cluster("n", "10.0.0.1:1", None, nodes), use_gpu, asked, {})
        return place.node, place.gpus

    assert chosen(here, bare, gpu) == (gpu, 1)
    assert chosen(here, bare, gpu, use_gpu=False) == (here, 0)
    assert chosen(here, bare) == (here, 0)
    assert chosen(here, bare, gpu, asked="box") == (bare, 0)
    assert chosen(here, bare, gpu, asked="10.0.0.3", use_gpu=False) == (gpu, 0)
    with pytest.raises(BadInput, match=r"'nobody'.*no such node.*10\.0\.0\.2 \(box\)"):
        chosen(here, bare, gpu, asked="nobody")


# ── the schema ──────────────────────────────────────────────────────────────────────────────────────────────────────


DOCUMENTED = {
    "model": {"name", "trust_remote_code", "attn_implementation"},
    "data": {"train_file", "validation_split"},
    "lora": {"r", "alpha", "dropout", "target_modules"},
    "training": {
        "epochs",
        *("learning_rate", "warmup_ratio"),
        *("dataloader_num_workers", "dataloader_pin_memory"),
    },
    "hardware": {"gradient_checkpointing"},
    "early_stopping": {"enabled", "patience", "min_delta"},
}


def test_the_example_has_exactly_the_documented_keys_and_defaults_where_they_are_documented():
    file = schema.shipped_configs() / "sft_example.yaml"
    written = yaml.safe_load(file.read_text())
    assert written.pop("output_dir") == SftConfig().output_dir
    assert {block: set(keys) for block, keys in written.items()} == DOCUMENTED
    loaded = schema.load(SftConfig, file)
    assert loaded.training.learning_rate == 2e-4
    defaults = SftConfig()
    for block in ("lora", "early_stopping"):
        assert getattr(loaded, block) == getattr(defaults, block)
    changed = {key for key in schema.find_changed_values(SftConfig, loaded.model_dump(mode="json"))}
    # Hardware choices of the documented example; everything else is the default.
    assert changed == {
        *("model.name", "model.trust_remote_code", "model.attn_implementation", "data.train_file"),
        "hardware.gradient_checkpointing",
    }


def test_rows_that_are_too_long_are_counted_before_the_training(place, trainer, capsys, caplog):
    from tests.support.tiny_models import build_model

    build_model(place / "whole", "llama")
    rows = [{"prompt": "p", "completion": "c " * (1 if i else 200)} for i in range(10)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    arguments = ("--model", "whole", "--data", "data.jsonl", "--output", "out", "--dry-run", "--set")
    assert sft(*arguments, "data.max_seq_length=100") == 0
    assert "1 of 10 rows are longer than 100 tokens" in caplog.text
    assert sft(*arguments, "data.max_seq_length=1") == 2
    assert "none of 10 rows can be trained on" in capsys.readouterr().err


@pytest.mark.parametrize("long", [1, 110])
def test_of_many_rows_only_the_largest_and_a_sample_are_tokenised(place, trainer, caplog, monkeypatch, long):
    from haloforge.trainer import sft as training
    from tests.support.tiny_models import build_model

    build_model(place / "whole", "llama")
    rendered, render = [], training.render_example
    monkeypatch.setattr(training, "TOKENISED_ROWS", 10)
    monkeypatch.setattr(training, "render_example", lambda *given: rendered.append(given) or render(*given))
    rows = [{"prompt": "p", "completion": "c " * (400 if i < long else 80)} for i in range(209)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    assert sft("--model=whole", "--data=data.jsonl", "--output=out", "--dry-run", "--set=data.max_seq_length=200") == 0
    assert int(re.search(r"about (\d+) of 209 rows are longer", caplog.text)[1]) == pytest.approx(long, rel=0.1)
    assert len(rendered) <= 21


@pytest.mark.parametrize(
    ("typed", "steps"),
    [
        ([], 36),  # 95 rows in 48 batches, 3 times, 4 batches a step
        (["--epochs=1"], 48),
        (["--set=training.batch_size=19"], 15),
        (["--set=training.gradient_accumulation_steps=16"], 9),
    ],
)
def test_few_rows_get_smaller_steps_unless_their_size_is_typed(place, trainer, capsys, typed, steps):
    rows = [{"prompt": f"p{number}", "completion": "c"} for number in range(100)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    assert sft(*GOOD, "--dry-run", *typed) == 0
    assert f"optimizer steps: {steps}," in capsys.readouterr().out


def test_a_row_is_too_long_only_for_the_models_context(place, caplog):
    from haloforge.jobs.preparation.sft import prepare_sft
    from tests.support.tiny_models import build_model

    settings = build_model(place / "whole", "llama") / "config.json"
    settings.write_text(json.dumps(json.loads(settings.read_text()) | {"max_position_embeddings": 8000}))
    rows = [{"prompt": "p", "completion": "c " * words} for words in (1, 2500, 9000)]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))

    prepared = prepare_sft(SftConfig(model="whole", data={"train_file": "data.jsonl"}))
    assert 2500 < prepared.longest_row < 8000
    assert "1 of 3 rows are longer than 8000 tokens (the model's context)" in caplog.text


def test_all_linear_is_another_name_of_auto():
    assert SftConfig(lora={"target_modules": "all-linear"}).lora.target_modules == "auto"
