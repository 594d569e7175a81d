"""Finds the calculations in an answer, such as `4+7=11`, and checks each. No code is executed.

In a chain `a = b = c`, each `=` is one step, if one of its sides is a calculation. Anything that cannot be read with
certainty (`2x+3=7`, `f(2)+1=3`, `2^3+1=9`) is skipped.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from fractions import Fraction
from itertools import pairwise

_MAX_ANSWER_CHARACTERS = 20_000
"""How many characters of an answer are read."""
_MAX_SIDE_CHARACTERS = 300
"""The most characters on one side of an equation."""
_MAX_RELATIVE_ERROR = Fraction(5, 100)
"""How far a rounded result may be from the true one."""

_NORMALISATIONS = (
    (re.compile(r"\\(?:times|cdot)\b|[∙·⋅]|(?<=[\d)%])[ \t]*[xX][ \t]*(?=[\d(])"), "×"),
    (re.compile(r"\\div\b"), "÷"),
    (re.compile(r"\\approx\b"), "≈"),
    (re.compile(r"[−–]"), "-"),
    (re.compile(r"(?<=[\w)])\*\*(?=[\w(])"), "^"),
    (re.compile(r"\\[()\[\]]|\*\*|^[ \t]*[-*•][ \t]+", re.M), "\n"),
    (re.compile(r"\\(?=[%$])"), ""),
    (re.compile(r"[$€£¥&]"), ""),
)
"""(pattern, replacement): converts LaTeX, Unicode signs, currencies and Markdown to the plain form parsed below."""
_NUMBER = r"(?<![\w.])(?>(?:\d{1,3}(?:,\d{3})+(?!\d)|\d+)(?:\.\d+)?)(?!\w)"
_GAP = r"[ \t]{0,9}+"
# A number with its brackets and percent sign. A side joins operands by operators, and a chain sides by = or ≈.
_OPERAND = rf"(?>(?:\({_GAP}){{0,9}})-?{_NUMBER}(?>(?:{_GAP}(?:\)|%(?!{_GAP}[\d(])))*)"
_SIDE = rf"{_OPERAND}(?>(?:{_GAP}[-+*/×÷%]{_GAP}{_OPERAND})*)"
_CHAIN = re.compile(rf"{_SIDE}(?:\s{{0,9}}+[=≈]{_GAP}{_SIDE})*", re.A)
_EQUALS = re.compile(r"\s*+[=≈]\s*+")
_CONTINUES_BEFORE = re.compile(r"[\w)^√]\Z|[-+*/×÷%^√][ \t]*\Z")
_CONTINUES_AFTER = re.compile(r"[(^]|[ \t]*[+*/×÷%^][ \t]*[\w(\\]|[ \t]*-[ \t]*(?:\w\b|\()|-\w")
"""Text next to a chain which shows that its outer side belongs to a larger formula, such as the `2^` in `2^3+1=9`."""
_TOKEN = re.compile(r"[\d,]+(?:\.\d+)?|\S", re.A)


@dataclass(frozen=True, slots=True)
class Operand:
    """A number that a step calculates with."""

    text: str
    scales: bool
    """Whether the number multiplies or divides what precedes it."""

    @property
    def value(self) -> Fraction:
        return Fraction(self.text.replace(",", ""))


@dataclass(frozen=True, slots=True)
class Step:
    """Two sides of an `=`, at least one of which calculates something."""

    text: str
    holds: bool
    operands: tuple[Operand, ...]
    results: tuple[Fraction, ...]
    """The values of both sides, with 50% as 50."""


def find_steps(text: str) -> list[Step]:
    text = text[:_MAX_ANSWER_CHARACTERS]
    for pattern, replacement in _NORMALISATIONS:
        text = pattern.sub(replacement, text)

    steps = []
    for chain in _CHAIN.finditer(text):
        sides = _EQUALS.split(chain[0])
        if len(sides) < 2:
            continue
        sides[0] = _strip_unmatched_opening(sides[0])
        sides[-1] = _strip_unmatched_closing(sides[-1])

        # An outer side that continues beyond the match is only part of a formula, so its value is meaningless.
        parsed_sides = [_Side.read(side) for side in sides]
        if _CONTINUES_BEFORE.search(text, max(0, chain.start() - 20), chain.start()):
            parsed_sides[0] = None
        if _CONTINUES_AFTER.match(text, chain.end()):
            parsed_sides[-1] = None

        for left, right in pairwise(parsed_sides):
            if left is None or right is None:
                continue
            if left.operands or right.operands:
                steps.append(_check_step(left, right))
    return steps


def _check_step(left: _Side, right: _Side) -> Step:
    return Step(
        text=f"{left.text}={right.text}",
        holds=left.equals(right),
        operands=left.operands + right.operands,
        results=(left.value, right.value),
    )


def _strip_unmatched_opening(side: str) -> str:
    """Remove opening brackets that close after the chain, as in "(4+7=11)"."""
    for _ in range(side.count("(") - side.count(")")):
        side = side.removeprefix("(").lstrip()
    return side


def _strip_unmatched_closing(side: str) -> str:
    for _ in range(side.count(")") - side.count("(")):
        side = side.removesuffix(")").rstrip()
    return side


@dataclass
class _Side:
    """One side of an `=`."""

    text: str
    value: Fraction
    """The value, reading 50% as 50."""
    share: Fraction
    """The value, reading 50% as 0.5."""
    operands: tuple[Operand, ...]
    """The numbers in the calculation; empty if the side is a single number."""
    rounding: Fraction
    """How far the side may be from the true value, because its numbers were rounded."""

    @staticmethod
    def read(text: str) -> _Side | None:
        """Parse one side. Return None if it lacks a bracket, divides by 0, or is too long."""
        if len(text) > _MAX_SIDE_CHARACTERS:
            return None
        try:
            as_units = _Calculator(text, percent=Fraction(1))
            as_shares = _Calculator(text, percent=Fraction(1, 100))
            value = as_units.evaluate()
            share = as_shares.evaluate()
        except (ValueError, ZeroDivisionError):
            return None

        # Each number may be off by half a unit in the last place. A calculation with only integers must be exact.
        numbers = as_units.operands
        places = max(len(number.text.partition(".")[2]) for number in numbers)
        is_single_number = len(numbers) == 1
        rounding = Fraction(0)
        if places or is_single_number:
            rounding = Fraction(len(numbers), 2 * 10**places)

        operands = () if is_single_number else tuple(numbers)
        return _Side(text, value, share, operands, rounding)

    def equals(self, other: _Side) -> bool:
        """Whether both sides are equal up to rounding, reading 50% either as 50 or as 0.5."""
        percent = Fraction(1, 100) if "%" in self.text + other.text else Fraction(1)
        rounding = max(self.rounding, other.rounding)
        return _is_close(self.value, other.value, rounding) or _is_close(self.share, other.share, percent * rounding)


def _is_close(first: Fraction, second: Fraction, rounding: Fraction) -> bool:
    relative_limit = _MAX_RELATIVE_ERROR * max(abs(first), abs(second))
    return abs(first - second) <= min(rounding, relative_limit)


class _Calculator:
    """A recursive-descent calculator for numbers, brackets and + - * / × ÷ %. Raises ValueError for malformed text."""

    def __init__(self, text: str, percent: Fraction) -> None:
        self.text = text
        self.percent = percent
        self.operands: list[Operand] = []
        self._tokens = _TOKEN.findall(text)[::-1]
        """The unread tokens, as a stack: the next one is last."""

    def evaluate(self) -> Fraction:
        value = self._sum()
        if self._tokens:
            raise ValueError(self.text)
        return value

    def _accept(self, *wanted: str) -> str:
        """Consume and return the next token if it is one of `wanted`; else return ""."""
        return self._tokens.pop() if self._tokens and self._tokens[-1] in wanted else ""

    def _sum(self) -> Fraction:
        value = self._product()
        while sign := self._accept("+", "-"):
            value += self._product() if sign == "+" else -self._product()
        return value

    def _product(self) -> Fraction:
        value = self._factor(scales=False)
        while sign := self._accept("*", "×", "/", "÷", "%"):
            factor = self._factor(scales=True)
            if sign in "*×":
                value *= factor
            elif sign == "%":
                value %= factor
            else:
                value /= factor
        return value

    def _factor(self, scales: bool) -> Fraction:
        if self._accept("-"):
            return -self._factor(scales)
        if self._accept("("):
            value = self._sum()
            if not self._accept(")"):
                raise ValueError(self.text)
        else:
            if not self._tokens:
                raise ValueError(self.text)
            number = Operand(self._tokens.pop(), scales)
            value = number.value
            self.operands.append(number)

        if self._is_at_percent_sign():
            self._tokens.pop()
            value *= self.percent
        return value

    def _is_at_percent_sign(self) -> bool:
        """Whether the next token is a % with no operand after it. With one, it is the modulo operator."""
        if self._tokens[-1:] != ["%"]:
            return False
        return len(self._tokens) == 1 or self._tokens[-2] in "+-*/×÷%)"
