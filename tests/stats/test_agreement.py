"""The same outcomes give the same p-value and interval in a run, its page, a benchmark, `improve` and an export."""

from __future__ import annotations

import json
import math
import re
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from haloforge.benchmark.results import read_result
from haloforge.config import RaftConfig
from haloforge.export import check
from haloforge.export import job as export_job
from haloforge.generators.base import make_sample
from haloforge.improve.summary import describe_gain
from haloforge.jobs.preparation.split import draw_split
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.page.updates import make_update
from haloforge.page.watched import watch_runs
from haloforge.run.provenance import describe_measurement
from tests.support.chat_service import serve_chat
from tests.support.cli import app
from tests.support.fake_runs import make_run, play, read_ending
from tests.support.fakes import FakeGenerator
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.usefixtures("home")


def write_tasks(file, problems, name="question"):
    """Each task asks for the number of its problem. So the wordings of one problem have the same reference."""
    rows = [
        {
            "id": f"{name}{n}",
            "prompt": f"{name}{n}",
            "language": "python",
            "tests": f"assert f() == {problem}",
            "reference": f"def f():\n    return {problem}",
        }
        for n, problem in enumerate(problems)
    ]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return {task.id: task for task in read_prompts(file)}


def invoke(*words):
    done = CliRunner().invoke(app, [str(word) for word in words], catch_exceptions=False)
    assert done.exit_code == 0, done.output
    return " ".join(done.output.split())


def reply(task, is_right):
    program = task.reference if is_right else "f = list"
    return f"```python\n{program}\n```"


def run_benchmark(monkeypatch, file, solved, result, *options):
    tasks = {task.id: task for task in read_prompts(file)}
    with serve_chat(monkeypatch) as service:

        def answer(request):
            asked = re.search(r"question\d+", json.dumps(request))
            return reply(tasks[asked[0]], asked[0] in solved) if asked else "ready"

        service.answer = answer
        invoke("benchmark", "run", "--url", service.url, "--model=m", "--tasks", file, "--output", result, *options)
    return read_result(result)


def run_training(folder, file, tasks, solved_by_cycle):
    def answer(request, _):
        is_held_out = request.task.id in tasks
        return "good" if not is_held_out or request.task.id in solved_by_cycle[request.cycle] else "bad"

    run = make_run(folder, FakeGenerator(answer), held_out={"test": tasks}, num_cycles=1)
    run.folder.statistics["run"]["split"] = draw_split(RaftConfig(), {}, {"test": tasks})
    config = run.config.with_values({"prompts": str(file), "evaluation.prompts": {"test": str(file)}})
    run.folder.write_config(config.model_dump(mode="json"))
    run.folder.statistics["run"]["provenance"] = describe_measurement(config, [], folder, {}, {}).to_json()
    play(run)


@pytest.mark.parametrize(
    ("changes", "z"),
    [
        ([4] * 3, 8 / math.sqrt(48)),
        pytest.param([3] * 10 + [-1] * 5, 24 / math.sqrt(95), marks=pytest.mark.long),
        pytest.param([1] * 13 + [-1] * 4, 8 / math.sqrt(17), marks=pytest.mark.long),
    ],
)
def test_the_same_outcomes_give_the_same_figures_everywhere(tmp_path, monkeypatch, changes, z):
    """`changes` has, for each problem, the number of its wordings: all won, or if negative all lost."""
    problems = [problem for problem, change in enumerate(changes) for _ in range(abs(change))]
    file = tmp_path / "tasks.jsonl"
    tasks = write_tasks(file, problems)
    won = {id_ for id_, problem in zip(tasks, problems, strict=True) if changes[problem] > 0}
    lost = tasks.keys() - won

    run_training(tmp_path / "run", file, tasks, solved_by_cycle=(lost, won))
    page = make_update(watch_runs([tmp_path / "run"]), [])["runs"][0]["summary"]
    before = run_benchmark(monkeypatch, file, lost, tmp_path / "before.json")
    after = run_benchmark(monkeypatch, file, won, tmp_path / "after.json")

    # The export answers as the starting model did, so it loses what the run has won.
    final_model = tmp_path / "run/final_model"
    final_model.unlink()
    build_model(final_model, "llama")
    answers = {id_: reply(task, id_ in lost) for id_, task in tasks.items()}
    monkeypatch.setattr(export_job.full_model, "write_full_model", lambda source, out, dtype: out.mkdir())
    monkeypatch.setattr(export_job.full_model, "load_full_model", lambda *_: None)

    async def answer(request):
        return make_sample(request, answers[request.task.id], "stop")

    monkeypatch.setattr(check, "_open_generator", lambda *_: nullcontext((SimpleNamespace(sample=answer), 8)))
    _, exported = export_job.export_model(str(tmp_path / "run"), "merged", str(tmp_path / "export"))

    sentences = {
        "run": read_ending(tmp_path / "run"),
        "page": page["finding"]["reason"],
        "compare": invoke("benchmark", "compare", tmp_path / "before.json", tmp_path / "after.json"),
        "improve": describe_gain(before, after),
        "export": exported,
    }
    p_values = {name: re.search(r"\bp = ([\d.]+)", sentence)[1] for name, sentence in sentences.items()}
    assert p_values == dict.fromkeys(sentences, f"{math.erfc(z / math.sqrt(2)):.3g}")

    _, _, low, high = page["held_out"][0]["curves"]["greedy"]["points"][0]
    assert before["intervals"]["greedy"] == pytest.approx([low, high])
    for text in (invoke("status", tmp_path / "run"), sentences["export"]):
        assert f"[{low:.3f}, {high:.3f}]" in text


@pytest.mark.long
def test_the_training_tasks_show_a_benchmark_that_equal_references_are_only_a_label(tmp_path, monkeypatch):
    file = tmp_path / "test.jsonl"
    write_tasks(file, [0, 1] * 2)
    write_tasks(tmp_path / "train.jsonl", [0, 1] * 20, name="other")

    alone = run_benchmark(monkeypatch, file, (), tmp_path / "a.json")
    with_training = run_benchmark(monkeypatch, file, (), tmp_path / "a.json", "--group-with", tmp_path / "train.jsonl")
    assert [problem["group"] for _, problem in sorted(alone["problems"].items())] == ["question0", "question1"] * 2
    assert [problem["group"] for problem in with_training["problems"].values()] == [""] * 4


@pytest.mark.few(1)
@pytest.mark.parametrize(("problems", "groups"), [([0] * 20, 2), ([0] * 4, 1)], ids=["a label", "one problem"])
def test_a_limit_does_not_change_which_tasks_are_related(tmp_path, monkeypatch, problems, groups):
    file = tmp_path / "test.jsonl"
    write_tasks(file, problems)
    result = run_benchmark(monkeypatch, file, (), tmp_path / "a.json", "--limit=2")
    assert len({problem["group"] or id_ for id_, problem in result["problems"].items()}) == groups
