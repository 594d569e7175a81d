"""A row of a public set is graded by the rules of that set's grader; `make agreement` runs the graders themselves."""

from __future__ import annotations

import json
import re

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.stats import describe_file
from haloforge.judge.compare import find_rule, matches_expected
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.importers.task_files import add_solution
from haloforge.judge.judge import close_judges, get_judge
from haloforge.judge.profiles import C_DEMO, GEOQUERY, PROFILES
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.tasks.writing import compute_content_digest, format_prompt_row
from tests.support.set_rows import FUNCTION_ROWS, MESSAGES, PROGRAM_ROWS

CASES = [("4\n", "8\n")]
CALLS = [([4], 8)]
MBXP_ROW = {
    "task_id": "MBJSP/900",
    "language": "javascript",
    "prompt": "/**\n * Double the number.\n */\nfunction twice(n) {\n",
    "entry_point": "twice",
    "test": "if (twice(4) !== 8) { throw 'wrong'; }\n",
}
ROWS = [
    *((name, make(CASES)) for name, make in PROGRAM_ROWS.items()),
    *((name, make("twice", CALLS)) for name, make in FUNCTION_ROWS.items()),
    ("MBXP", MBXP_ROW),
]


@pytest.fixture(scope="module", autouse=True)
def no_judge_is_left():
    yield
    close_judges()


def passes(row, text):
    (result,) = get_judge().judge_rows([row | {"completion": text}])
    assert result.reward is not None, result
    return result.success


def test_every_profile_has_a_row_in_the_tests_and_names_its_grader_by_commit_and_file():
    assert {name for name, _ in ROWS} - {""} == PROFILES.keys() - {C_DEMO, GEOQUERY}  # haloforge writes their rows
    for profile in PROFILES.values():
        assert not profile.grader or re.match(r"[\w-]+/[\w-]+@[0-9a-f]{10} \S+", profile.grader)


@pytest.mark.parametrize(("name", "row"), ROWS)
def test_a_row_gets_its_profile_and_keeps_it_when_it_is_written(name, row, tmp_path):
    task = parse_task(row)
    assert task.graded_as == name
    assert parse_task(format_prompt_row(task)) == task
    (file := tmp_path / "rows.jsonl").write_text(json.dumps(row))
    assert f"profile: {name or 'none'} 1" in "\n".join(describe_file(file))
    if name not in ("LeetCodeDataset", "EvalPlus", "MBXP"):  # their prompts are code
        assert parse_task(row | {"prompt": MESSAGES}).text == MESSAGES[0]["content"]


SETS = ("APPS", "TACO", "CodeContests", "Codeforces (open-r1)", "LiveCodeBench", "Eurus")


@pytest.mark.parametrize(
    ("expected", "printed", "accepted"),
    [
        ("1 2\n2 4\n", "1 2 2 4",       "--++--"),
        ("1 2\n2 4\n", "1 2 \n2 4",     "+-++++"),
        ("1 2\n2 4\n", "1 2\n\n2 4",    "+-++-+"),
        ("1 2\n2 4\n", "1  2\n2 4",     "+-+++-"),
        ("1 2\n2 4\n", "2 4\n1 2",      "------"),
        ("a\nb\n", "a\r\nb\r\n",        "++++++"),
        ("a b\n", "a  b",               "+-++--"),
        ("YES\n", "Yes",                "--++--"),
        ("First\n", "FIRST",            "--+---"),
        ("6\n", "6.0",                  "+-+-++"),
        ("a 6\n", "a 6.0",              "--+---"),
        ("2.500000\n", "2.500001",      "+-+--+"),
        ("2.5000\n", "2.5004",          "+-----"),
        ("10000000000000000001\n", "10000000000000000000", "------"),
    ],
)  # fmt: skip
def test_outputs_are_compared_as_each_set_does(expected, printed, accepted):
    rules = [find_rule(parse_task(PROGRAM_ROWS[name](CASES))) for name in SETS]
    assert "".join("-+"[matches_expected(expected, printed.encode(), rule)] for rule in rules) == accepted


def test_line_ends_count_in_the_users_own_rows_and_not_in_a_set_without_a_rule():
    own = PROGRAM_ROWS[""]([("", "1\n2\n")])
    assert not passes(own, "print(1, 2)")
    assert passes(own | {"compare": "tokens"}, "print(1, 2)")
    assert passes(PROGRAM_ROWS["KodCode (online judge)"]([("", "1\n2\n")]), "print(1, 2)")


def test_a_row_may_ask_for_the_rules_of_a_set_or_for_others():
    own = PROGRAM_ROWS[""](CASES)
    assert find_rule(parse_task(own | {"graded_as": "codecontests"})).ignore_case
    assert compute_content_digest(parse_task(own | {"graded_as": "APPS"})) == compute_content_digest(parse_task(own))
    task = parse_task(PROGRAM_ROWS["TACO"](CASES) | {"compare": "tokens", "time_limit_s": 1, "language": "c"})
    assert (find_rule(task).kind, task.time_limit_s, task.language) == ("tokens", 1, "c")
    with pytest.raises(BadInput, match=r"graded_as is 'mine'; choose one of .*APPS"):
        parse_task(own | {"graded_as": "mine"})


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("code", "sets"),
    [
        ("def a(n): return n and b(n - 1)\ndef b(n): return a(n)\nprint(a(3000) + 8)", "LiveCodeBench Eurus Nemotron"),
        ("print(gcd(8, 16) + len(deque(sys.argv[9:])))", "APPS TACO LiveCodeBench DeepCoder Eurus Nemotron"),
        ("print(pow(2, 3, 100) + mean([0]))", "LiveCodeBench Eurus Nemotron"),
        ("print(2 * int(open('input.txt').read()))", "APPS DeepCoder"),
        ("f = open('output.txt', 'w')\nf.write(str(2 * int(open('input.txt').read())))", "TACO"),
    ],
)
def test_a_program_has_what_its_grader_sets_up_and_no_more(code, sets):
    names = ("", "APPS", "TACO", "LiveCodeBench", "DeepCoder", "Eurus", "Nemotron")
    assert [name for name in names if passes(PROGRAM_ROWS[name](CASES), f"```python\n{code}\n```")] == sets.split()


def test_deepcoders_tasks_from_livecodebench_may_recurse_as_deep_as_there():
    row = PROGRAM_ROWS["DeepCoder"](CASES) | {"starter_code": "", "metadata": {"func_name": None}}
    assert passes(row, "```python\ndef a(n): return n and b(n - 1)\ndef b(n): return a(n)\nprint(a(3000) + 8)\n```")


@pytest.mark.parametrize("name", ["APPS", "LiveCodeBench", "Eurus"])
@pytest.mark.parametrize("starter", ["", "class Solution:\n    def twice(self, n):\n"])
def test_a_function_may_be_a_method_of_class_solution_whatever_the_prompt_shows(name, starter):
    row = FUNCTION_ROWS[name]("twice", CALLS) | {"starter_code": starter}
    for code in ("class Solution:\n    def twice(self, n):\n        return {}", "def twice(n):\n    return {}"):
        assert [passes(row, code.format(result)) for result in ("2 * n", "n")] == [True, False]


def test_results_of_calls_are_compared_as_each_set_does():
    def list_accepting(wanted, returned):
        rows = {name: FUNCTION_ROWS[name]("f", [([], wanted)]) for name in ("APPS", "DeepCoder", "Nemotron")}
        return [name for name, row in rows.items() if passes(row, f"def f(*_):\n    return {returned}")]

    assert list_accepting([[1, 2]], "[(1, 2)]") == ["APPS", "Nemotron"]
    assert list_accepting(0.3, "0.1 + 0.2") == ["Nemotron"]
    assert list_accepting([5], "5") == []


def test_programs_of_codeforces_see_no_cr():
    assert parse_task(PROGRAM_ROWS["Codeforces (open-r1)"]([("a\r\nb\r\n", "5\r\n")])).cases[0].stdin == "a\nb\n"


def test_a_problem_of_codecontests_with_files_is_refused():
    with pytest.raises(BadInput, match="input_file is set: a problem that reads a file"):
        parse_task(PROGRAM_ROWS["CodeContests"](CASES) | {"input_file": "input.txt"})


def test_limits_have_units():
    row = PROGRAM_ROWS["Codeforces (open-r1)"](CASES) | {"time_limit": "300 ms", "memory_limit": "1.5 GB"}
    assert (parse_task(row).time_limit_s, parse_task(row).memory_mb) == (0.3, 1536)


@pytest.mark.parametrize(
    ("name", "solutions", "language"),
    [
        ("APPS", json.dumps(["right()", "other()"]), "python"),
        ("CodeContests", {"language": [1, 4, 2], "solution": ["python2", "java", "right()"]}, "cpp"),
        ("CodeContests", [{"language": "PYTHON3", "solution": "right()"}], "python"),
    ],
)
def test_the_solutions_of_a_set_are_learnt_and_audited_with_and_decide_no_verdict(name, solutions, language):
    row = PROGRAM_ROWS[name](CASES) | {"solutions": solutions}
    assert (parse_task(row).reference, add_solution(parse_task(row)).reference) == (None, "right()")
    assert [one.completion for one in parse_sft_row(row)] == [f"```{language}\nright()\n```"]


BEGUN = {"prompt": 'def twice(n):\n    """Twice n."""\n'}


@pytest.mark.parametrize("name", ["", "HumanEval", "MultiPL-E", "BigCodeBench"])
@pytest.mark.parametrize(
    "text",
    [
        '    return {} * n\n\n\ndef thrice(n):\n    """Three times n.\n    >>> thrice(',
        "    return times(n)\n\nBY = {}\ndef times(n):\n    return BY * n\n\ndef twice(n):\n    for",
        "    by = {}\n# and now\n    return by * n\n\nif __name__ == '__main__':\n    print(twice(",
    ],
)
def test_what_a_base_model_writes_behind_its_function_does_not_count(name, text):
    row = FUNCTION_ROWS[name]("twice", CALLS) | BEGUN
    assert [passes(row, text.format(by)) for by in (2, 3)] == [True, False]


@pytest.mark.parametrize("behind", ["\nint thrice(int n) {\n    return 3 *", "\nint bad() { return nothing; }\n"])
def test_a_function_of_multipl_e_ends_with_its_brace(behind):
    tests = "}\nint main() {\n    assert(twice(4) == 8);\n}\n"
    row = {"name": "a", "language": "cpp", "prompt": "int twice(int n) {\n", "tests": tests, "stop_tokens": ["\n}"]}
    assert [passes(row, f"    return {by} * n;\n}}\n{behind}") for by in (2, 3)] == [True, False]
