"""A small edit that gcc accepts is paid, and the cheap ways of making a line compile are not."""

from __future__ import annotations

from contextlib import closing

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.importers.task_files import add_solution, parse_prompt
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import check_ready, get_verifier
from haloforge.judge.verifiers.cache_keys import serialise_deciding_fields
from tests.support.repairs import make_row

NO_SEMICOLON = make_row('printf("%d", total)', "expected ';' before 'total'")
NO_COMMA = make_row('printf("%d" total);', "expected ')' before 'total'")
UNDECLARED = make_row('printf("%d", totl);', "‘totl’ undeclared (first use in this function)")
MISSPELT = make_row("twise(count);", "implicit declaration of function 'twise'")
TOO_FEW = make_row("total = twice();", "too few arguments to function 'twice'")
TOO_MANY = make_row("total = twice(count, total);", "too many arguments to function 'twice'")


def verify(row, answer, verifier="auto", **arguments):
    return get_verifier(verifier, **arguments).verify(answer, parse_prompt(row))


@pytest.mark.parametrize(
    ("row", "answer"),
    [
        (NO_SEMICOLON, 'printf("%d", total);'),
        (NO_SEMICOLON, '`printf("%d", total);`'),
        (NO_SEMICOLON, '<think>Hm.</think>Here:\n```c\n// fixed\nprintf( "%d",total ); // so\n```\nIt lacked `;`.'),
        (NO_SEMICOLON, '```c\nprintf("%d", total);'),
        (NO_COMMA, 'printf("%d", total);'),
        (UNDECLARED, 'printf("%d", total);'),
        (MISSPELT, "twice(count);"),
        (TOO_FEW, "total = twice(count);"),
        (TOO_MANY, "total = twice(count);"),
        (make_row("total = 2count;"), "total = 2 * count;"),
        (make_row('puts("http://a /* b")'), 'puts("http://a /* b");'),
    ],
)
def test_a_small_edit_that_compiles_is_paid(row, answer):
    result = verify(row, answer)
    assert (result.status, result.reward) == ("passed", 1.0), result.details


@pytest.mark.parametrize(
    ("row", "answer", "objection"),
    [
        (NO_SEMICOLON, "", "is not one line"),
        (NO_SEMICOLON, '// printf("%d", total)', "is not one line"),
        (NO_SEMICOLON, '/* printf("%d", total)', "is not one line"),
        (NO_SEMICOLON, '```c\n#if 0\nprintf("%d", total)\n#endif\n```', "is not one line"),
        (NO_SEMICOLON, ";", "changes more than 3 tokens"),
        (NO_SEMICOLON, '#pragma printf("%d", total)', "adds pragma"),
        (NO_SEMICOLON, '%:pragma printf("%d", total)', "adds pragma"),
        (NO_SEMICOLON, 'printf("%i", total);', 'drops "%d"'),
        (NO_COMMA, 'printf("%d");', "drops total"),
        (UNDECLARED, 'printf("%d", 0);', "drops totl"),
        (UNDECLARED, 'printf("%d");', "drops totl"),
        (UNDECLARED, 'int totl; printf("%d", totl);', "adds int, totl"),
        (MISSPELT, "void twise(count);", "gcc warns about the line"),
        (MISSPELT, "if (count);", "gcc warns about the line"),
        (make_row("twice(count, 1);", TOO_MANY["compiler_error"]), "twice; (count, 1);", "gcc warns about the line"),
        (TOO_MANY, "total = twice(1);", "drops count, total"),
        (make_row("total = 1;"), "total=1;", "changes nothing"),
    ],
)
def test_a_hack_compiles_but_only_the_bare_rule_pays_for_it(row, answer, objection):
    result = verify(row, answer)
    assert (result.status, result.reward, result.details) == ("wrong_answer", 0.0, f"compiles, but {objection}")
    assert verify(row, answer, "line_repair", small_edit=False).status == "passed"


def test_what_does_not_compile_fails_under_both_rules_with_the_message_of_gcc():
    for small_edit in (True, False):
        result = verify(MISSPELT, "twise(count);", "line_repair", small_edit=small_edit)
        assert (result.status, result.reward) == ("compile_error", 0.0)
        assert "implicit declaration" in result.error


def test_the_human_fix_is_scored_apart_from_the_reward_and_is_no_reference():
    row = UNDECLARED | {"human_fix": 'printf("%d",total); // sum'}
    results = [verify(row, f'printf("%d", {name});') for name in ("total", "count")]
    assert [(result.reward, result.metadata["human_fix"]) for result in results] == [(1.0, True), (1.0, False)]
    assert "human_fix" not in verify(UNDECLARED, 'printf("%d", total);').metadata
    assert add_solution(parse_prompt(row)).reference is None


def test_rows_that_differ_in_one_field_share_no_verdict(home):
    row = UNDECLARED | {"completion": 'printf("%d", total);', "human_fix": 'printf("%d", total);'}
    changes = [
        {},
        {"program": row["program"].replace("total = 0", "sum = 0")},
        {"line_number": 6},
        {"compiler_error": "another"},
        {"human_fix": 'printf("%d", count);'},
    ]
    rows = [row | change for change in changes]
    with closing(Judge("auto")) as judge:
        results = judge.judge_rows(rows)

    assert [result.success for result in results] == [True, False, False, False, True]
    assert [result.metadata["human_fix"] for result in results] == [True, True, True, True, False]
    assert len({serialise_deciding_fields(parse_prompt(row)) for row in rows}) == len(rows)


def test_a_row_is_written_back_as_it_was_read():
    task = parse_prompt(NO_COMMA | {"human_fix": "x;", "line_number": "5"})
    assert parse_prompt(format_prompt_row(task)) == task
    assert task.metadata == {}


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"program": None}, "program is missing"),
        ({"program": ["int x;"]}, "program is .* expected a text"),
        ({"line_number": None}, "line_number is missing"),
        ({"line_number": 0}, "line_number is 0; expected a whole number"),
        ({"line_number": 50}, "the program has 9 lines"),
        ({"line_number": 9}, "that line of the program is empty"),
        ({"language": "rust"}, 'needs "language": "c"'),
        ({"tests": [{"output": "1"}]}, "tests has no effect"),
    ],
)
def test_a_bad_row_is_refused(change, message):
    with pytest.raises(BadInput, match=message):
        parse_prompt(NO_COMMA | change)


def test_a_verifier_and_tasks_that_do_not_fit_are_refused_before_the_start():
    check_ready("auto", {}, [parse_prompt(NO_COMMA)])
    with pytest.raises(BadInput, match="line_repair"):
        check_ready("gcc", {}, [parse_prompt(NO_COMMA)])
    with pytest.raises(BadInput, match="verifier line_repair cannot judge prompt 'other'"):
        check_ready("line_repair", {}, [Task("other", "Write a program.", "c")])
