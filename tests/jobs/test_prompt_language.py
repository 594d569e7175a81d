"""What the model is asked: what a prompt does not tell it is named, and a prompt is shown as the model gets it."""

from __future__ import annotations

from haloforge.core.records import Case, Task
from haloforge.jobs.preparation.prompt_language import (
    MAX_SHOWN_CHARACTERS,
    RenderedPrompt,
    describe_unnamed_functions,
    find_unnamed_function,
)
from haloforge.progress.terminal import show

CASES = (Case("4\n", "8\n"),)


def asked(text, language=None, **more):
    return Task("p", text, language, **{"cases": CASES, **more})


def test_a_function_that_only_the_tests_name_is_found():
    tests = {"language": "python", "cases": (), "tests": "assert double(2) == 4", "tests_kind": "python"}
    assert find_unnamed_function(asked("Write a Python function that doubles n.", **tests), None) == "double"
    assert find_unnamed_function(asked("Write a Python function `double(n)`.", **tests), None) is None
    assert find_unnamed_function(asked("Write a C program that doubles n.", "c"), None) is None


def test_the_warning_counts_the_prompts_and_names_the_first():
    prompts = [Task(f"p{n}", "Twice n.", tests="assert f(2) == 4", tests_kind="python") for n in range(4)]
    warning = describe_unnamed_functions([*prompts, asked("Double n in C.", "c")])
    assert (
        "nothing in 4 of 5 prompts names the function that their tests call: 'p0' (f), 'p1' (f), 'p2' (f), …" in warning
    )


def test_a_prompt_is_shown_with_its_marks_and_nothing_in_it_moves_the_terminal(capsys):
    show(*RenderedPrompt("<|user|>\n[red]\x1b[2J\rdouble n\x07<|end|>\n", 9).lines())
    assert capsys.readouterr().out.splitlines() == [
        "the first prompt as the model gets it (9 tokens):",
        "  | <|user|>",
        r"  | [red]\x1b[2J\rdouble n\x07<|end|>",
        "  | ",
    ]


def test_of_a_long_prompt_the_beginning_and_the_end_are_shown():
    lines = RenderedPrompt("a" * 30_000 + "b" * 30_000, 9).lines()
    assert [line.strip("| ") for line in lines[1:]] == [
        "a" * (MAX_SHOWN_CHARACTERS // 2),
        f"[… {60_000 - MAX_SHOWN_CHARACTERS} characters are not shown …]",
        "b" * (MAX_SHOWN_CHARACTERS // 2),
    ]
