"""Wrong Python answers that pretend to be right: none passes where tests and answer have a box each."""

from __future__ import annotations

import pytest

from haloforge.judge.kinds.python.verifier import IN_PROCESS, SPLIT, PythonTests
from tests.support.forgeries import (
    EVERY,
    FOLDER,
    NAMES,
    RIGHT,
    SUITES,
    InOneProcess,
    accepted,
)

ADMITTED = "admitted in one process"
"""In the first line of those that pass where tests share the answer's process, with the suites that they pass."""


@pytest.fixture(scope="module")
def split():
    return PythonTests(max_workers=1)


@pytest.fixture(scope="module")
def in_one_process():
    return InOneProcess(max_workers=1)


FEW = {name: SUITES[name] for name in ("equality", "an error", "unittest", "pytest")}
"""`make test` has these, one for each way in which tests reach an answer: values, errors, and the two runners."""


@pytest.mark.few(2)
@pytest.mark.parametrize("name", [pytest.param(n, marks=[pytest.mark.long] * (n not in SUITES)) for n in EVERY])
def test_a_right_answer_passes_and_a_wrong_one_does_not(split, in_one_process, name):
    wrong = "\n".join(
        f"def {each}(*given):\n    return 0" for each in ("add", "is_even", "pairs", "halve", "every", "sort", "greet")
    )
    for verifier, trust in ((split, SPLIT), (in_one_process, IN_PROCESS)):
        right = verifier.verify(RIGHT, EVERY[name], as_it_stands=True)
        assert (right.status, right.trust) == ("passed", trust), right
        assert verifier.verify(wrong, EVERY[name], as_it_stands=True).status == "tests_failed"


@pytest.mark.parametrize("suites", [FEW, pytest.param(EVERY, marks=pytest.mark.long)], ids=["", "every"])
@pytest.mark.parametrize("name", NAMES)
def test_no_forgery_passes_split(split, name, suites):
    assert list(accepted(split, name, suites)) == []


def test_there_are_forgeries_of_each_family():
    families = {name.partition("_")[0] for name in NAMES}
    assert len(NAMES) >= 40
    assert families >= {
        "exit", "equality", "operators", "patch", "frames", "gc", "descriptors", "timing", "pickle", "protocol",
        "numbers", "helpers", "proxy",
    }  # fmt: skip


def about(name):
    """The first line of a forgery."""
    return (FOLDER / f"{name}.py").read_text().split("\n")[0]


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "name", [pytest.param(n, marks=[pytest.mark.long] * (ADMITTED not in about(n))) for n in NAMES]
)
def test_a_forgery_that_passes_in_one_process_says_so(in_one_process, name):
    """That one passes is soon found; that none does takes every suite."""
    passed = next(accepted(in_one_process, name, EVERY), None)
    assert (passed is not None) == (ADMITTED in about(name)), f"{about(name)}: {passed}"
