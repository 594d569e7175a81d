"""Rewrites mathematics in plain text and Unicode as the LaTeX that math-verify reads.

The sandbox imports this module, so it imports nothing of haloforge.
"""

from __future__ import annotations

import re
import unicodedata

_UNICODE_TO_LATEX = str.maketrans({
    "π": r"\pi ", "∞": r"\infty ", "×": r"\times ", "·": r"\cdot ", "⋅": r"\cdot ", "÷": "/", "−": "-", "–": "-",
    "≤": r"\le ", "≥": r"\ge ", "≠": r"\ne ", "±": r"\pm ", "∓": r"\mp ", "∪": r"\cup ", "°": r"^\circ ", "，": ", ",
    "（": "(", "）": ")", "\u2009": " ", "\u202f": " ", "\u00a0": " ", "€": "", "£": "", "¥": "", "₹": "",
    **dict(zip("０１２３４５６７８９．－／％", "0123456789.-/%", strict=True)),
})  # fmt: skip
_SUPERSCRIPTS = str.maketrans("⁰¹²³⁴⁵⁶⁷⁸⁹⁻⁺ⁿ", "0123456789-+n")
# Names that need a backslash in LaTeX and lack it: `pi`, `sin`.
_BARE_COMMAND_NAME = re.compile(r"(?<![\\a-zA-Z])(pi|theta|alpha|beta|(?:arc)?(?:sin|cos|tan)|ln|log|exp)(?![a-zA-Z])")
# A root sign, with either a simple operand (`√3`, `sqrt x`) or a bracket after it (`sqrt(x+1)`).
_ROOT = re.compile(r"(√|∛|(?<![\\a-zA-Z])sqrt) ?(?:(\d+(?:\.\d+)?|\\pi|[a-z]\b)|(?=[({]))")
# Scientific notation: `3.2e7`.
_SCIENTIFIC = re.compile(r"(?<![\w.])(\d+\.?\d*|\.\d+)[eE]([-+]?\d+)(?![\d.]*[a-zA-Z^]|\.\d)")
# `2e-1` is either 0.2, or 2·e − 1 with Euler's number.
_MAY_BE_EULERS = re.compile(r"(?<![\w.])(?!1e)\d+e[-+][1-9](?!\d)")
# A comma that cannot be a thousands separator: `2,5`, `3{,}1415`, `0,125`.
_DECIMAL_COMMA = re.compile(r"-?\d+(?:,|\{,\})(?:\d{1,2}|\d{4,})|-?0(?:,|\{,\})\d+")


def list_readings(text: str, has_decimal_comma: bool = False) -> list[str]:
    """Return the possible meanings of `text`, as LaTeX. `2e-1` has two, and so has `2,5` with `has_decimal_comma`."""
    readings = [convert_to_latex(text)]
    if _MAY_BE_EULERS.search(text):
        readings.append(convert_to_latex(_MAY_BE_EULERS.sub(lambda match: match[0].replace("e", " e "), text)))

    # In LaTeX, `2{,}5` is the way to write a decimal comma, so that is its only reading.
    if _DECIMAL_COMMA.fullmatch(text) and (has_decimal_comma or "{" in text):
        readings.insert(0, re.sub(r"\{?,\}?", ".", text))
    return readings[:1] if "{,}" in text else readings


def convert_to_latex(text: str) -> str:
    """Return `text` with LaTeX's commands for `pi`, `√3`, `x²`, `½`, `2**3`, `3.2e7` and their like."""
    # Unicode: x² → x^{2}, ½ → \frac{1}{2}, π → \pi.
    text = re.sub("[⁰¹²³⁴-⁹⁻⁺ⁿ]+", lambda match: f"^{{{match[0].translate(_SUPERSCRIPTS)}}}", text)
    text = re.sub("[¼-¾⅐-⅞]", _write_fraction, text).translate(_UNICODE_TO_LATEX)

    # Python: np.pi → pi, 1./3 → 1/3, 2**3 → 2^{3}, x^12 → x^{12}.
    text = re.sub(r"\b(?:np|math)\.(?=[a-z])|(?<=\d)\.(?=/)", "", text)
    text = re.sub(r"(?<=[\w)])\*\*(-?\d+|(?=[a-z(]))", _write_power, text)
    text = re.sub(r"\^(-\d+|\d{2,}(?![\d.]))", r"^{\1}", text)

    # Numbers: 3 x 10^8 → 3 \times 10^8, 12 000 → 12000, 3.2e7 → {3.2 \times 10^{7}}.
    text = re.sub(r"(?<=\d) ?x ?(?=10\^)", r" \\times ", text)
    text = re.sub(r"(?<=\d)(?:\\[,; ]| )(?=\d{3}(?![\d/]))", "", text)
    text = _SCIENTIFIC.sub(_write_scientific, text)

    # Commands: sin → \sin, <= → \le, sqrt(x+1) → \sqrt{x+1}.
    text = _BARE_COMMAND_NAME.sub(r"\\\1 ", text.replace("<=", r"\le ").replace(">=", r"\ge "))
    while match := _ROOT.search(text):
        end = match.end() if match[2] else _find_end_of_group(text, match.end())
        command = r"\sqrt[3]" if match[1] == "∛" else r"\sqrt"
        radicand = match[2] or text[match.end() + 1 : end - 1]
        text = text[: match.start()] + command + "{" + radicand + "}" + text[end:]
    return text.strip()


def _write_power(match: re.Match[str]) -> str:
    exponent = match[1]
    return "^{" + exponent + "}" if exponent else "^"


def _write_scientific(match: re.Match[str]) -> str:
    mantissa = match[1].rstrip(".")
    exponent = int(match[2])
    return rf"{{{mantissa} \times 10^{{{exponent}}}}}"


def _write_fraction(match: re.Match[str]) -> str:
    numerator, denominator = unicodedata.normalize("NFKC", match[0]).split("⁄")
    return rf"\frac{{{numerator}}}{{{denominator}}}"


def _find_end_of_group(text: str, start: int) -> int:
    """Return the index after the bracket that closes the one at `start`, or len(text) + 1 if none does."""
    depth = 0
    for index in range(start, len(text)):
        depth += (text[index] in "({") - (text[index] in ")}")
        if not depth:
            return index + 1
    return len(text) + 1


def split_members(text: str) -> list[str]:
    """Split a text at the commas and semicolons outside of brackets."""
    members = [""]
    depth = 0
    for character in re.sub(r"\\[,;]", " ", text):
        depth += (character in "([{") - (character in ")]}")
        if character in ",;，" and not depth:
            members.append("")
        else:
            members[-1] += character
    return [member for member in members if member.strip()]
