"""Real programs with known verdicts: a stratified part in `make test`, and all of them in `make test-all`."""

from __future__ import annotations

import pytest

from haloforge.judge.verifiers import ClangVerifier
from haloforge.judge.verifiers.toolchain import has_tool
from tests.conformance import (
    COMPLETIONS,
    LEAST_SPLIT,
    SETS,
    Item,
    VerifiedSample,
    fields,
    judge,
    part,
    rows,
)
from tests.public_data import is_unavailable
from tests.support.in_sandboxes import absent
from tests.support.public_sets import require_data

pytestmark = pytest.mark.xdist_group("conformance")

MOST, MOST_OF_PYTHON = 1, 2
"""Rows per set, language and verdict; those of Python's sets cost little."""
REPEATED = {
    *("humanevalpack_python", "mbpp_sanitized", "stdio_po_training"),
    *("humanevalx_cpp", "humanevalx_rust", "humanevalx_go"),
    *("humanevalpack_cpp", "humanevalpack_rust", "humanevalpack_go"),
    *("codeforces_cpp_r1_compile", "stdio_kth_2013_2015"),
    *COMPLETIONS,  # their raw answers are judged too
}
"""Sets whose languages, kinds of tests and verdicts others have as well."""
REWARDS = {"passed": 1.0, "compiled": 0.5, "wrong_answer": 0.7, "compile_error": 0.0}
"""The others earn 0.5; see `reward`."""


def read_set(name):
    return rows(require_data(name), name)[0]


def skip_without_tools(items):
    for language in {item.row["language"] for item in items}:
        if absent(language):
            pytest.skip(absent(language))


def chosen(name, field="code"):
    known = read_set(name)
    most = MOST_OF_PYTHON if {row["language"] for row in known} == {"python"} else MOST
    return [Item(name, row, field) for row in part(known, most)]


@pytest.fixture(scope="module")
def judged(request):
    """The parts of all sets that the chosen tests ask for, mixed, but for languages whose tools are absent."""
    asked = {
        (test.callspec.params["name"], test.callspec.params.get("field", "code"))
        for test in request.session.items
        if test.path == request.path and "judged" in test.fixturenames
    }
    names = [name for name in SETS if not is_unavailable(require_data(), name)]
    items = [item for name in names for field in fields(name) if (name, field) in asked for item in chosen(name, field)]
    return list(judge(item for item in items if not absent(item.row["language"])))


def of(judged, name, field="code"):
    taken = chosen(name, field)
    assert taken
    skip_without_tools(taken)
    found = [one for one in judged if (one.item.of, one.item.field) == (name, field)]
    assert len(found) == len(taken)
    return found


def wrong(judged: list[VerifiedSample]):
    return [
        (one.item.row["id"], one.item.row["verdict"], one.result)
        for one in judged
        if not one.right or one.result.reward != reward(one.result) or one.result.level != "ns"
        if not one.excepted
    ]


def reward(result):
    """All or nothing for Python's tests."""
    return REWARDS.get(result.status, 0.0 if "tests" in result.metadata else 0.5)


@pytest.mark.few(3)
@pytest.mark.parametrize("name", [name for name in SETS if name not in REPEATED])
def test_programs_get_the_status_that_their_set_names(judged, name):
    assert wrong(of(judged, name)) == []


@pytest.mark.few(1)
@pytest.mark.parametrize("field", ["completion"])
@pytest.mark.parametrize("name", COMPLETIONS)
def test_raw_answers_come_to_the_verdict_of_their_code(judged, name, field):
    assert wrong(of(judged, name, field)) == []


@pytest.mark.few(1)
@pytest.mark.parametrize("name", LEAST_SPLIT)
def test_right_python_answers_pass_with_their_tests_in_another_box(judged, name):
    right = [one for one in of(judged, name) if one.item.row["verdict"] == "pass"]
    assert len(right) == MOST_OF_PYTHON
    assert sum(one.passed_split for one in right) >= 0.75 * len(right)


@pytest.mark.long
@pytest.mark.parametrize("name", SETS)
def test_every_program_of_a_set_gets_its_status(name):
    items = [Item(name, row, field) for field in fields(name) for row in read_set(name)]
    assert items
    skip_without_tools(items)
    found = list(judge(items))
    assert [(one.item.row["id"], one.result) for one in found if not one.right and not one.excepted] == []
    assert sum(one.passed_split for one in found) >= LEAST_SPLIT.get(name, 0)


@pytest.mark.long
@pytest.mark.skipif(not has_tool("clang++"), reason="clang++ is absent: toolbox/install-tools.sh --languages")
def test_every_program_with_cases_passes_its_verdict_on_through_clang_too():
    verifier = ClangVerifier(max_workers=2)
    c = [item for item in chosen("stdio_po_training") if item.row["language"] in verifier.rows]
    answers = [item.answer() for item in c]
    results = verifier.verify_batch([a.text for a in answers], [a.task for a in answers])
    assert wrong([VerifiedSample(item, result) for item, result in zip(c, results, strict=True)]) == []
