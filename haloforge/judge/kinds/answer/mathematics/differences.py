"""Finds differences that make a short answer wrong, although math-verify would call it equal to the expected one."""

from __future__ import annotations

import math
import re
from decimal import ROUND_DOWN, ROUND_HALF_EVEN, ROUND_HALF_UP, Context, Decimal

from haloforge.judge.answers.final_answer import remove_markup
from haloforge.judge.kinds.answer.mathematics.kinds import NUMBER
from haloforge.judge.kinds.answer.mathematics.words import remove_styles

_RELIABLE_DIGITS = 14
"""Later digits of a decimal may be the rounding noise of a float."""
_DECIMAL = re.compile(r"-?\d{1,30}\.\d{1,60}(?:[eE][-+]?\d{1,3})?", re.A)
_HEXADECIMAL = re.compile(r"[\da-f]+", re.I)
_NUMERAL_WITH_BASE = re.compile(r"(?<![\w.\\])(?P<digits>[\da-z]+(?:\.[\da-z]+)?) ?_\{? ?(?P<base>\d+) ?\}?", re.I)
"""`1011_2` or `1A3_{16}`."""
_QUANTITY = re.compile(rf"{NUMBER} ([a-z]{{2,}})", re.I)
_FRACTION = re.compile(r"-?(?:(\d{1,30}) ?/ ?(\d{1,30})|\\[dt]?frac\{-?(\d{1,30})\}\{(\d{1,30})\})")
_MENTIONS_BASE = re.compile(r"\b(?:base|hex|hexadecimal)\b", re.I)
_ASKS_TO_REDUCE = re.compile(r"\b(?:lowest terms|simplest form|simplify|(?:reduced|simplified|common) fraction)", re.I)


def differs_plainly(given: str, expected: str, question: str) -> bool:
    """Whether an answer is wrong whatever its value is."""
    given = remove_markup(remove_styles(given))
    expected = remove_markup(remove_styles(expected))
    return (
        _has_other_digits(given, expected)
        or _is_other_hexadecimal(given, expected)
        or _is_other_numeral(given, expected, question)
        or _has_other_unit(given, expected)
        or _is_reordered(given, expected)
        or (_can_be_reduced(given) and bool(_ASKS_TO_REDUCE.search(question)))
    )


def _has_other_digits(given: str, expected: str) -> bool:
    """Whether two decimals differ: the shorter one is neither the longer one rounded, nor truncated."""
    if not (_DECIMAL.fullmatch(given) and _DECIMAL.fullmatch(expected)):
        return False
    shorter, longer = sorted(map(Decimal, (given, expected)), key=lambda number: len(number.as_tuple().digits))
    digits = len(shorter.as_tuple().digits)
    if digits > _RELIABLE_DIGITS:
        return not math.isclose(shorter, longer, rel_tol=10**-_RELIABLE_DIGITS)
    roundings = (ROUND_HALF_UP, ROUND_HALF_EVEN, ROUND_DOWN)
    return all(Context(digits, rounding).plus(longer) != shorter for rounding in roundings)


def _is_other_hexadecimal(given: str, expected: str) -> bool:
    """Whether two hexadecimal strings differ. As products `2ab` and `2ba` are equal, but they are likelier numbers."""
    if re.fullmatch(NUMBER, expected) or not (_HEXADECIMAL.fullmatch(expected) and _HEXADECIMAL.fullmatch(given)):
        return False
    return given.lower() != expected.lower()


def _is_other_numeral(given: str, expected: str, question: str) -> bool:
    """Whether a numeral has other digits or another base. math-verify drops the base, and multiplies letters."""
    expected_numeral = _NUMERAL_WITH_BASE.fullmatch(expected)
    if not expected_numeral or not (expected.partition("_")[0].isdigit() or _MENTIONS_BASE.search(question)):
        return False  # `2x_1` is a product

    expected_digits = expected_numeral["digits"].lower()
    numerals = [(digits.lower(), base) for digits, base in _NUMERAL_WITH_BASE.findall(given)]
    if numerals:
        return (expected_digits, expected_numeral["base"]) not in numerals
    return given.isalnum() and given.lower() != expected_digits


def _has_other_unit(given: str, expected: str) -> bool:
    """Whether both numbers have a unit, and neither unit abbreviates the other. math-verify ignores units."""
    given_quantity = _QUANTITY.fullmatch(given)
    expected_quantity = _QUANTITY.fullmatch(expected)
    if not given_quantity or not expected_quantity:
        return False
    short, long = sorted([given_quantity[1].lower(), expected_quantity[1].lower()], key=len)
    return not re.match(".*?".join(short.removesuffix("s")), long)


def _is_reordered(given: str, expected: str) -> bool:
    """Whether the answer has the expected words in another order, such as `2 up left` for `2 left up`.

    math-verify reads these as a number with units, which it drops or multiplies in any order.
    """
    given_words = given.split()
    expected_words = expected.split()
    if given_words == expected_words or not all(map(str.isalnum, expected_words)):
        return False
    has_word = any(word[1:].isalpha() for word in expected_words)
    return has_word and sorted(given_words) == sorted(expected_words)


def _can_be_reduced(given: str) -> bool:
    fraction = _FRACTION.fullmatch(given)
    if not fraction:
        return False
    numerator, denominator = (int(part) for part in fraction.groups() if part)
    return math.gcd(numerator, denominator) > 1
