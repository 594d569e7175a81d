"""Reads and writes integers with many digits exactly.

Python refuses to convert between int and str beyond 4,300 digits. That limit is process-wide and protects servers, so
haloforge leaves it alone. Long numbers are read in pieces below the limit, and written by `decimal`, which has none.
"""

from __future__ import annotations

import ast
import json
import math
import re
import secrets
import sys
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from types import CodeType
from typing import Any

MAX_NUMBER_DIGITS = 100_000
"""The most digits that a number in a task or an answer may have."""
_ALWAYS_CONVERTED = sys.int_info.str_digits_check_threshold
"""Digits that Python converts whatever its limit is."""
_SHORT_BITS = 3 * _ALWAYS_CONVERTED
"""A number of this many bits has fewer than _ALWAYS_CONVERTED digits."""
_LONG_IN_CODE = re.compile(r"(?<!\w)\d\w{500}", re.A)
"""Finds long numbers in code. The threshold is low because a number has fewer digits in hexadecimal."""
_MAX_PARSE_ATTEMPTS = 5
_PYTHON_TOKENS = re.compile(
    r"""\#[^\n]* | (?P<quotes>"{3}|'{3}) (?>(?:\w++|\\.|(?!(?P=quotes)).)*) (?P=quotes)"""
    r""" | "(?>(?:\\.|[^"\\\n]++)*)" | '(?>(?:\\.|[^'\\\n]++)*)'"""
    r" | (?<![\w.]) (?P<number>[1-9]\w{500,}+) (?!\.)",
    re.S | re.X | re.A,
)
"""Matches long numbers, and the comments and strings in which they are left alone."""


class LongNumber(int):
    """An int that str() and repr() can write with up to MAX_NUMBER_DIGITS digits."""

    def __repr__(self) -> str:
        if int(self.bit_length() * math.log10(2)) > MAX_NUMBER_DIGITS:  # an answer may have any length in hexadecimal
            raise ValueError(f"a number has more than {MAX_NUMBER_DIGITS:,} digits")
        return str(Decimal(self))

    __str__ = __repr__


def read_number(digits: str) -> int:
    """Like int(), but for up to MAX_NUMBER_DIGITS digits. Raises ValueError if there are more."""
    if len(digits) <= _ALWAYS_CONVERTED:
        return int(digits)
    sign, digits = (-1, digits[1:]) if digits[0] == "-" else (1, digits)
    if len(digits) > MAX_NUMBER_DIGITS:
        raise ValueError(f"a number has more than {MAX_NUMBER_DIGITS:,} digits")
    return LongNumber(sign * _read(digits))


def _read(digits: str) -> int:
    if len(digits) <= _ALWAYS_CONVERTED:
        return int(digits)
    half = len(digits) // 2
    return _read(digits[:-half]) * 10**half + _read(digits[-half:])


# ---- JSON ------------------------------------------------------------------------------------------------


def from_json(text: str | bytes) -> Any:
    """Like json.loads(), but accepts long numbers. Raises ValueError."""
    try:
        return json.loads(text)
    except json.JSONDecodeError:
        raise
    except ValueError:
        return json.loads(text, parse_int=read_number)


def to_json(value: Any, **options: Any) -> str:
    """Like json.dumps(), but accepts long numbers."""
    try:
        return json.dumps(value, **options)
    except ValueError:
        # Replace each long number with a unique string, and put its digits into the JSON text afterwards.
        mark = secrets.token_hex(16)
        digit_strings: list[str] = []

        def make_placeholder(number: int) -> str:
            digit_strings.append(repr(LongNumber(number)))
            return f"{mark}-{len(digit_strings) - 1}"

        text = json.dumps(_with_long(value, make_placeholder), **options)
        return re.sub(rf'"{mark}-(\d+)"', lambda match: digit_strings[int(match[1])], text)


def _with_long(value: Any, convert: Callable[[int], Any]) -> Any:
    """Copy nested lists, tuples and dicts, with `convert(number)` in place of each long number."""
    if isinstance(value, dict):
        return {key: _with_long(member, convert) for key, member in value.items()}
    if type(value) in (list, tuple):
        return type(value)(_with_long(element, convert) for element in value)
    return convert(value) if isinstance(value, int) and value.bit_length() > _SHORT_BITS else value


# ---- Python ----------------------------------------------------------------------------------------------


def in_hexadecimal(code: str) -> str:
    """Return Python code with its long numbers in hexadecimal, which has no limit; every character keeps its place."""

    def to_hexadecimal(match: re.Match[str]) -> str:
        digits = (match["number"] or "").replace("_", "")
        if not digits.isdigit() or len(digits) > MAX_NUMBER_DIGITS:
            return match[0]
        return f"0x{_read(digits):0{len(match[0]) - 2}x}"

    return _PYTHON_TOKENS.sub(to_hexadecimal, code) if _LONG_IN_CODE.search(code) else code


def parse_module(code: str) -> ast.Module:
    """Like ast.parse(), but accepts long numbers, which ast.unparse() can write. Compile it with `compile_python`."""
    tree = _parse(in_hexadecimal(code))
    if _LONG_IN_CODE.search(code):
        for node in ast.walk(tree):
            if isinstance(node, ast.Constant):
                node.value = _with_long(node.value, LongNumber)
    return tree


def _parse(code: str) -> ast.Module:
    """Call ast.parse() with retries: Python 3.11 may confuse the recursion depths of threads and fail at random."""
    for _ in range(_MAX_PARSE_ATTEMPTS - 1):
        with suppress(SystemError):
            return ast.parse(code)
    return ast.parse(code)


def compile_python(tree: ast.Module, path: str) -> CodeType:
    try:
        return compile(tree, path, "exec", dont_inherit=True)
    except TypeError:  # compile() rejects LongNumber constants
        for node in ast.walk(tree):
            if isinstance(node, ast.Constant) and isinstance(node.value, LongNumber):
                node.value = int(node.value)
        return compile(tree, path, "exec", dont_inherit=True)


def read_literal(text: str) -> Any:
    """Like ast.literal_eval(), but accepts long numbers."""
    return _with_long(ast.literal_eval(in_hexadecimal(text)), LongNumber)


def write_literal(value: Any) -> str:
    """Like repr(), but accepts long numbers, also inside lists and dicts."""
    return repr(_with_long(value, LongNumber))
