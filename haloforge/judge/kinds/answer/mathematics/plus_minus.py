r"""Writes out the values that a formula with `\pm` stands for. math-verify reads the sign only outside of brackets."""

from __future__ import annotations

import re
from itertools import product

from haloforge.judge.kinds.answer.mathematics.notation import split_members

_SIGN = re.compile(r"\\(pm|mp)(?![a-zA-Z])")
_SET = re.compile(r"(?:\\left)?\\\{(.*?)(?:\\right)?\\\}", re.S)
_CONJUNCTION = re.compile(r"\\text\{\s*(?:or|and)\s*\}|\b(?:or|and)\b")
_FORMULA = re.compile(r"(\$|\\[(\[])([^$]+?)(\$|\\[)\]])")
_MAX_SIGNS = 4
"""The most signs in one value. Each doubles the number of values."""


def expand_signs(latex: str) -> str:
    r"""Return `\frac{1 + x}{2}, \frac{1 - x}{2}` for `\frac{1 \pm x}{2}`, and likewise for each member of a list."""
    if not _SIGN.search(latex):
        return latex
    if whole_set := _SET.fullmatch(latex):
        return rf"\{{{expand_signs(whole_set[1])}\}}"
    members = split_members(_CONJUNCTION.sub(",", latex))
    return ", ".join(value for member in members for value in _list_values(member))


def expand_signs_in_sentence(sentence: str) -> str:
    """Apply `expand_signs` to each formula of a sentence."""
    return _FORMULA.sub(lambda formula: formula[1] + expand_signs(formula[2]) + formula[3], sentence)


def has_signs(text: str) -> bool:
    return "±" in text or bool(_SIGN.search(text))


def _list_values(formula: str) -> list[str]:
    r"""List a formula's values. Its signs vary independently, unless a `\mp` shows that they belong together."""
    signs = _SIGN.findall(formula)
    if len(signs) > _MAX_SIGNS:
        return [formula]
    if "mp" in signs:
        return [_fill_in(formula, [pm if sign == "pm" else mp for sign in signs]) for pm, mp in ("+-", "-+")]
    return [_fill_in(formula, list(choice)) for choice in product("+-", repeat=len(signs))]


def _fill_in(formula: str, signs: list[str]) -> str:
    return _SIGN.sub(lambda _: signs.pop(0), formula)
