"""Finds false steps in a chain of equations, such as `x = 2 = 1`, of which math-verify reads only the last value.

Only steps between two sides of plain arithmetic are checked. With a variable, a unit or a word, different numbers may
well be equal: `120 min = 2 h`. This runs in the sandbox, because it evaluates the answer.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from itertools import pairwise
from typing import Any

from haloforge.judge.kinds.answer.mathematics.notation import convert_to_latex

_APPROXIMATION_TOLERANCE = 0.02
"""The relative error allowed in a calculation with rounded values, such as 0.33 for a third or 3.14 for π."""
_ROUNDING_NOISE = 1e-13

_LAYOUT = re.compile(r"\\?\$|\\[()\[\],;! ]|\\(?:left|right|q?quad)\b|&")
# What separates the chains in `x = 1, y = 2` and in `x = 1 and y = 2`.
_NEXT_CHAIN = re.compile(r"(?:[,;]|\b(?:and|or)\b|\\text\{ ?(?:and|or) ?\})(?=\s*\\?[^\W\d][\w{}]*\s*=)")
_EQUALS = re.compile(r"(?<![<>!])=+")
# Numbers side by side may be a product or a mixed number, and math-verify may guess wrong: `4(1/2)`, `2 1/2`.
_NO_OPERATOR = re.compile(r"[\d)}]\s*(?:\(|\\[dt]?frac)|(?:\d\s|[)}])\s*\d")
_ARITHMETIC = re.compile(r"(?:[\d\s+\-*/^(){}]|\.\d|,\d{3}|\\(?:[dt]?frac|sqrt|times|cdot|div|pi)(?![a-z]))+")
_NUMBER = re.compile(r"-?(?=\.?\d)[\d,]*(?:\.(?P<decimals>\d+))?")

Parser = Callable[[str], list[Any]]
"""Returns the possible readings of a formula."""


def has_false_step(text: str, parse: Parser) -> bool:
    """Whether the text equates two numbers that differ by more than rounding."""
    if "=" not in text:
        return False

    text = re.sub(r"\A[-*+] ", "", text)  # a bullet is no sign
    latex = _LAYOUT.sub("", convert_to_latex(text))
    for chain in _NEXT_CHAIN.split(latex):
        sides = [side.strip().rstrip(".,") for side in _EQUALS.split(chain)]
        if any(_is_false_step(left, right, parse) for left, right in pairwise(sides)):
            return True
    return False


def _is_false_step(left: str, right: str, parse: Parser) -> bool:
    if not (_ARITHMETIC.fullmatch(left) and _ARITHMETIC.fullmatch(right)):
        return False
    if not _differ(left, right, parse):
        return False

    # A running calculation carries on from its last result: `2 + 3 = 5 * 2 = 10`.
    carried = _NUMBER.match(right)
    if carried and not _NUMBER.fullmatch(left):
        # A numerator is no rounded result, or `1/2 = 1/3` would hold.
        is_numerator = not carried["decimals"] and right[carried.end() :].lstrip().startswith("/")
        return _differ(left, carried[0], parse, may_round=not is_numerator)
    return True


def _differ(left: str, right: str, parse: Parser, may_round: bool = True) -> bool:
    """Whether both sides have a value, and these differ. With `may_round`, rounding up or down is no difference."""
    left_value = _evaluate(left, parse)
    right_value = _evaluate(right, parse)
    if left_value is None or right_value is None:
        return False

    difference = abs(left_value - right_value)
    is_approximate = _calculates_with_rounded_values(left) or _calculates_with_rounded_values(right)
    tolerance = _APPROXIMATION_TOLERANCE if is_approximate else _ROUNDING_NOISE
    if difference <= tolerance * abs(right_value):
        return False
    if not may_round:
        return True

    # A result may be rounded to a whole number, but a whole number on the left is exact.
    rounding_step = _measure_last_place(right)
    if "." in left:
        rounding_step = max(rounding_step, _measure_last_place(left))
    return bool(difference >= 0.999 * rounding_step)  # as floats, 0.3 and 0.2 are a little less than 0.1 apart


def _evaluate(side: str, parse: Parser) -> Any:
    """Return the value of one side, or None if it is ambiguous or no real number."""
    import sympy  # late, because importing it changes the process's warning filters

    if _NO_OPERATOR.search(side):
        return None
    readings = parse(side)
    if not readings or not isinstance(readings[0], sympy.Expr):
        return None
    try:
        value = readings[0].evalf(30)
    except (ArithmeticError, TypeError, ValueError):
        return None
    return value if value.is_number and value.is_real else None


def _calculates_with_rounded_values(side: str) -> bool:
    return not _NUMBER.fullmatch(side) and bool(re.search(r"\.|\\pi|\\sqrt", side))


def _measure_last_place(side: str) -> float:
    """Return 0.01 for `0.33` and 1 for `7`, or 0 if the side is no plain number."""
    number = _NUMBER.fullmatch(side)
    return 10.0 ** -len(number["decimals"] or "") if number else 0.0
