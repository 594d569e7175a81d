"""Decides whether an expected answer is mathematics or text, from the task alone.

math-verify finds a value in nearly anything: it reads `6 2 8 1` as a sum, `0x2c` as zero and `06:09` as a ratio, so
two different texts could compare equal. It therefore only gets answers that are clearly mathematics.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.final_answer import remove_markup
from haloforge.judge.kinds.answer.mathematics import words
from haloforge.judge.kinds.answer.mathematics.notation import split_members

NUMBER = r"[-+−]?(?:\d+(?:\.\d*)?|\.\d+)(?:[eE][-+]?\d+)?"

_LATEX = re.compile(r"\\(?!text|q?quad)[a-zA-Z{}%$]|\^|\w_[\w{]|\d\\[,;! ]+\d|\{,\}")
_SUBSCRIPT = re.compile(r"_\{[^{}]*\}")
_PLAIN_FORMULA = re.compile(r"[\w\s.,;:!'%|+\-*/=<>()\[\]{}√∛∞×·⋅÷−–≤≥≠±∪∩°€£¥₹，（）．－／％]+")
_COMMAND = re.compile(r"\\(?:begin|end|operatorname)\{[^{}]*\}(?:\{[lcr|]+\})?|\\[a-zA-Z]+")
_KNOWN_NAME = re.compile(
    r"(?<![a-zA-Z])(?:(?:np|math)\.)?"
    r"(?:(?:arc|a)?(?:sin|cos|tan|cot|sec|csc)h?|sqrt|log|ln|exp|abs|pi|theta|alpha|beta|inf(?:inity)?|and|or)"
    r"(?![a-zA-Z])"
)
_UNIT = re.compile(
    r"(?<=[\d}%²³])"
    r"(?:[\s~]*[^\W\d_]{2,}(?:[ ~/-]+[^\W\d_]+){0,2}(?: ?\^ ?\{?-?\d\}?)?| \( ?[^\W\d_]{2}[^\d()]*\))\Z"
)
"""A unit after a value: up to three words, or any in parentheses. `5 km per hour`, `15 (bars of dark chocolate)`."""
_WORD = re.compile(r"(?<![\w^{}])(?:[A-Za-z][a-z]{2,}|i[fnst]|of|to|[^\W\d_a-zA-Zα-ωΑ-Ω²³¼-¾]{2,})(?![\w^{(])")
_VALUE_OR_OPERATOR = re.compile(r"[\d+\-*/=<>!|√∞π¼-¾≤≥≠]")
# A single letter or a list of them: `x`, `(a, b)`.
_VARIABLES = re.compile(r"[(\[{]?[^\W\d_](?:, ?[^\W\d_])*[)\]}]?")
_GROUPED_DIGITS = re.compile(r"-?[1-9]\d{0,2}(?: \d{3})* 0\d\d(?: \d{3})*")
"""Digits grouped by spaces: `12 000`. Only a group with a leading 0 distinguishes this from a sequence of numbers."""
_PADDED_DIGITS = re.compile(r"0(?:\d|\d{3,})")
"""Digits whose leading zeros count: `00000101`. Three digits are a number, because AIME pads its answers so."""
_MIXED_NUMBER = re.compile(r"-?\d+ \d+/\d+")
_WHOLE_NUMBERS_AND_OPERATORS = re.compile(r"[\d\s()+\-*/×·÷]+")
_FRACTION = re.compile(r"[-( ]*\d+[) ]*/[-( ]*\d+[) ]*")

_NON_FORMULA_PATTERNS = (
    r"\d\s+-?\d|[a-zA-Z]\s+\d",  # a sequence: 6 2 8 1, R 2
    r"\b0[xob][\da-fA-F]|[a-zA-Z]\d",  # a code or a name: 0x2c, 1a2b, D3, e2-e4
    r"\d:[0-5]\d|:.*:|\.\d+\.\d",  # a time or a version: 06:09, 1.2.3
    r"->|\A[A-Z](?:-[A-Z]){2}",  # a path: A->B, A-B-C
    r"(?<![\w)])'|_",  # quotation marks, and the blanks of a grid
    r"\A\[\s*\[",  # a list of lists
)
_NON_FORMULA = re.compile("|".join(_NON_FORMULA_PATTERNS))
"""Texts that consist of a formula's characters, but are not formulas."""

_ASKS_FOR_LETTER_DIGITS = re.compile(r"\bhex(?:adecimal)?\b|\bbase[- ]?(?:1[1-9]|[23]\d)\b", re.I)
_ASKS_FOR_ORDER = re.compile(
    r"(?<!any )\b(?:order|sort(?:ed)?|(?:re)?arrange|rank|respectively|(?:a|de)scending|traversal|path|visit\w*)\b"
    r"|\b(?:smallest|least|lowest|largest|greatest|highest) (?:to|first)\b|\b(?:starting|beginning) with the\b"
    r"|, (?:in|de)creasing\b|\b(?:first|next|last) \w+ (?:terms|numbers|elements)\b|依次|顺序",
    re.I,
)
_ASKS_FOR_SET = re.compile(
    r"\b(?:roots|solutions|zeroe?s of|eigenvalues|any order|possible values|values? of \W*[a-z]\b"
    r"|(?:find|determine|enter|list|give|name|select|compute|are) all\b|solve\b(?s:.{0,200})=)|所有|方程",
    re.I,
)


def is_mathematics(expected: str, question: str = "") -> bool:
    """Whether an expected answer is compared by its value. Otherwise it is compared as text."""
    bare = remove_markup(expected)
    if "\n" in bare or words.is_in_words(bare) or _PADDED_DIGITS.fullmatch(bare):
        return False
    if re.fullmatch(r"-?(?:0[a-zA-Z]|1[a-fA-F])\w*", bare) and not re.fullmatch(NUMBER, bare):
        return False  # nobody writes 0 or 1 as a factor
    if bare.isalnum() and not bare.isdigit() and _ASKS_FOR_LETTER_DIGITS.search(question):
        return False

    # After removing units, LaTeX commands and function names, any remaining word means that this is prose.
    without_unit = _UNIT.sub("", words.remove_styles(bare))
    symbols = _COMMAND.sub("+", _SUBSCRIPT.sub("", without_unit))
    if _WORD.search(_KNOWN_NAME.sub("+", symbols)):
        return False
    return bool(_LATEX.search(bare)) or _is_plain_formula(re.sub(r"\A([-+]) ", r"\1", without_unit))


def _is_plain_formula(text: str) -> bool:
    """Whether a text without LaTeX and without words is a number or a formula."""
    if any(re.fullmatch(pattern, text) for pattern in (NUMBER, _GROUPED_DIGITS, _MIXED_NUMBER, _FRACTION, _VARIABLES)):
        return True

    # If `2 × 2 × 5` or `4*8 - 8` is expected, the task asks for the expression, so its value must not pass.
    if _WHOLE_NUMBERS_AND_OPERATORS.fullmatch(text) and "**" not in text:
        return False

    if re.fullmatch(r"\[[-−\d.,\s]*\]", text):  # a list of numbers
        return _is_interval(text)

    symbols = re.sub(r"(?<=[\d.])[eE](?=[-+]?\d+\b)", "", _KNOWN_NAME.sub("+", text))
    has_value = _VALUE_OR_OPERATOR.search(symbols)
    return bool(has_value and _PLAIN_FORMULA.fullmatch(symbols) and not _NON_FORMULA.search(symbols))


def _is_interval(text: str) -> bool:
    ends = re.fullmatch(rf"\[\s*({NUMBER})\s*,\s*({NUMBER})\s*\]", text.replace("−", "-"))
    return bool(ends and float(ends[1]) < float(ends[2]))


def is_sequence(expected: str, question: str) -> bool:
    """Whether the expected answer is a list such as `3, 1, 2` whose order counts.

    The order counts unless the question asks for a set, such as an equation's roots, or the members are named (`x=1`).
    """
    members = split_members(remove_markup(expected))
    if len(members) < 2 or all("=" in member for member in members):
        return False
    return bool(_ASKS_FOR_ORDER.search(question)) or not _ASKS_FOR_SET.search(question)
