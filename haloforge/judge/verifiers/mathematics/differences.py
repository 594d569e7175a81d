"""Differences between two short answers that count, although math-verify finds their values equal."""

from __future__ import annotations

import math
import re
from decimal import ROUND_DOWN, ROUND_HALF_EVEN, ROUND_HALF_UP, Context, Decimal

from haloforge.judge.answers.final_answer import remove_markup
from haloforge.judge.verifiers.mathematics.kinds import NUMBER
from haloforge.judge.verifiers.mathematics.words import remove_styles

_RELIABLE_DIGITS = 14
"""Later digits of a decimal may be the rounding noise of a float."""
_DECIMAL = re.compile(r"-?\d{1,30}\.\d{1,60}(?:[eE][-+]?\d{1,3})?", re.A)
_HEXADECIMAL = re.compile(r"[\da-f]+", re.I)
_QUANTITY = re.compile(rf"{NUMBER} ([a-z]{{2,}})", re.I)
_FRACTION = re.compile(r"-?(?:(\d{1,30}) ?/ ?(\d{1,30})|\\[dt]?frac\{-?(\d{1,30})\}\{(\d{1,30})\})")
_ASKS_TO_REDUCE = re.compile(r"\b(?:lowest terms|simplest form|simplify|(?:reduced|simplified|common) fraction)", re.I)


def differs_plainly(given: str, expected: str, question: str) -> bool:
    """Whether an answer is wrong whatever its value is."""
    given = remove_markup(remove_styles(given))
    expected = remove_markup(remove_styles(expected))
    return (
        _has_other_digits(given, expected)
        or _is_other_hexadecimal(given, expected)
        or _has_other_unit(given, expected)
        or _is_reordered(given, expected)
        or (_can_be_reduced(given) and bool(_ASKS_TO_REDUCE.search(question)))
    )


def _has_other_digits(given: str, expected: str) -> bool:
    """Whether of two decimals the shorter one is neither the longer one rounded, nor the longer one cut off."""
    if not (_DECIMAL.fullmatch(given) and _DECIMAL.fullmatch(expected)):
        return False
    shorter, longer = sorted(map(Decimal, (given, expected)), key=lambda number: len(number.as_tuple().digits))
    digits = len(shorter.as_tuple().digits)
    if digits > _RELIABLE_DIGITS:
        return not math.isclose(shorter, longer, rel_tol=10**-_RELIABLE_DIGITS)
    roundings = (ROUND_HALF_UP, ROUND_HALF_EVEN, ROUND_DOWN)
    return all(Context(digits, rounding).plus(longer) != shorter for rounding in roundings)


def _is_other_hexadecimal(given: str, expected: str) -> bool:
    """`2ab` may be a product, but `2ba` and `a2b` are then more likely other numbers than the same product."""
    if re.fullmatch(NUMBER, expected) or not (_HEXADECIMAL.fullmatch(expected) and _HEXADECIMAL.fullmatch(given)):
        return False
    return given.lower() != expected.lower()


def _has_other_unit(given: str, expected: str) -> bool:
    """Whether both have a word behind their number, and neither abbreviates the other. math-verify drops units."""
    units = [found[1].lower() for text in (given, expected) if (found := _QUANTITY.fullmatch(text))]
    if len(units) < 2:
        return False
    short, long = sorted(units, key=len)
    return not re.match(".*?".join(short.removesuffix("s")), long)


def _is_reordered(given: str, expected: str) -> bool:
    """`2 left up` looks like a number with units, which math-verify drops or multiplies in any order."""
    given_words = given.split()
    expected_words = expected.split()
    is_sequence = all(word.isalnum() for word in expected_words) and any(word[1:].isalpha() for word in expected_words)
    return is_sequence and given_words != expected_words and sorted(given_words) == sorted(expected_words)


def _can_be_reduced(given: str) -> bool:
    fraction = _FRACTION.fullmatch(given)
    return bool(fraction and math.gcd(*(int(part) for part in fraction.groups() if part)) > 1)
