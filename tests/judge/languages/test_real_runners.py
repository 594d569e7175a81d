"""Our verdicts beside those of the real jest, vitest and JUnit, on 100 of Exercism's exercises.

HALOFORGE_TEST_DATA/exercism has checkouts of the tracks `javascript` and `java`. With -s the counts are printed.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.importers.folders.exercism import EXERCISE_CONFIG, find_exercises
from haloforge.judge.languages.java.dependencies import find_library
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs
from tests.support.jest_cases import CASES
from tests.support.real_runners import ask_junit, ask_node_runner, install_node_runners

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("real-runners")]
TRACKS = Path(os.environ.get("HALOFORGE_TEST_DATA", ""), "exercism")
needs_tracks = pytest.mark.skipif(not TRACKS.is_dir(), reason="Exercism's tracks are not in HALOFORGE_TEST_DATA")
MUTATIONS = {" == ": " != ", " === ": " !== ", " + ": " - ", " > ": " >= ", " && ": " || ", " * ": " + "}
NEEDS_MORE = re.compile(r"child_process|org\.junit\.Test|org\.json|io\.reactivex")
"""Marks tests that start the answer as a file, or need JUnit 4 or another library."""


def list_exercises(track):
    """Yield name, tests, reference and stub of the exercises that have one file of each."""
    for folder in find_exercises(TRACKS / track / "exercises/practice"):
        files = json.loads((folder / EXERCISE_CONFIG).read_text())["files"]
        names = [*files["test"], *files["example"], *files["solution"], *files.get("editor", ())]
        if len(names) == 3 and len([*folder.glob(".meta/src/**/*.java")]) < 2:
            tests, *answers = ((folder / name).read_text() for name in names)
            if not NEEDS_MORE.search(tests):
                yield folder.name, enable_all(tests), *answers


def enable_all(tests):
    """Enable the tests that a student is to enable one by one."""
    tests = re.sub(r"@Disabled(\(.*\))?|, x(test|it|describe)\b", "", tests)
    return re.sub(r"\bx(?=(test|it|describe)\()", "", tests)


def mutate(code, language):
    """Yield the code with another type of error, and with one operator changed unless it may hang or pass by luck."""
    mask = mask_literals(code, language)
    if "new Error(" in mask:
        yield code.replace("new Error(", "new RangeError(")
    if not re.search(r"while|[Rr]andom", mask) and (
        found := [*re.finditer(rf"^(?!\s*for\b).*({'|'.join(map(re.escape, MUTATIONS))})", mask, re.M)]
    ):
        yield code[: found[-1].start(1)] + MUTATIONS[found[-1][1]] + code[found[-1].end(1) :]


def compare(language, exercises, count, ask):
    assert len(exercises) >= count
    trials = [
        (name, number, answer, tests)
        for name, tests, reference, stub in (exercises[n * len(exercises) // count] for n in range(count))
        for number, answer in enumerate([reference, stub, *mutate(reference, language)])
    ]
    real, differences, solved = ask([trial[2:] for trial in trials]), [], 0
    verifier = get_verifier("auto", max_workers=1, cpu_s=30)
    try:
        for (name, number, answer, tests), passes in zip(trials, real, strict=True):
            task = parse_task({"prompt": name, "language": language, "tests": tests})
            ours = verifier.verify(f"```{language}\n{answer}\n```", task)
            solved += passes and not number
            if ours.success != passes or ours.reward is None:
                differences.append(f"{name}, answer {number}: {ours.status}, {ours.details}")
    finally:
        verifier.cleanup()
    print(f"{solved} of {count} references and {sum(real)} of {len(real)} answers pass; {len(differences)} differences")
    assert not differences, "\n".join(differences)
    assert min(solved, real.count(False)) >= 0.9 * count, "the real runner does not tell right from wrong"


@pytest.fixture(scope="module")
def modules(tmp_path_factory):
    return install_node_runners(tmp_path_factory.mktemp("runners"))


@needs("javascript")
@pytest.mark.parametrize("runner", ["jest", "vitest", "mocha"])
def test_the_real_runners_give_the_verdicts_that_our_quick_tests_expect(modules, runner):
    cases = {name: case for name, case in CASES.items() if case.runner == runner}
    real = ask_node_runner(runner, modules, [(one, case.tests) for case in cases.values() for one in case.answers])
    assert {name: real[2 * n : 2 * n + 2] for n, name in enumerate(cases)} == {name: [True, False] for name in cases}


@needs("javascript")
@needs_tracks
@pytest.mark.parametrize(("runner", "module", "half"), [("jest", "@jest/globals", 0), ("vitest", "vitest", 1)])
def test_exercises_in_javascript_get_the_real_runners_verdicts(modules, runner, module, half):
    exercises = [
        (name, tests.replace("@jest/globals", module), *rest) for name, tests, *rest in list_exercises("javascript")
    ]
    compare("javascript", exercises[half::2], 40, lambda pairs: ask_node_runner(runner, modules, pairs))


@needs("java")
@needs_tracks
def test_exercises_in_java_get_junits_verdicts():
    if not find_library("org.assertj.core.api"):
        pytest.skip("needs AssertJ: toolbox/install-tools.sh --languages")
    compare("java", list(list_exercises("java")), 20, ask_junit)
