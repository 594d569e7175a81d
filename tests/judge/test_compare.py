"""Output comparison: the rules one by one, and the judge's own cases."""

from __future__ import annotations

import json
import os
import time
import tracemalloc
from contextlib import closing
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case
from haloforge.judge.compare import explain_unusable, fit_rule, matches_expected, parse_rule
from haloforge.judge.judge import Judge


@pytest.mark.parametrize(
    ("compare", "expected", "actual", "same"),
    [
        ("tokens", "1 2\n3\n", b"  1\t2 3", True),
        (None, "1 2\n3\n", b"1 2 3\n", False),
        (None, "1 2\n3\n", b"1\n2 3\n", False),
        (None, "1 2\n", b"1\n2\n", False),
        (None, "1 2\n3\n", b"\n  1\t2 \r\n 3\n\n", True),
        (None, "1\n\n2\n", b"1\n2\n", False),
        (None, "1\n \n2\n", b" 1\n\n2", True),
        (None, "  *\n ***\n*****\n", b"  *  \r\n *** \r\n*****", True),
        (None, "\n  *\n ***\n*****\n", b"  *\n ***\n*****\n", True),
        (None, "  *\n ***\n*****\n", b"*\n***\n*****\n", False),
        (None, "  *\n ***\n*****\n", b"*\n ***\n*****\n", False),
        (None, "  *\n ***\n*****\n", b"  *\n ***\n *****\n", False),
        (None, "*\n ***\n*****", b"  *\n ***\n*****\n", True),
        (None, "a\n  b\n", b" a\n  b\n", False),
        ("lines", "1\n2\n", b"1 2\n", False),
        (None, "Yes\n", b"yes\n", False),
        (None, "12\n", b"1 2\n", False),
        (None, "1\n", b"1 1\n", False),
        (None, "1 1\n", b"1\n", False),
        (None, "", b" \n", True),
        (None, "1.0\n", b"1.00\n", False),
        ("tokens", "é ü", "é\nü".encode(), True),
        ("exact", "1\n", b"1\n", True),
        ("exact", "1\n", b"1", False),
        ("exact_lines", "1 2\n3\n", b"1 2  \r\n3\n\n\n", True),
        ("exact_lines", "1 2\n3\n", b"1  2\n3\n", False),
        ("exact_lines", "1\n\n2\n", b"1\n2\n", False),
        ("stripped", "1  2\n", b"\n 1  2\t", True),
        ("stripped", "1  2\n", b"1 2", False),
        ("contains", " two\n", b"one two three", True),
        ("contains", "two", b"one Two", False),
        ("contains", "t\nw", b"t w", False),
        ("exact_lines", "1\n", b"1\n\n \n\t\n", True),
        ("exact_lines", "1\n", b"1\n\n2", False),
        ("exact_lines", "", b"\n \n", True),
        ("exact_lines", "", b"0", False),
        ("float", "0.333333333", b"0.3333334", True),
        ("float", "nan", b"nan", True),
        ("float", "nan", b"NaN", False),
        ("float", "inf", b"infinity", False),
        ("float", "inf", b"1e999", False),
        ("float", "1e308", b"1e309", False),
        ("float", "-1", b"1", False),
        ("float", "16", b"0x10", False),
        ("float", "16", b"0x1p4", False),
        ("float", "1000", b"1_000", False),
        ("float", "1.5", b"1.5e0", True),
        ("float", "1.5", b"+1.50", True),
        ("float", "1.5", b".15e1", True),
        ("float", "1.5", b"1.5.0", False),
        ("float", "1.5", b"1.5e", False),
        ("float", "1.5", "١.٥".encode(), False),
        ("float", "1", b"9" * 400, False),
        ("float", "1 1", b"1", False),
        ("float", "0.333333333", b"0.3334", False),
        ("float", "3 apples", b"3.0 apples", True),
        ("float", "apples", b"Apples", False),
        ("float", "1.0", b"nan", False),
        ("float", "1.0", b"inf", False),
        ("float_tolerance 0.1", "1000", b"1090", True),
        ("float_absolute_tolerance 0.1", "1000", b"1090", False),
        ("float_absolute_tolerance 0.1", "1000", b"1000.09", True),
        ("float_absolute_tolerance 0.1", "1e400", b"0", False),
    ],
)
def test_our_words_compare_as_they_say(compare, expected, actual, same):
    assert matches_expected(expected, actual, parse_rule(compare)) is same


@pytest.mark.parametrize(
    ("cases", "right", "wrong"),
    [
        ([("a   b\n", "a b\n")], b"a b \r\n", b"a   b\n"),
        ([("a   b\n", "A B\n")], b"A B", b"A   B"),
        ([("a,b", "a\tb")], b"a\tb\n", b"a b\n"),
        ([("a\tb", "a b")], b"a b\n", b"a\tb\n"),
        ([("ab 1", "ab   1")], b"ab   1\n", b"ab  1\n"),
        ([("abc,1", "abc 1"), ("a,1", "a   1")], b"abc 1", b"abc  1"),
        ([("  a\n b\n", "a\nb\n")], b"a\r\nb", b"  a\n b\n"),
        ([("a  \nb \n", "a\nb\n")], b"a\nb\n", b"a  \nb \n"),
        ([("\na\n\n", "a\n")], b"a\n", b"a\n\n"),
        ([("ab", "ab  ")], b"ab  \n", b"ab\n"),
    ],
)
def test_white_space_counts_where_the_cases_are_about_it(cases, right, wrong):
    rule = fit_rule(parse_rule(), [Case(*case) for case in cases])
    assert [matches_expected(cases[0][1], output, rule) for output in (right, wrong)] == [True, False]


@pytest.mark.parametrize(
    ("compare", "cases"),
    [
        (None, [("2 1", "1 2")]),
        (None, [("1 2\r\n", "1 2")]),
        (None, [("1 2\n", "1 2 \n"), ("4 3\n", "3 4 \n")]),
        (None, [("[\n  2,  \n  1]", "1 2")]),
        ("tokens", [("1   2", "1\t2")]),
        ("float", [("1   2", "1  2")]),
    ],
)
def test_white_space_stays_free_where_they_are_not(compare, cases):
    rule = fit_rule(parse_rule(compare), [Case(*case) for case in cases])
    assert matches_expected(cases[0][1], b" 1  2 \n\n", rule)


def test_a_verdict_shows_the_white_space_that_differs_and_a_public_set_keeps_its_rule():
    row = {
        "language": "python",
        "tests": [{"input": "a,b", "output": "a\tb"}],
        "completion": "```python\nprint('a b')\n```",
    }
    with closing(Judge("auto", {}, False)) as judge:
        own, public = judge.judge_rows([row, row | {"graded_as": "APPS"}])
    assert (own.status, public.status) == ("wrong_answer", "passed")
    assert r"printed 'a b\n', expected 'a\tb'" in own.details


LONG = 4_000_000


@pytest.mark.parametrize(
    ("compare", "flags", "expected", "actual"),
    [
        ("float", None, "1.5", b"1" * LONG + b"x"),
        ("float", None, "1.5", b"0." + b"1" * LONG + b"."),
        ("float", None, "1.5", b"1e" + b"1" * LONG + b"."),
        (None, None, "1.5", b"1 " * LONG),
        (None, None, "1.5", b"1\n" * LONG),
        (None, None, "1.5", b"\n" * LONG + b"1"),
        ("tokens", None, "1.5", b"1 " * LONG),
        (None, "space_change_sensitive", "1.5", b"1 " * LONG),
        ("exact_lines", None, "1.5", b"\n" * LONG + b"1"),
        ("contains", None, "a" * 1000 + "b", b"a" * LONG),
    ],
)
def test_a_long_output_costs_its_length_at_most(compare, flags, expected, actual):
    """The square of these lengths would take days."""
    by = parse_rule(compare, flags)
    tracemalloc.start()
    start = time.process_time()
    try:
        assert not matches_expected(expected, actual, by)
        assert time.process_time() - start < 5
        assert tracemalloc.get_traced_memory()[1] < 3 * len(actual)
    finally:
        tracemalloc.stop()


def test_an_expected_output_that_every_output_meets_or_none_can_is_named():
    assert "empty" in explain_unusable(" \n", parse_rule("contains"))
    assert "not a valid regular expression" in explain_unusable("(", parse_rule("regex"))
    assert (
        explain_unusable("", parse_rule())
        == explain_unusable("(", parse_rule("contains"))
        == explain_unusable("(a+)+$", parse_rule("regex"))
        == ""
    )


def test_validator_flags_win_over_compare_and_ignore_case_even_when_empty():
    assert not matches_expected("Yes", b"yes", parse_rule("exact"))
    assert matches_expected("Yes", b"yes", parse_rule("exact", ""))
    assert not matches_expected("Yes", b"yes", parse_rule("tokens", "case_sensitive"))
    assert matches_expected("a  b", b"a b", parse_rule(None, ""))
    assert not matches_expected("a  b", b"a b", parse_rule(None, "space_change_sensitive"))


def test_a_relative_tolerance_is_relative_to_the_expected_number():
    assert matches_expected("100", b"109", parse_rule(None, "float_relative_tolerance 0.09"))
    assert not matches_expected("109", b"99", parse_rule(None, "float_relative_tolerance 0.09"))
    assert matches_expected("-100", b"-105", parse_rule(None, "float_relative_tolerance 0.1"))


@pytest.mark.parametrize("bad", ["exactly", "float_tolerance", "float_tolerance x", "float_tolerance -1", ""])
def test_an_unknown_word_is_refused(bad):
    if bad:
        with pytest.raises(BadInput):
            parse_rule(bad)
    with pytest.raises(BadInput, match=r"choose one of|the flags are|tolerance"):
        parse_rule(None, bad or "nonsense")


def test_the_kattis_validators_own_cases():
    folder = os.environ.get("HALOFORGE_TEST_DATA")
    if not folder:
        pytest.skip("HALOFORGE_TEST_DATA is not set")
    rows = [json.loads(line) for line in Path(folder, "comparator_cases.jsonl").read_text().splitlines()]
    wrong = [
        row["id"]
        for row in rows
        if matches_expected(
            row["expected"], row["actual"].encode("utf-8", "surrogateescape"), parse_rule(None, row["flags"])
        )
        != (row["verdict"] == "pass")
    ]
    assert len(rows) == 24
    assert wrong == []
