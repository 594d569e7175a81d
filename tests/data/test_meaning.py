"""Tasks that are worded alike are near-duplicates unless their answers show that they ask for different things."""

from dataclasses import replace

import pytest

from haloforge.core.records import Case, Origin, Task
from haloforge.data.grouping import find_near_duplicates, group_tasks
from haloforge.data.meaning import KnownTasks
from haloforge.data.solutions import find_twins

QUESTION = (
    "Two teams have each written down the hours at which they are free, as intervals of the library portion. The "
    "planner keeps both in memory and never changes them. Write `{name}(first, second)`, which {verb} the {what}."
)


def ask(id_, what, body, test, name="combine", verb="returns"):
    text = QUESTION.format(name=name, verb=verb, what=what)
    reference = f"def {name}(first, second):\n    return {body}\n"
    return Task(id_, text, "python", reference=reference, tests=f"assert {name}{test}", tests_kind="python")


UNION = ask("union", "union", "first | second", "({1}, {2}) == {1, 2}")
INTERSECTION = ask("intersection", "intersection", "first & second", "({1}, {2}) == set()")


def are_near_duplicates(a, b):
    first, second = group_tasks([a, b])
    is_leak = bool(find_near_duplicates([a], [b]))
    assert is_leak == (first == second) != KnownTasks([b]).add_if_new(a)
    return is_leak


@pytest.mark.parametrize(
    "other",
    [
        INTERSECTION,
        replace(INTERSECTION, reference=None),
        ask("other inputs", "intersection", "first & second", "({3}, {3, 4}) == {3}"),
    ],
)
def test_a_word_that_changes_the_results_or_the_solution_makes_another_task(other):
    assert not are_near_duplicates(other, UNION)


@pytest.mark.parametrize(
    "other",
    [
        ask("reworded", "union", "first | second", "({5}, {6}) == {5, 6}", name="both", verb="gives"),
        ask("reworded and solved otherwise", "union", "first.union(second)", "({1}, {2}) == {1, 2}", verb="gives"),
        ask("renamed and solved otherwise", "union", "first.union(second)", "({5}, {6}) == {5, 6}", name="both"),
        replace(INTERSECTION, reference=None, tests=""),
    ],
)
def test_rewordings_renamed_copies_and_tasks_without_evidence_remain_near_duplicates(other):
    assert are_near_duplicates(other, UNION)


def test_whatever_resembles_a_public_benchmark_remains_a_near_duplicate():
    assert are_near_duplicates(INTERSECTION, replace(UNION, origin=Origin(is_measured=True)))


def test_a_copy_is_found_behind_a_task_that_only_looks_alike():
    copy = ask("copy", "union", "first | second", "({1}, {2}) == {1, 2}", verb="gives")
    assert [leak.measured_name for leak in find_near_duplicates([copy], [INTERSECTION, UNION])] == ["union"]
    assert group_tasks([UNION, INTERSECTION, copy]) == [0, 1, 0]


def test_python_twins_may_rename_their_own_names_but_not_the_librarys():
    trained = Task("t", "", "python", reference="import portion as P\ndef band(a, b):\n    return P.closed(a, b)")
    solutions = {
        "renamed": 'from portion import closed\ndef span(lo: int, hi):\n    """Doc."""\n    return closed(lo, hi)',
        "other call": "import portion as P\ndef band(a, b):\n    return P.open(a, b)",
        "swapped": "import portion as P\ndef band(a, b):\n    return P.closed(b, a)",
        "unsolved": None,
    }
    held_out = {id_: replace(trained, reference=solution) for id_, solution in solutions.items()}
    assert find_twins(held_out, [trained]) == {"renamed": True, "other call": False, "swapped": False}


def test_twins_in_another_language_may_differ_in_fields_and_literals():
    trained = Task("t", "", "jq", (Case('[{"age": 1}]', "[]"),), reference="map(select(.age > 30) | {age})")
    held_out = {
        "renamed": Task("a", "", "jq", (Case('[{"n": 1}]', "[]"),), reference="map( select(.n>2.5) | {n} )"),
        "other operator": replace(trained, reference="map(select(.age < 30) | {age})"),
        "other function": replace(trained, reference="any(select(.age > 30) | {age})"),
    }
    assert find_twins(held_out, [trained]) == {"renamed": True, "other operator": False, "other function": False}
