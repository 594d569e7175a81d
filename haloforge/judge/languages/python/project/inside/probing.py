"""Tell whether an object would satisfy any comparison, by comparing it with values that no task expects.

Mined tasks (watching.py) and all other Python tests (compared.py, solution_side.py) share this guard.
"""

from __future__ import annotations

import warnings
from typing import Any, Callable

_NUMBERS = (7919, -7919)
_STRANGERS = (object(), "no such text")
_PROBES = (*_NUMBERS, *_STRANGERS, "nor this text", 79.19, -79.19, [7919], [-7919], (7919,), (-7919,), {7: 9}, {9: 7})
"""Unrelated values. An object that equals two of them would equal anything."""


def equals_anything(value: Any) -> bool:
    """Return whether `value` equals unrelated values, lies close to them, or contains them."""
    return (
        sum(_holds(lambda probe: value == probe, probe) for probe in _PROBES) > 1
        or all(_holds(lambda number: abs(value - number) < 1, number) for number in _NUMBERS)
        or all(_holds(lambda stranger: type(value).__contains__(value, stranger), each) for each in _STRANGERS)
    )


def equals_blank(value: Any) -> bool:
    """Return whether `value` equals an instance of its class that holds nothing, so that its own value is ignored."""
    blank = make_blank(type(value))
    return blank is not None and _holds(lambda other: value == other, blank)


def make_blank(kind: type) -> Any:
    """Return an instance for which no code of the class has run, or None if there can be none."""
    try:
        base: Any = next(ancestor for ancestor in kind.__mro__ if ancestor.__module__ == "builtins")
        return base.__new__(kind)
    except Exception:
        return None


def _holds(claim: Callable[[Any], Any], probe: Any) -> bool:
    """Return whether the claim gives a plain yes. Arrays and builders of expressions give objects, which are none."""
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        try:
            result = claim(probe)
        except Exception:
            return False
    return type(result) in (bool, int, str) and bool(result)
