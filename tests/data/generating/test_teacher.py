"""`haloforge data answer`: the real client and verifier, against a server on loopback or a tiny model."""

from __future__ import annotations

import json
import threading

import pytest
from typer.testing import CliRunner

from haloforge.core.records import Place, Task
from haloforge.data.generating.teacher import format_as_answer
from haloforge.judge.importers.conversations import read_sft_rows
from tests.support.chat_service import make_completion
from tests.support.cli import app
from tests.support.presets import add_presets
from tests.support.tiny_models import build_model

TASKS = {
    "double": {"prompt": "Write f(n), which doubles a number.", "tests": "assert f(4) == 8"},
    "square": {"prompt": "Give me the square of an integer as f.", "tests": "assert f(3) == 9"},
    "negate": {"prompt": "f should turn the sign of its argument.", "tests": "assert f(3) == -3"},
}


def asked(id):
    return f"{TASKS[id]['prompt']}\n\nWrite the answer in Python."


def program(result):
    return f"```python\ndef f(n):\n    return {result}\n```"


def write(file, *ids, **more):
    file.write_text("".join(json.dumps({"id": id, "language": "python", **TASKS[id], **more}) + "\n" for id in ids))
    return file


def answer(service, file, *options):
    presets = {"--backend": "openai", "--model": "m", "--url": service.url, "--at-once": 1}
    return CliRunner().invoke(app, ["data", "answer", str(file), "--quiet", *add_presets(presets, options)])


def questions(service):
    return [asked["messages"][-1]["content"] for asked in service.asked]


def test_what_passes_is_a_row_to_fine_tune_on_and_a_failure_gets_one_more_try(service, tmp_path):
    tasks = write(tmp_path / "tasks.jsonl", *TASKS)
    service.replies = [program("2 * n"), program("n / 0"), program("n"), program("n * n"), program("n + 1")]
    done = answer(service, tasks)
    assert done.exit_code == 0, done.output
    assert "2 new rows" in done.output
    assert "not solved: 1 ×" in done.output
    assert "n / 0" in questions(service)[3]
    assert "ZeroDivisionError" in questions(service)[3]
    assert [(row.prompt, row.completion) for row in read_sft_rows(tmp_path / "tasks.answers.jsonl")] == [
        (asked("double"), program("2 * n")),
        (asked("square"), program("n * n")),
    ]
    assert "0 new rows" in answer(service, tasks).output
    assert len(service.asked) == 5


def test_it_stops_at_its_limit_or_when_the_service_fails_and_goes_on_from_there(service, tmp_path):
    tasks = write(tmp_path / "tasks.jsonl", "double", "square")
    service.replies = [program("n / 0")]
    assert answer(service, tasks, "--price=1000,1000", "--max-cost=0.1").exit_code == 0
    service.replies = [program("2 * n"), 401]
    assert answer(service, tasks).exit_code == 3
    assert "ZeroDivisionError" in questions(service)[1]
    service.replies = [program("n * n")]
    assert "1 new rows" in answer(service, tasks).output
    assert len(read_sft_rows(tmp_path / "tasks.answers.jsonl")) == 2


SECRET_TASKS = {
    "final answer": ({"prompt": "What is 67 * 73?", "answer": "4891"}, "\\boxed{4000}"),
    "output": (
        {"prompt": "Print it.", "language": "python", "tests": [{"input": "", "output": "4891"}]},
        "```python\nprint(0)\n```",
    ),
    "assertion": ({"prompt": "Write f.", "language": "python", "tests": "assert f(1) == 4891"}, program("0")),
    "crash": ({"prompt": "Write f.", "language": "python", "tests": "assert f(1) == 4891"}, program("g")),
    "test that does not compile": (
        {"prompt": "Write f.", "language": "c", "tests": "#include <assert.h>\nint main() { assert(f(1) == 4891); }"},
        "```c\nvoid f(void) {}\n```",
    ),
}


@pytest.mark.parametrize("kind", SECRET_TASKS)
def test_the_second_try_is_not_told_what_is_expected(service, tmp_path, kind):
    task, wrong = SECRET_TASKS[kind]
    (tmp_path / "tasks.jsonl").write_text(json.dumps(task))
    service.answer = lambda _: wrong
    assert "0 new rows" in answer(service, tmp_path / "tasks.jsonl").output
    assert len(service.asked) == 2
    assert "4891" not in json.dumps(service.asked)
    assert ("block of code" in service.asked[0]["messages"][0]["content"]) == (kind != "final answer")
    assert (questions(service)[0] == questions(service)[1]) == (kind == "final answer"), "one of two options is no hint"


def test_failures_that_an_earlier_version_wrote_down_are_not_told_and_its_second_tries_are_named(
    service, tmp_path, caplog
):
    tasks = write(tmp_path / "tasks.jsonl", "double", "square")
    rejected = [{"id": id, "failure": "expected 4891", "reply": program("0")} for id in ("double", "square")]
    (tmp_path / "tasks.answers.rejected.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rejected))
    (tmp_path / "tasks.answers.jsonl").write_text(json.dumps({"id": "double", "teacher": "m", "messages": []}) + "\n")
    service.replies = [program("n * n")]
    assert "1 new rows" in answer(service, tasks).output
    assert "4891" not in questions(service)[0]
    caplog.clear()
    answer(service, tasks)
    assert "1 rows of" in caplog.text
    assert "(first: double) are second tries" in caplog.text


RIGHT = {"doubles": program("2 * n"), "square": program("n * n"), "sign": program("-n"), "Hi": "Hello"}


def solve(request):
    return next(text for word, text in RIGHT.items() if word in request["messages"][-1]["content"])


@pytest.mark.parametrize("backend", ["openai", "anthropic"])
def test_a_task_that_is_too_long_is_named_and_costs_the_others_nothing(service, tmp_path, caplog, backend):
    service.answer = lambda asked: (400, "prompt is too long") if "doubles" in str(asked) else solve(asked)
    done = answer(service, write(tmp_path / "tasks.jsonl", *TASKS), f"--backend={backend}", f"--url={service.url}/v1")
    assert (done.exit_code, "2 new rows" in done.output) == (0, True)
    assert "no answer to double: the task is too long" in caplog.text
    assert service.asked[-1]["max_tokens"] == 16_384


@pytest.mark.few(1)
@pytest.mark.parametrize("backend", ["openai", "anthropic"])
@pytest.mark.parametrize("status", [400, 500])
def test_a_failure_on_one_task_costs_the_others_nothing_and_one_on_all_stops(service, tmp_path, backend, status):
    words = (write(tmp_path / "tasks.jsonl", *TASKS), f"--backend={backend}", f"--url={service.url}/v1")
    service.answer = lambda _: status
    assert answer(service, *words).exit_code == 3
    service.answer = lambda asked: status if "doubles" in str(asked) else "Hi" if "'Hi'" in str(asked) else solve(asked)
    done = answer(service, *words)
    assert (done.exit_code, "2 new rows" in done.output) == (0, True)


def test_replies_that_are_under_way_when_the_service_fails_are_kept(service, tmp_path):
    both_asked, failed = threading.Barrier(2), threading.Event()

    def fail_one(request):
        both_asked.wait(30)
        if "doubles" in str(request):
            failed.set()
            return 402
        failed.wait(30)
        return solve(request)

    service.answer = fail_one
    assert answer(service, write(tmp_path / "tasks.jsonl", *TASKS), "--at-once=2").exit_code == 3
    assert [row.prompt for row in read_sft_rows(tmp_path / "tasks.answers.jsonl")] == [asked("square")]


def test_a_thought_is_kept_beside_its_row_and_one_without_an_answer_costs_one_task(service, tmp_path):
    service.replies = [
        make_completion(None, "length", reasoning_content="Twice, so perhaps"),
        make_completion(program("n * n"), reasoning="One product."),
    ]
    assert "1 new rows" in answer(service, write(tmp_path / "tasks.jsonl", "double", "square")).output
    assert json.loads((tmp_path / "tasks.answers.jsonl").read_text())["teacher_thought"] == "One product."
    assert [row.completion for row in read_sft_rows(tmp_path / "tasks.answers.jsonl")] == [program("n * n")]


def test_held_out_tasks_are_never_asked_about(service, tmp_path):
    tasks, held_out = write(tmp_path / "tasks.jsonl", "double", "square"), write(tmp_path / "heldout.jsonl", "square")
    service.replies = [program("2 * n")]
    assert "not asked: 1 × it is held out" in answer(service, tasks).output
    assert answer(service, held_out).exit_code == 2
    assert answer(service, write(tmp_path / "marked.jsonl", "negate", evaluation_only=True)).exit_code == 2
    assert questions(service) == [asked("double")]


def test_another_file_is_not_written_over(service, tmp_path):
    tasks = write(tmp_path / "tasks.jsonl", "double")
    before = tasks.read_text()
    assert answer(service, tasks, f"--output={tasks}").exit_code == 2
    assert (tasks.read_text(), service.asked) == (before, [])


@pytest.mark.long
def test_a_local_teacher_is_asked_in_our_own_engine(tmp_path):
    model, tasks = build_model(tmp_path / "model", max_position_embeddings=512), write(tmp_path / "tasks.jsonl", *TASKS)
    done = CliRunner().invoke(app, ["data", "answer", str(tasks), "--backend=local", f"--model={model}", "--quiet"])
    assert "0 new rows" in done.output, "its weights are random"
    rejected = [json.loads(line) for line in (tmp_path / "tasks.answers.rejected.jsonl").read_text().splitlines()]
    assert {row["id"] for row in rejected if row["reply"]} == set(TASKS)


@pytest.mark.parametrize(
    "reply", ["Fixed:\n```python\nreturn 1\n```\nThat was all.", "Try this.\n\n```python\nreturn 1\n```", "return 1"]
)
def test_an_answer_to_a_projects_task_gets_the_prefill_that_the_student_will_have(reply):
    task = Task("t", "x", "python", place=Place("p", "a.py", "f", 1, (2, 2), (2, 2), "Fixed:\n```python\n"))
    assert format_as_answer(reply, task) == "Fixed:\n```python\nreturn 1\n```"


def test_a_whole_function_does_not_get_its_head_twice():
    task = Task("t", "x", "python", place=Place("p", "a.py", "f", 1, (2, 2), (2, 2), '```python\ndef f(n):\n    "A."'))
    assert format_as_answer(f"Here:\n{program('n')}", task) == program("n")
