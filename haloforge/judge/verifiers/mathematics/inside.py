"""Runs in the sandbox: math-verify, without its own time limits, which need signals and miss a tower of powers."""

from __future__ import annotations

import json
import logging
import re
from typing import Any

import sympy
from math_verify import LatexExtractionConfig, grader, parse, verify

from haloforge.judge.verifiers.mathematics.notation import convert_to_latex, list_readings

RELATIVE_TOLERANCE = 5e-5
"""Decimals that math-verify finds equal at six places must also be this close, which decides for small numbers."""
_ROUNDING_NOISE = 1e-13

_WORD = re.compile(r"(?<![\\a-zA-Z{])(?!and\b)(?:[a-zA-Z]{3,}|\b(?:is|it|so|of|to)\b)|[^\W\d_a-zA-Zα-ωΑ-Ω]", re.I)
_COMMAND = re.compile(r"\\[a-zA-Z]+(?:\{[^{}]*\})?|\binf(?:inity)?\b")
_ALTERNATIVE = re.compile(r"\b(?:or|maybe|perhaps|possibly|alternatively|otherwise|oder|ou|или)\b|或", re.I)
_REASON = re.compile(r"\b(?:because|since|not|rather than|instead of)\b|, (?:as|which|where|when|if)\b|n't\b")
_SENTENCE_END = re.compile(r"(?<=[.!?。])\s+(?=[A-Z])")
_NUMBER = re.compile(r"(?<![\w.,/^{])\d+(?:,\d{3})*(?:\.\d+)?(?![\d/^}]|[.,]\d)")
_ENUMERATION = re.compile(r"\d\$?(?:,? and|,|;| to) \$?-?\d|\b(?:least|most|than)\W+\d")
_FORMULA = re.compile(r"(?:(?<![a-zA-Z])[a-z](?![a-zA-Z])|\\[a-z]+|[\d.+*/^(){} -])+")
_LAST_VARIABLE = re.compile(r"(?:(?<=[\d}])|(?<=[-+<>=] ))(?:ab|bc|[cdghlmost])$")
_NO_FORMULA = re.compile(r"(?<![\w^_])0[xob][\da-fA-F]|(?<![\w^_.])[\d.]+(?:\s|\\[,; ])+\d+(?![\d/])")
"""math-verify would read `0x2c` as a product with zero, and `6 2 8` as a sum."""
_NUMBER_WORDS = "zero one two three four five six seven eight nine ten eleven twelve".split()  # noqa: SIM905


def parse_formula(text: str, has_decimal_comma: bool = False) -> list[Any]:
    """Return the readings of a text that is nothing but mathematics; empty if math-verify cannot read it."""
    text = re.sub(r"(?<!\\)(?:\$|\\[()\[\]])", "", text).strip()
    text = text if text.endswith("\\right.") else re.sub(r"(?<!\\)[.,;。]$", "", text)
    text = re.sub(r"(?<=\d) \([a-zA-Z]{3,}[a-zA-Z ]*\)$", "", text)  # ASDiv's units: 10 (trees)
    config = [LatexExtractionConfig(boxed_match_priority=0)]
    return [
        found
        for latex in list_readings(text, has_decimal_comma)
        if not _NO_FORMULA.search(latex)
        for found in parse(f"$\\boxed{{{latex}}}$", config, "no_fallback", "first_match", None)
    ]


def parse_answer(text: str, is_marked: bool, question: str) -> list[Any]:
    """Return the readings of a formula, or of the one expression that a sentence gives as its result."""
    if not _is_prose(text):
        return parse_formula(re.sub(r"(?<![\w)])\*\*(.+?)\*\*", r"\1", text), has_decimal_comma=True)
    if text.strip(". ").lower() in _NUMBER_WORDS:
        return [sympy.Integer(_NUMBER_WORDS.index(text.strip(". ").lower()))]

    sentences = [part for part in _SENTENCE_END.split(text) if re.search(r"[\d$\\π]", part)] or [text]
    sentence = sentences[0 if is_marked else -1]
    opening, *reason = _REASON.split(sentence, maxsplit=1)
    if re.search(r"[\d$\\π]", opening):
        sentence = opening
    elif reason and re.search(r"(?:\bnot|n't)\W+(?:be\W+)?\d", sentence):
        return []

    bold = [span for span in re.findall(r"\*\*(.+?)\*\*", sentence) if re.search(r"[\d\\]", span)]
    if len(bold) == 1:
        return parse_answer(bold[0], is_marked=True, question=question)
    return _parse_sentence(sentence.replace("**", ""), is_marked, question)


def _parse_sentence(sentence: str, is_marked: bool, question: str) -> list[Any]:
    if not _is_prose(sentence):
        return parse_formula(sentence, has_decimal_comma=True)
    sentence = re.sub(r"<<[^<>]*>>|\\?\$(?=[\d.,]+(?![^$]*[^\s$]\$(?!\d)))", "", sentence)  # GSM8K's sums; money
    sentence = re.sub(r"(?<=\d) \((?=[^()]*[a-z]{3})", " being (", sentence)  # a remark, and no factor
    sentence = re.sub(r"(?<=[\u3040-\u9fff：≈(])(?=[-\d])", " ", sentence)
    if "=" in re.sub(r"\$.*?\$|\\\(.*?\\\)", "", sentence):
        sentence = sentence.rpartition("=")[2]
        is_marked = True
    sentence = re.sub(r"\A\s*(?:approximately|about|roughly|exactly|therefore|thus|indeed|≈)\W? ", "", sentence.strip())
    if not re.search(r"\$|\\[(\[]", sentence):
        sentence = _FORMULA.sub(_mark_formula, convert_to_latex(sentence))
    if is_marked and re.match(r"\$|\\[(\[]|-?\.?\d", sentence):
        first = re.split(r"(?<!\\)\b(?!and\b|to\b|percent\b)[a-zA-Z]{2,}", sentence)[0]
        is_list = "$" not in first and _ENUMERATION.search(first)
        return parse_formula(first) if is_list else _extract(f"final answer is {sentence}")
    listed = _ENUMERATION.search(fresh := _hide_given_numbers(sentence, question))
    return [] if listed and "$" not in fresh else _extract(fresh.replace("nswer", ""))


def _extract(sentence: str) -> list[Any]:
    """Return the expression that math-verify takes from a sentence: the one that it announces, else its last one."""
    return parse(f" {sentence} ", fallback_mode="no_fallback", parsing_timeout=None)


def _mark_formula(found: re.Match[str]) -> str:
    """Within a sentence, math-verify reads commands and variables only between dollars."""
    formula = found[0].strip(". ")
    is_formula = re.search(r"\\[a-z]|\^\{|[a-z] ?[-+*/^] ?\d|\d[a-z]? ?[+*/^] ?[a-z]", formula)
    return f" ${formula}$ " if is_formula else found[0]


def _hide_given_numbers(sentence: str, question: str) -> str:
    """Return the sentence without the numbers that it repeats from the question, unless it has no others."""
    given = {number.replace(",", "") for number in _NUMBER.findall(question)}
    if re.search(r"\$|\\[(\[]", sentence):
        return sentence
    fresh = _NUMBER.sub(lambda found: "some" if found[0].replace(",", "") in given else found[0], sentence)
    return fresh if re.search(r"\d", fresh) else sentence


def _is_prose(text: str) -> bool:
    return bool(_WORD.search(_COMMAND.sub("", convert_to_latex(text))))


def is_right(answer: str, expected: str, is_marked: bool = True, question: str = "", is_ordered: bool = False) -> bool:
    """Whether the answer equals the expected one. If it offers alternatives, each of them must.

    Args:
        is_ordered: the expected answer is a list whose order counts. math-verify takes every list for a set.
    """
    if _LAST_VARIABLE.search(expected) and not re.fullmatch(r"[\d.]+[ghlms]", expected):
        # math-verify would drop the t of 3t as a unit
        answer, expected = (_LAST_VARIABLE.sub(r"{\g<0>}", side) for side in (answer, expected))
    wanted = parse_formula(expected)
    if is_ordered and wanted and isinstance(wanted[0], sympy.FiniteSet) and not _ALTERNATIVE.search(answer):
        return any(_equals_in_order(wanted[0], found) for found in parse_answer(answer, is_marked, question))

    offers = [offer.strip(" ,;(") for offer in _ALTERNATIVE.split(answer) if re.search(r"\d", offer)]
    if len(offers) > 1 and _is_prose(answer):
        parsed_offers = [parse_answer(offer, is_marked=True, question=question) for offer in offers]
        if all(_equals(wanted, readings) for readings in parsed_offers):
            return True
        # "2 or 3" may also be the set of an equation's solutions.
        if not all(parsed_offers):
            return False
        return _equals(wanted, [sympy.FiniteSet(*(readings[0] for readings in parsed_offers))])

    readings = parse_answer(answer, is_marked, question)
    return _equals(wanted, [reading for reading in readings if not _repeats(reading, wanted)])


def _equals(wanted: list[Any], found: list[Any]) -> bool:
    """Compare parsed answers. A list such as "1/2 or 0.5" matches if each of its members does."""
    if wanted and _names_several_unknowns(wanted[0]):  # without their names, only the order tells the values apart
        found = [one for one in found if _has_names(one) or _equals_in_order(wanted[0], one)]
    return verify(wanted, found, timeout_seconds=None) or any(
        isinstance(reading, sympy.FiniteSet)
        and all(verify(wanted, member, timeout_seconds=None) for member in reading.args)
        for reading in found
    )


def _names_several_unknowns(value: Any) -> bool:
    """Whether a list is like `x=1, y=2`. In `x_1=1, x_2=2`, the values are roots for one unknown."""
    members = _list_members(value)
    if not all(isinstance(member, sympy.Eq) for member in members):
        return False
    return len({str(member.lhs).partition("_")[0] for member in members}) > 1


def _has_names(value: Any) -> bool:
    return all(member.has(sympy.Eq) for member in _list_members(value))


def _equals_in_order(wanted: Any, found: Any) -> bool:
    wanted_members = _list_members(wanted)
    found_members = _list_members(found)
    return len(wanted_members) == len(found_members) and all(
        verify(*pair, timeout_seconds=None) for pair in zip(wanted_members, found_members, strict=True)
    )


def _repeats(found: Any, wanted: list[Any]) -> bool:
    """Whether a list has more members than the expected list, which it may still equal as a set."""
    lists = [value for value in (found, *wanted[:1]) if isinstance(value, sympy.FiniteSet)]
    return len(lists) == 2 and len(_list_members(found)) > len(_list_members(wanted[0])) > 1


def _list_members(value: Any) -> list[Any]:
    """Return the members of a list as they were written. math-verify's sets remember that."""
    if isinstance(value, sympy.Interval):  # how it reads (1, 2)
        return [value.start, value.end] if value.is_open else [value]
    if isinstance(value, sympy.FiniteSet | sympy.Tuple):
        return list(getattr(value, "_unsorted_args", value.args))
    return [value]


_equal_at_six_places = grader.sympy_numeric_eq


def _equal_relatively(first: Any, second: Any, *precision: int) -> bool:
    """Stands in for math-verify's comparison of two numbers, to which all that is below a millionth is zero."""
    is_equal = _equal_at_six_places(first, second, *precision)
    if not all(isinstance(side, sympy.Expr) and not side.is_Matrix for side in (first, second)):
        return is_equal
    percentages = [grader.get_pct_val(side, None) for side in (first, second)]
    if percentages.count(None) == 1:  # the answer to "what percentage?" may lack its sign
        bare = [side if number is None else number for side, number in zip((first, second), percentages, strict=True)]
        if _equal_relatively(*bare, *precision):
            return True

    has_decimals = first.has(sympy.Float) or second.has(sympy.Float)
    if not is_equal and not has_decimals:
        return False
    symbols = sorted(first.free_symbols | second.free_symbols, key=str)
    if symbols and not is_equal:
        return False

    point = {symbol: sympy.Rational(7 + 4 * at, 11) for at, symbol in enumerate(symbols)}
    try:
        left, right = (side.doit().subs(point).evalf(30, strict=True) for side in (first, second))
        if not left.is_finite:
            return is_equal
        tolerance = RELATIVE_TOLERANCE if is_equal and has_decimals else _ROUNDING_NOISE
        return bool(abs(left - right) <= tolerance * max(abs(left), abs(right)))
    except (ArithmeticError, TypeError, ValueError):  # it has no value there, or one that cannot be told from zero
        return is_equal


_are_equivalent = grader.sympy_compare_relational
_solve_alike = grader.sympy_solve_and_compare


def _equal_relations(first: Any, second: Any, *precision: int) -> bool:
    """Stands in for math-verify's comparison of relations, to which `1 + 1 = 2` is `3 = 3`.

    An equation without variables is compared side by side. That includes `I = 8`, because `I` is read as a constant.
    """
    if not (isinstance(first, sympy.Eq) and isinstance(second, sympy.Eq)) or first.free_symbols:
        return _are_equivalent(first, second, *precision)
    return any(
        grader.sympy_expr_eq(first.lhs, left, *precision) and grader.sympy_expr_eq(first.rhs, right, *precision)
        for left, right in (second.args, second.args[::-1])
    )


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
# Warm up, so that every sandbox inherits what the first use compiles and imports.
for _one, _other in (("1,000", "so it is 1/2."), (r"\frac{x+1}{\sqrt{2}}", r"(3, \pi]"), ("x^2", r"2x \cdot 0.5")):
    is_right(_other, _one)
