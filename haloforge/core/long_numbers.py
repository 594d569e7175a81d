"""Whole numbers of many digits, read and written exactly.

Python refuses to turn more than 4,300 digits into a number, or a number into that many digits. The limit is one for the
whole process and guards servers, so it is not ours to change: here long numbers are read in pieces below it, and
written by `decimal`, which has no limit.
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
_MOST_TRIES = 5
_PYTHON_TOKENS = re.compile(
    r"""\#[^\n]* | (?P<quotes>"{3}|'{3}) (?>(?:\w++|\\.|(?!(?P=quotes)).)*) (?P=quotes)"""
    r""" | "(?>(?:\\.|[^"\\\n]++)*)" | '(?>(?:\\.|[^'\\\n]++)*)'"""
    r" | (?<![\w.]) (?P<number>[1-9]\w{500,}+) (?!\.)",
    re.S | re.X | re.A,
)
"""Matches long numbers, and the comments and strings in which they are left alone."""


class LongNumber(int):
    """A whole number that str() and repr() write, up to MAX_NUMBER_DIGITS digits."""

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
        mark = secrets.token_hex(16)
        found: list[str] = []

        def marked(number: int) -> str:
            found.append(repr(LongNumber(number)))
            return f"{mark}-{len(found) - 1}"

        text = json.dumps(_with_long(value, marked), **options)
        return re.sub(rf'"{mark}-(\d+)"', lambda match: found[int(match[1])], text)


def _with_long(value: Any, changed: Callable[[int], Any]) -> Any:
    """Return a copy of lists and objects with `changed(number)` in place of each long number."""
    if isinstance(value, dict):
        return {key: _with_long(member, changed) for key, member in value.items()}
    if type(value) in (list, tuple):
        return type(value)(_with_long(element, changed) for element in value)
    return changed(value) if isinstance(value, int) and value.bit_length() > _SHORT_BITS else value


# ---- Python ----------------------------------------------------------------------------------------------


def in_hexadecimal(code: str) -> str:
    """Return Python code with its long numbers in hexadecimal, which has no limit; every character keeps its place."""

    def written(match: re.Match[str]) -> str:
        digits = (match["number"] or "").replace("_", "")
        if not digits.isdigit() or len(digits) > MAX_NUMBER_DIGITS:
            return match[0]
        return f"0x{_read(digits):0{len(match[0]) - 2}x}"

    return _PYTHON_TOKENS.sub(written, code) if _LONG_IN_CODE.search(code) else code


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
    for _ in range(_MOST_TRIES - 1):
        with suppress(SystemError):
            return ast.parse(code)
    return ast.parse(code)


def compile_python(tree: ast.Module, path: str) -> CodeType:
    try:
        return compile(tree, path, "exec", dont_inherit=True)
    except TypeError:  # it takes no LongNumber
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
