"""What a success is called. A program that has met no test has compiled, and has not solved its task."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from haloforge.run.folders.statistics import Statistics


class Wording(NamedTuple):
    label: str
    """After a number or a noun: "12 tasks solved"."""
    predicate: str
    """Of tasks: "12 tasks are solved"."""
    verb: str
    """Of answers, before a share: "the answers solve 40%"."""


SOLVED = Wording("solved", "are solved", "solve")
COMPILE = Wording("compile", "get a program that compiles", "compile for")
PASS_OR_COMPILE = Wording(
    "pass or compile", "get a program that passes or, without tests, compiles", "pass or, without tests, compile for"
)


def choose_wording(criteria: Iterable[str | None]) -> Wording:
    """Return the words for figures with these criteria (`name_criterion`). None stands for one that is not known."""
    known = set(filter(None, criteria))
    if known == {"compiled"}:
        return COMPILE
    return PASS_OR_COMPILE if known & {"compiled", "mixed"} else SOLVED


def word_training(statistics: Statistics) -> Wording:
    return choose_wording(entry.get("criterion") for entry in statistics["cycles"] if "references" not in entry)


def word_tests(statistics: Statistics, set_name: str | None = None) -> Wording:
    """Return the words for one held-out set, or for all together."""
    measured_sets = [item for entry in statistics["cycles"] for item in entry.get("eval", {}).items()]
    return choose_wording(figures.get("criterion") for name, figures in measured_sets if set_name in (None, name))


def word_validation(statistics: Statistics) -> Wording:
    """Validation records no criterion, but its tasks are a named set, or else drawn from the training tasks."""
    named_set = statistics["run"]["split"]["validation_set"]
    has_trained = any("criterion" in entry for entry in statistics["cycles"])
    return word_training(statistics) if has_trained and not named_set else word_tests(statistics, named_set)
