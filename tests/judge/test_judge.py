"""One answer gets one verdict: by every way in, and in whatever form its row is handed over."""

from __future__ import annotations

import asyncio
import json
import random
import sys
import types
from dataclasses import replace

import pytest
from typer.testing import CliRunner

from haloforge.assistant.judging import Submission, verify_code
from haloforge.benchmark.job import judge_texts
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer
from haloforge.data.audit import audit
from haloforge.judge.judge import close_judges, get_judge
from haloforge.judge.tasks.prompts import parse_task
from haloforge.page.calls import judge_pasted
from haloforge.rewards import compute_score, load_environment, make_code_reward
from tests.support.cli import app
from tests.support.set_rows import FUNCTION_ROWS, PROGRAM_ROWS

UNJUDGED = "```powershell\n$n = Read-Host\nWrite-Output $n\n```"
SUM = "```python\na, b = map(int, input().split())\nprint(a + b)\n```"
ADDING = {"language": "python", "tests": [{"input": "3 9\n", "output": "12\n"}]}


@pytest.fixture(scope="module", autouse=True)
def no_judge_is_left():
    yield
    close_judges()


def draw_rows(seed):
    """Rows of every shape with a right, a wrong and a foreign answer each, and the statuses that these must get."""
    draw = random.Random(seed)
    factor, numbers = draw.randint(2, 9), draw.sample(range(1, 99), 2)
    cases = [(f"{n}\n", f"{factor * n}\n") for n in numbers]
    calls = [([{"n": n, "none": None}], factor * n + 2) for n in numbers]  # the null counts
    tasks = [(make(cases), "print({} * int(input()))", ("wrong_answer", "no_code")) for make in PROGRAM_ROWS.values()]
    function = "def times(d):\n    return {} * d['n'] + len(d)"
    tasks += [(make("times", calls), function, ("tests_failed", "compile_error")) for make in FUNCTION_ROWS.values()]
    rows, statuses = [], []
    for row, code, failed in tasks:
        words = draw.choice(["{}", "Here it is:\n{}\nThat is all.", "<think>\nEasy.\n</think>\n{}"])
        texts = [words.format(f"```python\n{code.format(by)}\n```") for by in (factor, factor + 1)]
        for text, status in zip([*texts, UNJUDGED], ["passed", *failed], strict=True):
            rows.append(row | {"id": str(len(rows)), "completion": text})
            statuses.append(status)
    return rows, statuses


def list_answers(rows):
    return [Answer(row["completion"], parse_task(row), id=row["id"]) for row in rows]


def run_verify(file):
    done = CliRunner().invoke(app, ["verify", "--input", str(file), "--quiet", "--max-workers", "1"])
    found = [json.loads(line) for line in done.stdout.splitlines()]
    assert found, done.output
    return [row["status"] for row in found]


def write_rows(file, rows):
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return file


def call_trl(columns):
    logged = {}
    columns = dict(columns)
    asked = {"completions": columns.pop("completion"), "prompts": columns.pop("prompt", None)}
    make_code_reward()(**asked, **columns, log_extra=logged.__setitem__)
    return logged["verdict"]


def by_trl(rows, folder, monkeypatch):
    return call_trl({name: [row.get(name) for row in rows] for name in {name for row in rows for name in row}})


def by_verl(rows, folder, monkeypatch):
    return [compute_score("own", row["completion"], json.dumps(row))["status"] for row in rows]


def by_verifiers(rows, folder, monkeypatch):
    """With a fake of the package. It hands on no status, so the reward of each is its number."""
    statuses = ["passed", "wrong_answer", "tests_failed", "no_code", "compile_error"]
    fake = types.SimpleNamespace(Rubric=lambda funcs: funcs[0], SingleTurnEnv=lambda dataset, rubric: (dataset, rubric))
    monkeypatch.setitem(sys.modules, "verifiers", fake)
    found = []
    for row in rows:
        file = write_rows(folder / "task.jsonl", [{name: row[name] for name in row if name != "completion"}])
        (task,), reward = load_environment(file, rewards={status: at + 1 for at, status in enumerate(statuses)})
        said = [{"role": "assistant", "content": row["completion"]}]
        found.append([None, *statuses][int(asyncio.run(reward(said, task["info"], {})))])
    return found


def by_an_assistant(rows, folder, monkeypatch):
    sent = [Submission(answer.text, "", "", "", "", answer.task) for answer in list_answers(rows)]
    return [verify_code(one, "", None, False)["verdict"] for one in sent]


def by_benchmark(rows, folder, monkeypatch):
    return [result.status for result in judge_texts(RaftConfig(), list_answers(rows), quiet=True)]


def by_data(rows, folder, monkeypatch):
    tasks = [replace(answer.task, reference=answer.text) for answer in list_answers(rows)]
    return [finding.reference and finding.reference.status for finding in audit(tasks, get_judge(), 0)]


def by_an_actor(rows, folder, monkeypatch):
    pytest.importorskip("ray")
    from haloforge.actors.verifier import VerifierActor

    monkeypatch.setattr("os.nice", lambda by: 0)
    actor = VerifierActor("auto", {}, "verifier")
    return [actor.verify([answer])[0][0].status for answer in list_answers(rows)]


def by_jsonl(rows, folder, monkeypatch):
    return run_verify(write_rows(folder / "rows.jsonl", rows))


def by_tables(rows, folder, monkeypatch):
    """Each shape as a table of its own, beside a row of ours that gives the others filler nulls."""
    datasets, pandas = pytest.importorskip("datasets"), pytest.importorskip("pandas")
    found = []
    for at in range(0, len(rows), 3):
        other = rows[at] | {"id": "other", "memory_mb": 300, "files": {"a.txt": None}}
        table = datasets.Dataset.from_list([other, *rows[at : at + 3]]).select([1, 2, 3])
        table.to_parquet(file := folder / f"{at}.parquet")
        statuses = run_verify(file)
        assert call_trl({name: table[name] for name in table.column_names}) == statuses
        assert call_trl({name: table.data.column(name) for name in table.column_names}) == statuses
        assert call_trl(pandas.read_parquet(file).items()) == statuses
        found += statuses
    return found


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, 1])
@pytest.mark.parametrize(
    "way", [by_jsonl, by_tables, by_trl, by_verl, by_verifiers, by_an_assistant, by_benchmark, by_data, by_an_actor]
)
def test_rows_of_every_shape_get_the_same_verdicts_by_each_way_in(way, seed, tmp_path, monkeypatch):
    pytest.importorskip("datasets")
    rows, statuses = draw_rows(seed)
    assert way(rows, tmp_path, monkeypatch) == statuses


def test_the_page_gives_these_verdicts_too():
    """It takes no rows, only test code or one case."""
    rows, statuses = draw_rows(0)
    for row, status in zip(rows, statuses, strict=True):
        task = parse_task(row)
        typed = {"stdin": task.cases[0].stdin, "expect": task.cases[0].expected_stdout} if task.cases else {}
        if not task.origin.set_name:
            assert judge_pasted(row["completion"], "python", task.tests, **typed)["status"] == status


def judge(completion, **row):
    return get_judge().judge_rows([ADDING | row | {"completion": completion}])[0].status


def call(code):
    return {"type": "function", "function": {"name": "run", "arguments": json.dumps({"code": code})}}


def test_of_several_messages_the_last_with_a_program_is_the_answer():
    tried = {"role": "assistant", "content": None, "tool_calls": [call("print(sum(map(int, input().split())))")]}
    response = {"role": "tool", "content": "print(12)"}
    assert judge([tried, response, {"role": "assistant", "content": "It prints:\n```\n12\n```"}]) == "passed"
    assert judge([tried, response, {"role": "assistant", "content": SUM.replace("+", "-")}]) == "wrong_answer"
    assert judge([types.SimpleNamespace(role="assistant", content=[{"type": "text", "text": SUM}])]) == "passed"
    assert judge([{"role": "assistant", "content": None, "reasoning_content": SUM}]) == "no_code"
    assert judge(None) == judge([]) == "no_code"


@pytest.mark.parametrize(
    "prompt",
    [
        "<｜User｜>Add.<｜Assistant｜><think>\n",
        "<|im_start|>user\nAdd.<|im_end|>\n<|im_start|>assistant\n<think>",
        "[INST]Add.[/INST][THINK]",
        [{"role": "user", "content": "Add."}, {"role": "assistant", "content": "<think>\n"}],
    ],
)
def test_a_thought_that_the_prompt_opened_has_to_end(prompt):
    assert judge(f"Perhaps\n{SUM}\nor rather", prompt=prompt) == "no_code"
    assert judge(f"Easy.\n</think>\n{SUM}", prompt=prompt) == "passed"
    assert judge(SUM, prompt="Add. Put your thoughts behind <think>") == "passed"


def test_a_null_in_a_call_is_a_value():
    tests = [{"fn_name": "get", "input": [{"a": None}], "output": None}]
    assert judge("def get(d):\n    return d['a']", tests=tests) == "passed"
    assert judge("def get(d):\n    return d", tests=tests) == "tests_failed"


def test_columns_may_be_any_sequence_of_the_right_length():
    numpy = pytest.importorskip("numpy")
    assert call_trl({"completion": (SUM,), "tests": (ADDING["tests"],), "language": ("c",)}) == ["no_code"]
    info = {"test_cases": numpy.array(["assert f() == 1", "assert f()"], dtype=object), "index": numpy.int64(1)}
    assert compute_score("own", "def f():\n    return 1", "", info)["score"] == 1.0
    with pytest.raises(BadInput, match="language has 2 values for 1 completions"):
        call_trl({"completion": [SUM], "tests": [ADDING["tests"]], "language": ["c", "c"]})


@pytest.mark.long
def test_data_validate_takes_a_class_of_the_users_and_packages(tmp_path):
    pytest.importorskip("numpy")
    (tmp_path / "mine.py").write_text(
        "from haloforge.judge.verifiers import Verifier, VerifyResult\n"
        "class Short(Verifier):\n    def verify(self, code):\n        return VerifyResult(len(code) < 99, 1.0)\n"
    )
    row = {"prompt": "Mean.", "tests": "assert mean([1, 3]) == 2", "reference": "from numpy import mean\n"}
    command = ["data", "validate", str(write_rows(tmp_path / "tasks.jsonl", [row])), "--changes", "0"]
    for option in (["--verifier", f"{tmp_path}/mine.py:Short"], ["--packages", "numpy"]):
        done = CliRunner().invoke(app, [*command, *option])
        assert (done.exit_code, "1 of 1 pass" in done.output) == (0, True), done.output
    assert CliRunner().invoke(app, command).exit_code != 0
