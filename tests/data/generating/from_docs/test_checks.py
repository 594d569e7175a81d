"""Which of a teacher's tasks are kept, with the real verifier, a small library and awk."""

from __future__ import annotations

from contextlib import closing

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.docs.names import PublicName
from haloforge.data.docs.reading import Section
from haloforge.data.generating.from_docs.checks import Duplicates, parse_written_task, verify_written_task
from haloforge.data.generating.from_docs.questions import Subject
from haloforge.judge.judge import Judge
from tests.support.own_library import make_project
from tests.support.written_tasks import BAND, write_awk_task, write_task

SPANS = Subject("spans", [], [PublicName("Span", "(low, high)", "", True), PublicName("between", "(low, high)", "")])
AWK = Subject("awk", [Section("Strings > toupper(s)", "Text.", "awk.txt")], command="awk -f main.awk")
INSIDE = "Using spans, write `inside(x, low, high)`."
INSIDE_TESTS = "assert inside(1, 1, 3)\nassert inside(3, 1, 3)\nassert not inside(4, 1, 3)\nassert not inside(0, 1, 3)"
PLAIN_INSIDE = "def inside(x, low, high): return low <= x <= high"
JOIN_TESTS = (
    "from spans import Span as S\nassert join(S(1, 2), S(4, 5)) == S(1, 5)\nassert join(S(3, 4), S(0, 1)) == S(0, 4)"
)
SHOUT = ("{ print toupper($0) }", ("ab", "AB"), ("c", "C"))


@pytest.fixture(scope="module")
def check(tmp_path_factory):
    project = make_project(tmp_path_factory.mktemp("project"))
    arguments = {"python": str(project), "languages": {"awk": {"file": "main.awk", "run": "awk -f {file}"}}}

    def check(text, subject):
        task = parse_written_task(text, subject)
        verify_written_task(task, subject, judge)
        return task

    with closing(Judge("auto", arguments, False)) as judge:
        yield check


def test_a_good_task_is_kept_and_names_its_library(check):
    task = check(BAND, SPANS)
    assert task.text.endswith("from low to high.\n\nUse the spans library.")
    assert task.metadata["library"] == "spans"


def test_a_solution_that_is_handed_the_librarys_objects_needs_no_import(check):
    check(write_task("Write `join(a, b)` for two spans.", "def join(a, b): return a | b", JOIN_TESTS), SPANS)


BAD_LIBRARY_TASKS = {
    "wrong": (BAND.replace("between(low, high)", "between(low, low)"), "does not pass its tests"),
    "no Python": (BAND.replace("def band", "fun band"), "no valid Python"),
    "no import": (write_task(INSIDE, PLAIN_INSIDE, INSIDE_TESTS), "does not use the library"),
    "only the tests import": (write_task(INSIDE, PLAIN_INSIDE, f"import spans\n{INSIDE_TESTS}"), "does not use the"),
    "idle import": (write_task(INSIDE, f"import spans\n{PLAIN_INSIDE}", INSIDE_TESTS), "passes without spans"),
    "one result": (BAND.replace("band(3, 5) == Span(3, 5)", "band(2, 1) == Span(1, 2)"), "accept a constant result"),
    "any true value": (BAND.replace(" == Span(1, 2)", "").replace(" == Span(3, 5)", ""), "the tests are weak"),
    "names the call": (BAND.replace("the span of", "`spans.between` of"), "gives away the calls: between"),
    "hides the function": (BAND.replace("`band(low, high)`", "a function"), "does not name the function"),
    "no tests": (BAND.partition("### Tests")[0], "no task, solution and tests"),
    "skipped": ("SKIP: there is nothing to test.", "found nothing to ask"),
}


@pytest.mark.few(3)
@pytest.mark.parametrize(("text", "reason"), BAD_LIBRARY_TASKS.values(), ids=BAD_LIBRARY_TASKS)
def test_a_bad_task_on_a_library_is_refused(check, text, reason):
    with pytest.raises(BadInput, match=reason):
        check(text, SPANS)


def test_a_name_may_stand_in_a_task_as_a_plain_word():
    assert parse_written_task(BAND.replace("from low to high", "between the two"), SPANS)


def test_a_good_task_in_a_language_has_cases_and_names_the_language(check):
    task = check(write_awk_task("Print each line in capitals.", *SHOUT), AWK)
    assert [(case.stdin, case.expected_stdout) for case in task.cases] == [("ab\n", "AB\n"), ("c\n", "C\n")]
    assert task.text.endswith("Write the answer in awk.")


BAD_LANGUAGE_TASKS = {
    "wrong": (("Shout.", "{ print }", ("a", "A"), ("b", "B")), "does not pass its tests"),
    "one output": (("Shout.", SHOUT[0], ("a", "A"), ("A", "A")), "accept a constant output"),
    "echo": (("Shout.", SHOUT[0], ("A", "A"), ("B", "B")), "repeats its input"),
    "no boundary": (("Is it over 10?", "{ print ($1 > 10) }", ("1", "0"), ("9", "0"), ("12", "1")), "a wrong answer"),
    "names the call": (("Print toupper(line).", *SHOUT), "gives away the calls: toupper"),
}


@pytest.mark.parametrize(("parts", "reason"), BAD_LANGUAGE_TASKS.values(), ids=BAD_LANGUAGE_TASKS)
def test_a_bad_task_in_a_language_is_refused(check, parts, reason):
    with pytest.raises(BadInput, match=reason):
        check(write_awk_task(*parts), AWK)


def test_the_same_question_or_solution_is_a_duplicate_but_another_goal_is_not():
    def parse(prompt, *rest):
        return parse_written_task(write_awk_task(prompt, *rest), AWK)

    wording = "A log has one message in each of its lines. For the morning report, print the {} word of every message."
    first = ("{ print $1 }", ("a b", "a"), ("c d", "c"))
    duplicates = Duplicates([parse(wording.format("first"), *first)])
    duplicates.add_or_refuse(parse(wording.format("last"), "{ print $NF }", ("a b", "b"), ("c d", "d")))

    for task in (parse("Keep one word.", *first), parse(wording.format("first"), "{ $0 = $1 } 1", *first[1:])):
        with pytest.raises(BadInput, match="nearly the same task"):
            duplicates.add_or_refuse(task)
