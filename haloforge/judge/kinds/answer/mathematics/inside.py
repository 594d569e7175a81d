"""Compares formulas with math-verify, inside the sandbox.

math-verify's own time limits are off: they need signals, and do not interrupt a tower of powers.
"""

from __future__ import annotations

import json
import logging
import re
from typing import Any

import sympy
from math_verify import LatexExtractionConfig, grader, parse, verify

from haloforge.judge.kinds.answer.mathematics.chains import has_false_step
from haloforge.judge.kinds.answer.mathematics.notation import convert_to_latex, list_readings
from haloforge.judge.kinds.answer.mathematics.plus_minus import expand_signs, expand_signs_in_sentence, has_signs

RELATIVE_TOLERANCE = 5e-5
"""math-verify compares decimals to six places, which is too lax for small numbers. They must also be this close."""
_ROUNDING_NOISE = 1e-13

# A word that marks a text as prose: three or more letters, a common short word, or a non-Latin, non-Greek letter.
_WORD = re.compile(r"(?<![\\a-zA-Z{])(?!and\b)(?:[a-zA-Z]{3,}|\b(?:is|it|so|of|to)\b)|[^\W\d_a-zA-Zα-ωΑ-Ω]", re.I)
_COMMAND = re.compile(r"\\[a-zA-Z]+(?:\{[^{}]*\})?|\binf(?:inity)?\b")
_ALTERNATIVE = re.compile(r"\b(?:or|maybe|perhaps|possibly|alternatively|otherwise|oder|ou|или)\b|或", re.I)
# Starts the explanation that follows an answer: "5, because …".
_REASON = re.compile(r"\b(?:because|since|not|rather than|instead of)\b|, (?:as|which|where|when|if)\b|n't\b")
_SENTENCE_END = re.compile(r"(?<=[.!?。])\s+(?=[A-Z])")
_NUMBER = re.compile(r"(?<![\w.,/^{])\d+(?:,\d{3})*(?:\.\d+)?(?![\d/^}]|[.,]\d)")
# Several numbers or a bound, in place of one result: "3 and 4", "1 to 5", "at least 7".
_ENUMERATION = re.compile(r"\d\$?(?:,? and|,|;| to) \$?-?\d|\b(?:least|most|than)\W+\d")
# A run of single letters, LaTeX commands, digits and operators within a sentence.
_FORMULA = re.compile(r"(?:(?<![a-zA-Z])[a-z](?![a-zA-Z])|\\[a-z]+|[\d.+*/^(){} -])+")
# A trailing variable that could be mistaken for a unit, such as the t of 3t.
_LAST_VARIABLE = re.compile(r"(?:(?<=[\d}])|(?<=[-+<>=] ))(?:ab|bc|[cdghlmost])$")
_NO_FORMULA = re.compile(r"(?<![\w^_])0[xob][\da-fA-F]|(?<![\w^_.])[\d.]+(?:\s|~|\\[,; ]|\\q?quad)+\d+(?![\d/])")
"""math-verify would read `0x2c` as a product with zero, and `6 2 8` as a sum."""
_NUMBER_WORDS = "zero one two three four five six seven eight nine ten eleven twelve".split()  # noqa: SIM905


def parse_formula(text: str, has_decimal_comma: bool = False) -> list[Any]:
    """Return the readings of a text that is nothing but mathematics; empty if math-verify cannot read it."""
    text = re.sub(r"(?<!\\)(?:\$|\\[()\[\]])", "", text).strip()
    text = text if text.endswith("\\right.") else re.sub(r"(?<!\\)[.,;。]$", "", text)
    text = re.sub(r"(?<=\d) \([a-zA-Z]{3,}[a-zA-Z ]*\)$", "", text)  # ASDiv's units: 10 (trees)
    config = [LatexExtractionConfig(boxed_match_priority=0)]
    readings = []
    for latex in list_readings(text, has_decimal_comma):
        if not _NO_FORMULA.search(latex):
            boxed = f"$\\boxed{{{expand_signs(latex)}}}$"
            readings += parse(
                boxed, config, fallback_mode="no_fallback", extraction_mode="first_match", parsing_timeout=None
            )
    return readings


def parse_answer(text: str, is_marked: bool, question: str) -> list[Any]:
    """Return the readings of a formula, or of the one expression that a sentence gives as its result."""
    if not _is_prose(text):
        formula = re.sub(r"(?<![\w)])\*\*(.+?)\*\*", r"\1", text)
        return [] if has_false_step(formula, parse_formula) else parse_formula(formula, has_decimal_comma=True)
    if text.strip(". ").lower() in _NUMBER_WORDS:
        return [sympy.Integer(_NUMBER_WORDS.index(text.strip(". ").lower()))]

    # Pick the sentence with the result, and drop its explanation. "It is not 5" gives no result.
    sentences = [part for part in _SENTENCE_END.split(text) if re.search(r"[\d$\\π]", part)]
    sentence = text
    if sentences:
        sentence = sentences[0] if is_marked else sentences[-1]
    claim, *reason = _REASON.split(sentence, maxsplit=1)
    if re.search(r"[\d$\\π]", claim):
        sentence = claim
    elif reason and re.search(r"(?:\bnot|n't)\W+(?:be\W+)?\d", sentence):
        return []

    bold = [span for span in re.findall(r"\*\*(.+?)\*\*", sentence) if re.search(r"[\d\\]", span)]
    if len(bold) == 1:
        return parse_answer(bold[0], is_marked=True, question=question)
    return _parse_sentence(sentence.replace("**", ""), is_marked, question)


def _parse_sentence(sentence: str, is_marked: bool, question: str) -> list[Any]:
    if has_false_step(sentence, parse_formula):
        return []
    if not _is_prose(sentence):
        return parse_formula(sentence, has_decimal_comma=True)

    # Remove GSM8K's calculator notes (<<2*3=6>>), and dollar signs that mean money.
    sentence = re.sub(r"<<[^<>]*>>|\\?\$(?=[\d.,]+(?![^$]*[^\s$]\$(?!\d)))", "", sentence)
    # Words in parentheses after a number are a remark, which must not be read as a factor.
    sentence = re.sub(r"(?<=\d) \((?=[^()]*[a-z]{3})", " being (", sentence)
    # Separate a number from the Chinese or Japanese text, or the sign, before it.
    sentence = re.sub(r"(?<=[\u3040-\u9fff：≈(])(?=[-\d])", " ", sentence)

    # After an equals sign outside of LaTeX, only the right side counts.
    if "=" in re.sub(r"\$.*?\$|\\\(.*?\\\)", "", sentence):
        sentence = sentence.rpartition("=")[2]
        is_marked = True
    sentence = re.sub(r"\A\s*(?:approximately|about|roughly|exactly|therefore|thus|indeed|≈)\W? ", "", sentence.strip())
    if not re.search(r"\$|\\[(\[]", sentence):
        sentence = _FORMULA.sub(_mark_formula, convert_to_latex(sentence))

    # A marked answer that begins with a value is that value. Otherwise, search the sentence for a new number.
    if is_marked and re.match(r"\$|\\[(\[]|-?\.?\d", sentence):
        leading_value = re.split(r"(?<!\\)\b(?!and\b|to\b|percent\b)[a-zA-Z]{2,}", sentence)[0]
        is_list = "$" not in leading_value and _ENUMERATION.search(leading_value)
        return parse_formula(leading_value) if is_list else _extract(f"final answer is {sentence}")
    without_givens = _hide_given_numbers(sentence, question)
    if _ENUMERATION.search(without_givens) and "$" not in without_givens:
        return []
    return _extract(without_givens.replace("nswer", ""))


def _extract(sentence: str) -> list[Any]:
    """Return the expression that math-verify takes from a sentence: the one that it announces, else its last one."""
    return parse(f" {expand_signs_in_sentence(sentence)} ", fallback_mode="no_fallback", parsing_timeout=None)


def _mark_formula(match: re.Match[str]) -> str:
    """Wrap a formula in dollar signs: within a sentence, math-verify reads commands and variables only there."""
    formula = match[0].strip(". ")
    is_formula = re.search(r"\\[a-z]|\^\{|[a-z] ?[-+*/^] ?\d|\d[a-z]? ?[+*/^] ?[a-z]", formula)
    return f" ${formula}$ " if is_formula else match[0]


def _hide_given_numbers(sentence: str, question: str) -> str:
    """Return the sentence without the numbers that it repeats from the question, unless it has no others."""
    question_numbers = {number.replace(",", "") for number in _NUMBER.findall(question)}
    if re.search(r"\$|\\[(\[]", sentence):
        return sentence

    def hide(number: re.Match[str]) -> str:
        is_given = number[0].replace(",", "") in question_numbers
        return "some" if is_given else number[0]

    masked = _NUMBER.sub(hide, sentence)
    return masked if re.search(r"\d", masked) else sentence


def _is_prose(text: str) -> bool:
    return bool(_WORD.search(_COMMAND.sub("", convert_to_latex(text))))


def is_right(answer: str, expected: str, is_marked: bool = True, question: str = "", is_ordered: bool = False) -> bool:
    """Whether the answer equals the expected one. If it offers alternatives ("1/2 or 0.5"), each must.

    Args:
        is_ordered: the expected answer is a list whose order matters. math-verify treats every list as a set.
    """
    if _LAST_VARIABLE.search(expected) and not re.fullmatch(r"[\d.]+[ghlms]", expected):
        # math-verify would drop the t of 3t as a unit
        answer, expected = (_LAST_VARIABLE.sub(r"{\g<0>}", side) for side in (answer, expected))
    gold = parse_formula(expected)
    expects_list = gold and isinstance(gold[0], sympy.FiniteSet)
    if is_ordered and expects_list and not _ALTERNATIVE.search(answer) and not has_signs(answer):
        return any(_equals_in_order(gold[0], parsed) for parsed in parse_answer(answer, is_marked, question))

    offers = [offer.strip(" ,;(") for offer in _ALTERNATIVE.split(answer) if re.search(r"\d", offer)]
    if len(offers) > 1 and _is_prose(answer):
        parsed_offers = [parse_answer(offer, is_marked=True, question=question) for offer in offers]
        if all(_equals(gold, readings) for readings in parsed_offers):
            return True
        # "2 or 3" may also be the set of an equation's solutions.
        if not all(parsed_offers):
            return False
        return _equals(gold, [sympy.FiniteSet(*(readings[0] for readings in parsed_offers))])

    readings = parse_answer(answer, is_marked, question)
    return _equals(gold, [reading for reading in readings if not _repeats(reading, gold)])


def _equals(expected: list[Any], readings: list[Any]) -> bool:
    """Compare parsed answers. A list such as "1/2 or 0.5" matches if each of its members does."""
    # Without their names, only the order tells the values apart.
    if expected and _names_several_unknowns(expected[0]):
        readings = [reading for reading in readings if _has_names(reading) or _equals_in_order(expected[0], reading)]
    if verify(expected, readings, timeout_seconds=None):
        return True

    lists = [reading.args for reading in readings if isinstance(reading, sympy.FiniteSet)]
    return any(_equals_each(expected, members) for members in lists)


def _equals_each(expected: list[Any], members: tuple[Any, ...]) -> bool:
    return all(verify(expected, member, timeout_seconds=None) for member in members)


def _names_several_unknowns(value: Any) -> bool:
    """Whether a list is like `x=1, y=2`. In `x_1=1, x_2=2`, the values are roots for one unknown."""
    members = _list_members(value)
    if not all(isinstance(member, sympy.Eq) for member in members):
        return False
    return len({str(member.lhs).partition("_")[0] for member in members}) > 1


def _has_names(value: Any) -> bool:
    return all(member.has(sympy.Eq) for member in _list_members(value))


def _equals_in_order(expected: Any, answer: Any) -> bool:
    expected_members = _list_members(expected)
    answer_members = _list_members(answer)
    if len(expected_members) != len(answer_members):
        return False
    return all(verify(*pair, timeout_seconds=None) for pair in zip(expected_members, answer_members, strict=True))


def _repeats(answer: Any, expected: list[Any]) -> bool:
    """Whether the answer lists more members than expected. As a set it could still match: `1, 2, 2` for `1, 2`."""
    lists = [value for value in (answer, *expected[:1]) if isinstance(value, sympy.FiniteSet)]
    return len(lists) == 2 and len(_list_members(answer)) > len(_list_members(expected[0])) > 1


def _list_members(value: Any) -> list[Any]:
    """Return a list's members in the order in which they were written, which math-verify's sets record."""
    if isinstance(value, sympy.Interval):  # math-verify reads the pair (1, 2) as an open interval
        return [value.start, value.end] if value.is_open else [value]
    if isinstance(value, sympy.FiniteSet | sympy.Tuple):
        return list(getattr(value, "_unsorted_args", value.args))
    return [value]


_equal_at_six_places = grader.sympy_numeric_eq


def _equal_relatively(first: Any, second: Any, *precision: int) -> bool:
    """Replaces math-verify's comparison of two numbers, which treats everything below a millionth as zero."""
    is_equal = _equal_at_six_places(first, second, *precision)
    if not all(isinstance(side, sympy.Expr) and not side.is_Matrix for side in (first, second)):
        return is_equal

    percentages = [grader.get_pct_val(side, None) for side in (first, second)]
    if percentages.count(None) == 1:  # the answer to "what percentage?" may lack its sign
        first_percent, second_percent = percentages
        plain_first = first if first_percent is None else first_percent
        plain_second = second if second_percent is None else second_percent
        if _equal_relatively(plain_first, plain_second, *precision):
            return True

    has_decimals = first.has(sympy.Float) or second.has(sympy.Float)
    if not is_equal and not has_decimals:
        return False
    symbols = sorted(first.free_symbols | second.free_symbols, key=str)
    if symbols and not is_equal:
        return False

    # Evaluate both sides at an arbitrary point, and compare them with a relative tolerance.
    point = {symbol: sympy.Rational(7 + 4 * index, 11) for index, symbol in enumerate(symbols)}
    try:
        left, right = (side.doit().subs(point).evalf(30, strict=True) for side in (first, second))
        if not left.is_finite:
            return is_equal
        tolerance = RELATIVE_TOLERANCE if is_equal and has_decimals else _ROUNDING_NOISE
        return bool(abs(left - right) <= tolerance * max(abs(left), abs(right)))
    except (ArithmeticError, TypeError, ValueError):  # undefined at that point, or indistinguishable from zero
        return is_equal


_are_equivalent = grader.sympy_compare_relational
_solve_alike = grader.sympy_solve_and_compare


def _equal_relations(first: Any, second: Any, *precision: int) -> bool:
    """Stands in for math-verify's comparison of relations, to which `1 + 1 = 2` is `3 = 3`.

    An equation without variables is compared side by side. That includes `I = 8`, because `I` is read as a constant.
    """
    if not (isinstance(first, sympy.Eq) and isinstance(second, sympy.Eq)) or first.free_symbols:
        return _are_equivalent(first, second, *precision)

    def has_sides(left: Any, right: Any) -> bool:
        return grader.sympy_expr_eq(first.lhs, left, *precision) and grader.sympy_expr_eq(first.rhs, right, *precision)

    return bool(has_sides(second.lhs, second.rhs) or has_sides(second.rhs, second.lhs))


def _have_same_solutions(first: Any, second: Any, *precision: int) -> bool:
    """Stands in for math-verify's last resort, to which all equations that it finds no solution for are equal."""
    if not _solve_alike(first, second, *precision):
        return False
    return not isinstance(first, sympy.Eq) or bool(sympy.solve(first, first.free_symbols))


def compare(argument: bytes) -> None:
    """Prints whether one of the `answers` equals one of the `expected`."""
    request = json.loads(argument)
    results = (
        is_right(answer, expected, request["is_marked"], request["question"], is_ordered)
        for answer in request["answers"]
        for expected, is_ordered in request["expected"]
    )
    print(any(results))


logging.disable()
grader.sympy_numeric_eq = _equal_relatively
grader.sympy_compare_relational = _equal_relations
grader.sympy_solve_and_compare = _have_same_solutions
# Warm up, so that every forked sandbox inherits the imports and compiled patterns of the first use.
is_right("so it is 1/2.", expected="1,000")
is_right(r"(3, \pi]", expected=r"\frac{x+1}{\sqrt{2}}")
is_right(r"2x \cdot 0.5", expected="x^2")
