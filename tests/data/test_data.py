"""`haloforge data`: public sets through the hub's own protocol and from local files, splits, and leaks."""

from __future__ import annotations

import base64
import io
import json
import os
import pickle
import shutil
import subprocess
import sys
import zlib

import pyarrow
import pyarrow.parquet
import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.audit import audit
from haloforge.data.likeness import group_near_duplicates
from haloforge.data.loaders import HumanEvalPlusLoader
from haloforge.data.mutants import list_mutants
from haloforge.data.overlap import find_leaks
from haloforge.data.prepare import prepare_data, tasks
from haloforge.data.sets import SETS
from haloforge.data.splitting import split_rows
from haloforge.data.stats import describe_file
from haloforge.jobs.preparation.leaks import drop_leaks
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.hub import hub

CASE = {"input": "1 2\n", "output": "3\n"}
LIVE = json.dumps([{**CASE, "testtype": "stdin"}])
PACKED = base64.b64encode(zlib.compress(pickle.dumps(LIVE))).decode()
FUNCTION = {
    "prompt": 'def add(a, b):\n    """Adds."""\n', "entry_point": "add", "canonical_solution": "    return a + b\n",
    "test": "def check(f):\n    assert f(1, 2) == 3\n",
}  # fmt: skip
MBPP = {
    "text": "Write a function to add two numbers.", "code": "def add(a, b):\n    return a + b", "test_setup_code": "",
    "test_list": ["assert add(1, 2) == 3"], "challenge_test_list": [],
}  # fmt: skip
PROBLEM = {"title": "Sum", "description": "Add.", "input_mode": "stdio", "time_limit": 1.0, "official_tests": [CASE]}
ROWS = {
    "codeforces_rust": ("verifiable/train-0.parquet", {"id": "1/A", **PROBLEM}, "stdio"),
    "codeforces_go": ("verifiable/train-0.parquet", {"id": "1/A", **PROBLEM}, "stdio"),
    "codeforces_python": ("verifiable/train-0.parquet", {"id": "1/A", **PROBLEM}, "stdio"),
    "mbpp": ("full/train-0.parquet", {"task_id": 601, **MBPP}, "python"),
    "mbpp_plus": ("data/test-0.parquet", {"task_id": 2, **MBPP, "test": "assert add(2, 2) == 4"}, "python"),
    "humaneval": ("openai_humaneval/test-0.parquet", {"task_id": "HumanEval/0", **FUNCTION}, "python"),
    "humaneval_plus": ("data/test-0.parquet", {"task_id": "HumanEval/0", **FUNCTION}, "python"),
    "livecodebench": (
        "test.jsonl",
        {"question_id": "a", "question_content": "Add.", "starter_code": "", "metadata": "{}",
         "public_test_cases": "[]", "private_test_cases": PACKED},
        "stdio",
    ),
    "deepcoder": ("taco/train-0.parquet", {"problem": "Add.", "tests": json.dumps([CASE])}, "stdio"),
    "code_contests": (
        "data/train-0.parquet",
        {"name": "1_A", "description": "Add.", "public_tests": {"input": ["1 2"], "output": ["3"]}},
        "stdio",
    ),
    "apps": (
        "train.jsonl",
        {"problem_id": 1, "question": "Add.", "solutions": '["print(sum(map(int, input().split())))"]',
         "input_output": json.dumps({"inputs": ["1 2"], "outputs": ["3"]})},
        "stdio",
    ),
    "taco": (
        "ALL/train-0.parquet",
        {"question": "Add.", "solutions": '["print(3)"]',
         "input_output": json.dumps({"inputs": ["1 2"], "outputs": ["3"]})},
        "stdio",
    ),
    "multipl_e": (
        "humaneval-cpp/test-0.parquet",
        {"name": "HumanEval_0_f", "language": "cpp", "prompt": "int f(int x) {\n",
         "tests": "}\nint main() {\n    assert(f(1) == 2);\n}\n", "stop_tokens": ["\n}"]},
        "append_main",
    ),
}  # fmt: skip
"""A row of each set as it is published, with the path of its file, and the kind of tests that it has for us."""


def as_file(name: str, *rows: dict) -> bytes:
    if name.endswith(".jsonl"):
        return "".join(json.dumps(row) + "\n" for row in rows).encode()
    file = io.BytesIO()
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist([*rows]), file)
    return file.getvalue()


@pytest.fixture
def data(tmp_path):
    """`haloforge data` in a process of its own, because the hub's client reads its address when it is imported."""

    def data(*arguments, endpoint="http://127.0.0.1:9", code=0):
        env = {**os.environ, "HF_ENDPOINT": endpoint, "HF_HOME": str(tmp_path / "hf"), "HF_HUB_DISABLE_XET": "1"}
        env.pop("HF_HUB_OFFLINE", None)
        command = [sys.executable, "-m", "haloforge", "data", *map(str, arguments)]
        done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True, timeout=100)
        assert done.returncode == code, done.stdout + done.stderr
        return done.stdout + done.stderr

    return data


def test_every_set_is_read_through_the_hubs_protocol_and_from_a_local_copy(data, tmp_path):
    """One process for all sets would need another way in; the commands are the same for each."""
    elsewhere = {"codeforces_cpp", "geoquery", "structuredregex", "repairs"}
    assert {*ROWS} | elsewhere == {name for name, data in SETS.items() if not data.has_images}
    for name, (path, row, _) in ROWS.items():
        local = tmp_path / name / path
        local.parent.mkdir(parents=True)
        local.write_bytes(as_file(path, row))
    script = (
        "import sys\nfrom pathlib import Path\nfrom haloforge.data.prepare import prepare_data\n"
        "for name in sys.argv[1:]:\n"
        "    prepare_data(name, Path('hub', name), format='prompts')\n"
        "    prepare_data(name, Path('local', name), format='prompts', input=name)\n"
    )
    served: dict[str, dict[str, bytes]] = {}
    for name, (path, row, _) in ROWS.items():
        served.setdefault(SETS[name].origin.partition("@")[0], {})[path] = as_file(path, row)
    with hub(served) as server:
        env = {**os.environ, "HF_ENDPOINT": server.url, "HF_HOME": str(tmp_path / "hf"), "HF_HUB_DISABLE_XET": "1"}
        env.pop("HF_HUB_OFFLINE", None)
        subprocess.run([sys.executable, "-c", script, *ROWS], cwd=tmp_path, env=env, check=True, timeout=200)
    for name, (_, _, kind) in ROWS.items():
        (prompt,) = read_prompts(tmp_path / "hub" / name, "refuse")
        assert read_prompts(tmp_path / "local" / name) == [prompt]
        assert (prompt.tests_kind, prompt.metadata["source"]) == (kind, name)
        first, *_ = SETS[name].splits
        assert prompt.metadata.get("evaluation_only", False) == (first in SETS[name].for_evaluation)
        assert [*tasks(name, input=str(tmp_path / name))] == [prompt]
    assert HumanEvalPlusLoader(input=str(tmp_path / "humaneval_plus")).load()[0].id == "HumanEval/0"


@pytest.mark.long
def test_only_what_is_needed_is_fetched_and_fetched_once(data, tmp_path):
    rows = [{"task_id": number, **MBPP, "text": f"Write function {number}."} for number in range(4)]
    files = {f"full/train-{number}.parquet": as_file("x.parquet", *rows[2 * number :][:2]) for number in range(2)}
    with hub({"google-research-datasets/mbpp": files}) as server:
        prepare = ("prepare", "--dataset", "mbpp", "--output", "out.jsonl")
        assert "2 rows for sft train: out.jsonl" in data(*prepare, "--limit", 2, endpoint=server.url)
        assert server.fetched() == ["train-0.parquet"]
        data(*prepare, "--format", "prompts", "--limit", 3, endpoint=server.url)
        assert server.fetched() == ["train-0.parquet", "train-1.parquet"]
    assert "using the files of google-research-datasets/mbpp in its cache" in data(*prepare, "--limit", 2)
    first, _ = read_sft_rows(tmp_path / "out.jsonl")
    assert first.prompt == "Write function 0.\n\n```python\ndef add(a, b):\n```"
    assert first.completion == "```python\ndef add(a, b):\n    return a + b\n```"


@pytest.mark.long
def test_long_tests_of_codeforces_are_fetched_for_the_contests_that_need_them(data, tmp_path):
    lacking = {**PROBLEM, "contest_id": "7", "official_tests_complete": False, "generated_tests": 1}
    tests = [{"problem_id": id_, "input": f"{id_} 9", "output": "9", "test_i": 0} for id_ in ("7/A", "7/B")]
    files = {
        "verifiable/train-0.parquet": as_file(
            "x.parquet", {"id": "7/A", **lacking}, {"id": "8/A", **lacking, "contest_id": "8", "generated_tests": 0}
        ),
        "generated_tests/test_cases_0007.parquet": as_file("x.parquet", *tests),
    }
    prepare = ("prepare", "--dataset", "codeforces_rust", "--output", "out.jsonl")
    with hub({"open-r1/codeforces": files}) as server:
        assert "1 of these tasks lack their longest tests" in data(*prepare, endpoint=server.url)
        assert server.fetched() == ["train-0.parquet"]
        assert "lack" not in data(*prepare, "--all-tests", endpoint=server.url)
    first, second = read_prompts(tmp_path / "out.jsonl")
    assert [case.stdin for case in first.cases] == ["1 2\n", "7/A 9"]
    assert len(second.cases) == 1


def test_no_problem_of_a_contest_is_written_if_the_file_of_its_long_tests_is_missing(tmp_path):
    lacking = {**PROBLEM, "contest_id": "7", "official_tests_complete": False, "generated_tests": 1}
    rows = [{"id": "7/A", **lacking}, {"id": "7/B", **lacking}, {"id": "8/A", **PROBLEM}]
    given, output = tmp_path / "rows.jsonl", tmp_path / "out.jsonl"
    given.write_text("".join(json.dumps(row) + "\n" for row in rows))
    done = prepare_data("codeforces_rust", output, input=str(given), all_tests=True)
    assert (done.rows, done.left_out.counts.total()) == (1, 2)


def test_most_lengths_lie_between_the_shortest_and_the_longest(tmp_path):
    file = tmp_path / "rows.jsonl"
    file.write_text("".join(json.dumps({"prompt": "x" * size, "test_cases": [CASE]}) + "\n" for size in (10, 110)))
    assert "characters of a question: 10 to 110, most 20 to 100" in describe_file(file)


def test_stats_count_a_worked_solution_and_name_no_language_for_it(tmp_path):
    (file := tmp_path / "sums.jsonl").write_text('{"problem": "1 + 1?", "answer": "2", "solution": "It is 2."}')
    assert {"languages: none 1", "with a right answer: 1"} <= {*describe_file(file)}


@pytest.mark.long
def test_what_goes_wrong_on_the_way_is_one_message(data, tmp_path):
    name = "google-research-datasets/mbpp"
    prepare = ("prepare", "--dataset", "mbpp", "--output", "out.jsonl")
    for repositories, words in (
        ({}, "there is no data set at http"),
        ({name: None}, f"{name} is open only to those who accept its terms"),
        ({name: {"README.md": b""}}, "has no files full/train-*.parquet"),
        ({name: {"full/train-0.parquet": as_file("x.parquet", {"question": "Add.", "code": "x"})}}, "nothing of mbpp"),
        ({name: {"full/train-0.parquet": b"PAR1 cut off"}}, "cannot read the parquet file"),
    ):
        with hub(repositories) as server:
            said = data(*prepare, endpoint=server.url, code=2)
        assert words in said
        assert "Traceback" not in said
        assert not (tmp_path / "out.jsonl").exists()
        shutil.rmtree(tmp_path / "hf", ignore_errors=True)
    assert "hf download --repo-type dataset --revision 4bb6404f" in data(*prepare, code=2)
    assert "there is no data set 'mbp'; did you mean mbpp?" in data("prepare", "--dataset", "mbp", code=2)
    assert "mbpp has no split 'dev'; its splits are train" in data(*prepare, "--split", "dev", code=2)


def test_what_is_for_evaluation_is_not_trained_on(data, tmp_path):
    (tmp_path / "humaneval.jsonl").write_text(json.dumps({"task_id": "HumanEval/0", **FUNCTION}) + "\n")
    data("prepare", "--dataset", "humaneval", "--input", "humaneval.jsonl", "--format", "sft", "--output", "sft.jsonl")
    with pytest.raises(BadInput, match=r"1 of 1 rows of .* are for evaluation only"):
        read_sft_rows(tmp_path / "sft.jsonl", evaluation_data=False)
    assert len(read_sft_rows(tmp_path / "sft.jsonl")) == 1


def test_texts_that_are_alike_are_on_one_side(data, tmp_path):
    words = [
        "read",
        "the",
        "list",
        "of",
        "whole",
        "numbers",
        "and",
        "print",
        "the",
        "one",
        "that",
        "occurs",
        "most",
        "often",
        "in",
        "it",
    ]
    texts = [" ".join([*words[n % 7 :], f"then add {n // 7}"]) for n in range(70)] + [
        f"print {n} squares" for n in range(70)
    ]
    groups = group_near_duplicates(texts)
    assert groups[0] == groups[7] != groups[70]
    rows = [{"prompt": text} for text in texts]
    parts = split_rows(rows, tmp_path, [0.7, 0.3], seed=1)
    assert len({(group, part) for group, part in zip(groups, parts, strict=True)}) == len({*groups})
    assert 20 < sum(parts) <= 42
    assert split_rows(rows, tmp_path, [0.7, 0.3], seed=1) == parts


def test_a_run_leaves_out_what_is_like_a_held_out_task(caplog):
    asked = "Write a Python function and return only its code, in one block, without any words. The function {}."
    tasks = {str(n): Task(str(n), asked.format(f"adds {n} to a number")) for n in range(19)}
    measured = "counts the capital letters that stand behind a space or at the start of a line in a text"
    tasks["like"] = Task("like", f"Please do this: a program {measured}. Be quick.")
    held_out = {"heldout": {"m": Task("m", asked.format(measured))}}
    assert [*tasks.keys() - drop_leaks(tasks, held_out).keys()] == ["like"], (
        "what all tasks have in common says nothing"
    )
    assert "1 of 20 prompts are not trained on" in caplog.text
    with pytest.raises(BadInput, match="every prompt is a near-duplicate of a held-out one"):
        drop_leaks({"x": Task("x", measured.upper())}, {"a": {"m": Task("m", measured)}})


def test_rows_that_overlap_with_what_is_measured_are_dropped_with_the_reason(data, tmp_path):
    measured = "Write a function that returns the length of the longest run of equal letters in a word."
    rows = ["Count  the lines!", measured.upper(), f"Please solve this: {measured} Use C.", "Return the longest word."]
    assert [(leak.text_index, leak.reason[:12]) for leak in find_leaks(rows, [("m", measured)])] == [
        (1, "the same tex"),
        (2, "10 words in "),
    ]
    (tmp_path / "mine.jsonl").write_text("".join(json.dumps({"prompt": row}) + "\n" for row in rows))
    (tmp_path / "measured.jsonl").write_text(json.dumps({"prompt": measured}) + "\n")
    said = data("decontaminate", "mine.jsonl", "--against", "measured.jsonl")
    assert "2 of 4 rows are left: mine.clean.jsonl" in said
    dropped = [json.loads(line) for line in (tmp_path / "mine.clean.dropped.jsonl").read_text().splitlines()]
    assert [row["overlaps_with"] for row in dropped] == ["measured.jsonl, line 1"] * 2


def test_mbpps_own_file_is_split_by_its_numbers(data, tmp_path):
    rows = [{**MBPP, "task_id": number, "text": f"Task {number}."} for number in (3, 14, 510, 605, 974)]
    (tmp_path / "mbpp.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    for split, ids in (("train", ["605", "974"]), ("test", ["14", "510"])):
        data("prepare", "--dataset", "mbpp", "--input", "mbpp.jsonl", "--format", "prompts", "--split", split,
             "--output", "out.jsonl")  # fmt: skip
        assert [task.id for task in read_prompts(tmp_path / "out.jsonl")] == ids


@pytest.mark.long
def test_weak_tests_are_found_by_wrong_answers_that_they_accept(tmp_path):
    even = "def even(n):\n    return n % 2 == 0\n"
    double = {"prompt": "d", "reference": "print(2 * int(input()))", "language": "python"}
    rows = [
        {"id": "weak", "prompt": "e", "tests": "assert even(2) is True", "reference": even},
        {
            "id": "strong",
            "prompt": "f",
            "tests": [f"assert even({n}) is {n % 2 == 0}" for n in range(5)],
            "reference": even,
        },
        {"id": "wrong", "prompt": "g", "tests": "assert even(3) is True", "reference": even},
        {"id": "program", **double, "tests": [{"input": "2", "output": "4"}]},
        {
            "id": "good program",
            **double,
            "prompt": "h",
            "tests": [{"input": str(n), "output": str(2 * n)} for n in (2, 5, 0)],
        },
        {"id": "none", "prompt": "i", "tests": "assert odd(1)"},
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    findings = {one.id: one for one in audit(read_prompts(tmp_path / "tasks.jsonl"), Judge())}
    weak = {weakness.description: weakness.input for weakness in findings["weak"].weaknesses}
    assert weak["always returns True"].startswith("even(")
    assert findings["strong"].score == findings["good program"].score == 1.0
    assert findings["wrong"].reference.status == "tests_failed"
    assert "prints what the first test expects" in {weakness.description for weakness in findings["program"].weaknesses}
    assert (findings["none"].reference, findings["none"].score) == (None, None)


def test_changes_touch_only_code():
    found = list_mutants('int f(int n) { /* n < 1 */ return n < 1 ? 0 : n + f(n - 1); } // "a + b"\n', "c")
    assert [change.description for change in found] == [
        "line 1: < → <=", "line 1: 1 → 2", "line 1: 1 → 0", "line 1: 0 → 1", "line 1: + → -", "line 1: - → +",
        "line 1: 1 → 2", "line 1: 1 → 0",
    ]  # fmt: skip
