"""`haloforge benchmark full`."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.benchmark import full, job
from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.judge.importers.answer_files import RowAnswer
from tests.support.cli import app
from tests.support.whole_runs import command, count_cycles, finish, nothing_left


def test_a_bad_setting_of_raft_is_refused_before_anything_is_measured(tmp_path, monkeypatch):
    monkeypatch.setattr(full, "call_in_child", lambda *_, **__: pytest.fail("a step was run"))
    words = ["benchmark", "full", "--model=m", f"--output={tmp_path}", "--set=raft.samples_per_prompt=0"]
    result = CliRunner().invoke(app, words)
    assert (result.exit_code, "raft.samples_per_prompt" in result.output) == (2, True)


@pytest.mark.long
def test_each_job_gets_the_users_settings_and_a_second_call_runs_them_again(tmp_path, monkeypatch):
    """The jobs are real up to where they would load a model."""
    measured, runs = [], []

    def measure(benchmark, model, fresh, *_):
        assert (benchmark.name, benchmark.samples, benchmark.config.seed) == ("heldout", 4, 7)
        measured.append((Path(model).name, fresh))
        task = next(iter(benchmark.tasks.values()))
        return job.judge_answers(benchmark, [RowAnswer(task.reference, task, id=task.id)], model, quiet=True)

    def train(resolved, *_, **__):
        runs.append(resolved.config)
        for name in ("final_model", "cycle_1_final", f"cycle_{resolved.config.raft.num_cycles}_final"):
            (tmp_path / "raft" / name).mkdir(parents=True, exist_ok=True)

    monkeypatch.setattr(job, "measure_model", measure)
    monkeypatch.setattr(raft, "run_job", train)
    monkeypatch.setattr(full, "call_in_child", lambda work, *arguments, quiet: work(*arguments))
    words = ["benchmark", "full", "--model=m", f"--output={tmp_path}", "--set=seed=7"]
    for more in ([], ["--cycles=3"]):
        result = CliRunner().invoke(app, [*words, *more])
        assert result.exit_code == 0, result.output
    assert measured == [("m", False), ("cycle_2_final", False), ("m", False), ("cycle_3_final", True)]
    assert [(run.raft.num_cycles, run.seed, run.start_point) for run in runs] == [(2, 7, "m"), (3, 7, "m")]
    assert (runs[0].prompts, runs[0].output_dir) == ("builtin:functions/train.jsonl", str(tmp_path / "raft"))
    assert "builtin:functions/heldout.jsonl" in str(runs[0].evaluation.prompts)
    assert json.loads((tmp_path / "summary.json").read_text())["models"]["m"]["after"]["tasks"] == 1


def test_the_model_is_measured_with_the_prompts_that_it_is_trained_on(tmp_path, monkeypatch):
    def measure(benchmark, *_):
        (task,) = benchmark.tasks.values()
        raise BadInput(task.text)

    tasks = tmp_path / "tasks.jsonl"
    tasks.write_text(json.dumps({"prompt": "Print 1.", "language": "python", "expected_output": "1"}))
    monkeypatch.setattr(job, "measure_model", measure)
    monkeypatch.setattr(full, "call_in_child", lambda work, *arguments, quiet: work(*arguments))
    options = ["--model=m", f"--prompts={tasks}", f"--held-out={tasks}", f"--output={tmp_path / 'out'}"]
    assert "Write the answer in Python." in CliRunner().invoke(app, ["benchmark", "full", *options]).output


@pytest.mark.long
@pytest.mark.xdist_group("runs")
def test_a_model_is_measured_trained_and_measured_again(small_base, tmp_path):
    options = ("--config=run.yaml", "--prompts=prompts.jsonl", "--held-out=heldout.jsonl", "--cycles=1", "--samples=2")
    words = ("benchmark", "full", "--model=base", *options, f"--output={tmp_path}")
    finish(command(small_base, *words, module="haloforge"))
    assert nothing_left(small_base)
    summary = json.loads((tmp_path / "summary.json").read_text())["models"]["base"]
    results = {name: json.loads((tmp_path / f"{name}.json").read_text()) for name in ("before", "after")}
    assert [result["model_path"] for result in results.values()] == ["base", str(tmp_path / "raft/cycle_1_final")]
    assert [summary[name]["pass_at_k"] for name in results] == [result["pass_at_k"] for result in results.values()]
    assert count_cycles(tmp_path / "raft") == 1
