"""Solved tasks in front of the measured ones."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from haloforge.benchmark.forms import add_examples, add_own_answers
from haloforge.benchmark.own_answers import read_own_answers
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.migrations.fixed_examples import NEAREST_EXAMPLES
from tests.support import fake_references
from tests.support.cli import app
from tests.support.fake_runs import TRAINED, Following, make_run, play
from tests.support.repairs import make_row


def task(name, category, reference=None):
    return Task(name, f"Task {name}.", "python", reference=reference, metadata={"category": category})


def test_a_benchmark_that_began_with_fixed_examples_keeps_them():
    measured = {name: task(name, name[0], "secret") for name in ("a1", "a2", "c1")}
    solved = [task(f"{kind}-{n}", kind, "x" * n) for kind in "ab" for n in (1, 2, 50, 60)]
    asked = add_examples(measured, [*measured.values(), task("a-0", "a"), *solved], [NEAREST_EXAMPLES])
    assert {turn.text for turn in asked["a1"].before[::2]} == {"Task a-1.", "Task a-2."}
    assert {turn.text for turn in asked["a1"].before[1::2]} == {"```python\nx\n```", "```python\nxx\n```"}
    assert (asked["a2"].before, asked["a2"].text, len(asked["c1"].before)) == (asked["a1"].before, "Task a2.", 4)
    with pytest.raises(BadInput, match="--few-shot needs tasks with"):
        add_examples(measured, measured.values())


def test_each_task_gets_the_three_nearest_examples_and_never_itself():
    words = ["red fish", "green bird", "red fish swims", "blue stone", "red car", "red fish swims upstream"]
    solved = [Task(text, f"Print {text}.", "python", reference=f"print({text!r})") for text in words]
    measured = {task.id: task for task in solved[-1:]}
    (asked,) = add_examples(measured, solved).values()
    assert [turn.text for turn in asked.before[::2]] == ["Print red car.", "Print red fish.", "Print red fish swims."]
    assert asked.before[-1].text == "```python\nprint('red fish swims')\n```"


def test_the_command_shows_the_nearest_docs_and_pairs_a_greedy_result_with_a_files_answers(tmp_path, home, service):
    topics = ("apples", "bridges", "clouds")
    (tmp_path / "docs.md").write_text("".join(f"# On {name}\n\n{f'All about {name}. ' * 120}\n\n" for name in topics))
    rows = [{"id": name, "prompt": f"How many {name}?", "answer": "7"} for name in topics]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    (tmp_path / "answers.jsonl").write_text(
        "".join(json.dumps({"id": id_, "completion": "8"}) + "\n" for id_ in topics)
    )
    service.answer = lambda request: "7"

    def run(*arguments):
        done = CliRunner().invoke(app, ["benchmark", *map(str, arguments)], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return " ".join(done.output.split())

    command = ("run", "--tasks", tmp_path / "tasks.jsonl", "--output")
    run(*command, tmp_path / "docs.json", "--url", service.url, "--model=m", "--docs", tmp_path / "docs.md")
    for system, question in (request["messages"] for request in service.asked[-3:]):
        assert [name in system["content"] for name in topics] == [name in question["content"] for name in topics]

    run(*command, tmp_path / "file.json", "--answers", tmp_path / "answers.jsonl")
    report = run("compare", tmp_path / "file.json", tmp_path / "docs.json")
    assert "Ranked over 3 of 3 tasks" in report
    assert "greedy: 3 won, 0 lost" in report


def finish_run(path, **raft):
    """Play a run whose samples pass or fail by their seed, and return its folder."""

    def answer(request, served):
        return f"{'good' if request.seed % 2 else 'bad'} for {request.task.id}"

    play(make_run(path, Following(answer), num_cycles=1, **raft))
    return path


def test_a_run_gives_its_passing_answers_and_none_to_a_measured_task(tmp_path):
    # Advantages also keep the samples that failed.
    run = finish_run(tmp_path / "run", objective="rloo")
    assert "bad for" in (run / "cycle_1_kept.jsonl").read_text()
    examples = read_own_answers(run, [])
    assert len(examples) > 3
    assert all(example.reference.startswith(f"good for {example.id}") for example in examples)

    first, second, *others = examples
    measured = {example.id: TRAINED[example.id] for example in others}
    asked = add_own_answers(measured, run)[others[0].id]
    assert {turn.text for turn in asked.before[::2]} == {first.text, second.text}
    assert {turn.text for turn in asked.before[1::2]} == {first.reference, second.reference}

    with pytest.raises(BadInput, match="solved only tasks that are measured"):
        add_own_answers(TRAINED, run)


def test_a_run_that_ended_within_its_first_cycle_gives_its_answers(tmp_path):
    run = finish_run(tmp_path / "run")
    examples = read_own_answers(run, [])

    file = run / "raft_statistics.json"
    statistics = json.loads(file.read_text())
    statistics["cycles"] = [entry for entry in statistics["cycles"] if entry["cycle"] == 0]
    file.write_text(json.dumps(statistics))
    assert read_own_answers(run, []) == examples


def test_a_measured_task_is_known_by_its_text_or_by_its_id_and_the_start_of_its_text(tmp_path):
    run = finish_run(tmp_path / "run")
    first, second, third, *others = read_own_answers(run, [])
    measured = [Task("renamed", first.text), Task(second.id, second.text[:-1]), Task(third.id, "Another task.")]
    assert read_own_answers(run, measured) == [third, *others]


def test_references_that_a_run_trained_on_are_not_its_own_answers(tmp_path):
    play(fake_references.make(tmp_path / "run", [0.1, 0.5, 0.5, 0.5, 0.5]))
    assert "good reference" in (tmp_path / "run" / "cycle_1_kept.jsonl").read_text()
    assert {example.reference for example in read_own_answers(tmp_path / "run", [])} == {"good 0"}


def test_with_a_reward_function_only_the_runs_highest_reward_counts_as_a_pass(tmp_path):
    kept = finish_run(tmp_path / "run") / "cycle_1_kept.jsonl"
    rows = [json.loads(line) | {"status": "scored", "reward": -2.0} for line in kept.read_text().splitlines()]
    rows[-1]["reward"] = -1.0
    kept.write_text("".join(json.dumps(row) + "\n" for row in rows))
    assert [example.text for example in read_own_answers(tmp_path / "run", [])] == [rows[-1]["prompt"]]


def test_a_run_without_a_passing_sample_is_refused(tmp_path):
    run = finish_run(tmp_path / "run")
    (run / "cycle_1_kept.jsonl").write_text("")
    with pytest.raises(BadInput, match="has kept no sample of its own that passed"):
        read_own_answers(run, [])


def test_the_command_shows_a_runs_answers_and_reports_the_human_fixes(tmp_path, home, service):
    rows = [
        make_row(f"{name}++", human_fix=f"{name}{fix};", id=name) for name, fix in (("total", "++"), ("count", "--"))
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    service.answer = lambda request: request["messages"][-1]["content"].split()[-1] + ";"

    files = [f"--tasks={tmp_path / 'tasks.jsonl'}", f"--output={tmp_path / 'result.json'}"]
    options = [f"--url={service.url}", "--model=m", f"--few-shot={finish_run(tmp_path / 'run')}"]
    options.append("--set=generation.tell_language=false")  # so that each prompt ends with its line
    done = CliRunner().invoke(app, ["benchmark", "run", *files, *options], catch_exceptions=False)
    assert done.exit_code == 0, done.output

    answers = [message["content"] for message in service.asked[-1]["messages"] if message["role"] == "assistant"]
    assert [answer.split()[0] for answer in answers] == ["good"] * 3
    result = json.loads((tmp_path / "result.json").read_text())
    assert (result["greedy"], result["human_fix"]) == (1.0, 0.5)
    assert "human_fix: the greedy answer is the fix" in done.output


def test_a_measured_task_is_no_example_though_its_prompt_has_gained_a_context_or_a_language(tmp_path):
    run = finish_run(tmp_path / "run")
    first, second, *others = read_own_answers(run, [])
    measured = [
        Task(first.id, f"{first.text}\n\nWrite the answer in C."),
        Task("generated", f"{second.text}\n\nAnn lives in Paris, and Bob lives in Rome."),
    ]
    assert read_own_answers(run, measured) == others
