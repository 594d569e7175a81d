import pytest

from haloforge.core.records import Case, Origin, Task
from haloforge.judge.tasks.hints import add_language_hint, find_unnamed_language, finish_prompt
from haloforge.judge.tasks.prompts import parse_task

CASES = (Case("4\n", "8\n"),)
GCC = ("c", "cpp")


def asked(text, language=None, **more):
    return Task("p", text, language, **{"cases": CASES, **more})


@pytest.mark.parametrize(
    ("text", "language"),
    [
        ("Write a C program that doubles n.", "c"),
        ("Double n in C.", "c"),
        ("Double n, in C99", "c"),
        ("double n\n\nWrite the answer in C.", "c"),
        ("Use modern C++ to double n.", "cpp"),
        ("Solve it in golang", "go"),
        ("Write a Go function.", "go"),
        ("Write a python function.", "Python 3"),
        ("Complete it:\n```rust\nfn double(n: i32) -> i32 {\n```", "rust"),
        ("Complete it:\n```\nfn double(n: i32) -> i32 {\n```", "rust"),
        ('def double(n: int) -> int:\n    """ Twice n. """\n', "python"),
        ("#include <stdio.h>\n// Twice n.\nint twice(int n) {\n", "c"),
        ("Complete it:\n\npackage main\n\nfunc double(n int) int {\n", "go"),
        ("Complete it:\n~~~rs\ndouble(n)\n~~~", "rust"),
        ("Whatever you like.", None),
        ("Whatever you like.", "any"),
    ],
)
def test_a_prompt_tells_its_language_by_name_or_by_code(text, language):
    assert find_unnamed_language(asked(text, language), (), None) is None
    assert add_language_hint(asked(text, language), ()).text == text


@pytest.mark.parametrize(
    ("text", "language", "named"),
    [
        ("double n", "c", "C"),
        ("Given three numbers A, B and C, print the largest.", "c", "C"),
        ("Write a C++ program.", "c", "C"),
        ("Write a C program.", "cpp", "C++"),
        ("You go to the shop.", "go", "Go"),
        ("Write a program in Python.", "c#", "C#"),
        ("A robot moves.", "rust", "Rust"),
    ],
)
def test_a_language_that_nothing_names_is_found_and_told_where_that_is_wanted(text, language, named):
    prompt = asked(text, language)
    assert find_unnamed_language(prompt, (), None) == named
    assert find_unnamed_language(prompt, (), f"Write the answer in {named}.") is None, "the system prompt says it"
    assert add_language_hint(prompt, ()).text == f"{text}\n\nWrite the answer in {named}."
    assert find_unnamed_language(add_language_hint(prompt, ()), (), None) is None


def test_without_a_language_of_its_own_a_prompt_has_that_of_its_tests_or_of_the_verifier():
    assert find_unnamed_language(asked("double n"), GCC, None) == "C or C++"
    assert find_unnamed_language(asked("double n"), ("rust",), None) == "Rust"
    assert find_unnamed_language(asked("double n"), ("c", "cpp", "python", "rust"), None) is None, "any will do"
    tests = {"cases": (), "tests": "assert double(2) == 4", "tests_kind": "python"}
    assert find_unnamed_language(asked("double n", **tests), (), None) == "Python"


@pytest.mark.parametrize(
    "fields",
    [
        {"origin": Origin("MBPP", is_measured=True)},
        {"graded_as": "MBPP", "metadata": {"evaluation_only": True}},
    ],
)
def test_the_prompts_of_benchmarks_stay_as_they_are(fields):
    assert finish_prompt(asked("double n", "c", **fields)).text == "double n"


def test_the_prompts_of_the_demo_stay_as_they_are():
    row = {"kind": "sum", "a": 14, "b": 49, "id": "sum-39c9e794", "prompt": "Let f add.", "tests": "assert f(1) == 2"}
    assert finish_prompt(parse_task(row)).text == "Let f add."


def test_the_language_is_told_unless_the_form_of_the_prompts_hides_it():
    assert finish_prompt(asked("double n", "c")).text == "double n\n\nWrite the answer in C."
    assert finish_prompt(asked("double n", "c"), hidden=["language"]).text == "double n"
