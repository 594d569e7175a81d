"""Which code of a reply goes into the project's file."""

from __future__ import annotations

import random

import pytest

from haloforge.core.records import Answer, Place, Task
from haloforge.judge.kinds.project.placing import place_answer
from tests.support.wordings import write_prose

PYTHON = "def total(n):\n    m = n + 1\n    @\n    return m"
SCRIPT = "function total(n) {\n    let m = n + 1\n    @\n    return m\n}"
GO = "func total(n int) int {\n    m := n + 1\n    @\n    return m\n}"
RUST = "fn total(n: i32) -> i32 {\n    let m = n + 1;\n    @\n}"
REPAIRS = [
    ("python", PYTHON, "m = m - n * 2", "m = m + n * 2", "print(total(3))"),
    ("python", PYTHON, "m = n * n - 1", "m = n * total(n - 1)", "n = 3\nprint(total(n))"),
    ("python", PYTHON, "m = n - 1", "m = n + 1", "result = total(3)"),
    ("python", PYTHON.replace("return", "    return"), "if m < n:", "if m > n:", "shop.checkout()"),
    ("go", GO, "m -= n", "m += n", "fmt.Println(total(3))"),
    ("go", GO.replace("return m", "return m }"), "if m < n {", "if m > n {", "t := total(3)"),
    ("rust", RUST, "m - n", "m + n", "assert_eq!(total(3), 7);"),
    ("javascript", SCRIPT, "m = m * n + 1", "m = m * n", "console.log(total(3))"),
    ("typescript", SCRIPT, "m -= n as number;", "m += n as number;", "const t: number = total(3);"),
]
"""Each has the language, a function with @ at the place, the bug, its repair and an example of use."""


def place(reply, language, function, bug, right):
    comment = "#" if language == "python" else "//"
    shown = function.replace("@", f"{bug}  {comment} BUG" if bug else f"{comment} MISSING")
    where = Place("p", "a", "total", 1, (2, function.count("\n") + (language == "python")), (3, 3))
    task = Task("t", f"```{language}\n{shown}\n```", language, tests_kind="project", place=where,
                metadata={"category": "repair" if bug else "gap"})  # fmt: skip
    placed = place_answer(Answer(reply, task), function.replace("@", right))
    return placed and placed.edit.text


@pytest.mark.few(9)
@pytest.mark.parametrize(("language", "function", "bug", "right", "example"), REPAIRS)
@pytest.mark.parametrize("form", ["```{tag}\n{code}\n```", "```\n{code}\n```", "{code}", "See `{code}` there."])
def test_neither_the_prose_nor_the_order_hides_a_repair(language, function, bug, right, example, form):
    rng = random.Random(right + form)
    answers, others = [right, function.replace("@", right)], [bug, function.replace("@", bug), example, "7"]
    if form.startswith("See"):
        answers, others = [right], [bug, "total(3)", "m"]
    for _ in range(30):
        codes = [rng.choice(answers), *rng.sample(others, rng.randint(0, 3))]
        rng.shuffle(codes)
        reply = "".join(write_prose(rng) + form.format(tag=language, code=code) for code in codes) + write_prose(rng)
        assert place(reply, language, function, bug, right) == function.replace("@", right), repr(reply)


@pytest.mark.parametrize(
    "reply",
    [
        "`m += n`",
        "Compare `m += n` with `m -= n`.",
        "```python\nm -= n\n```\nThat should be `m += n`.",
        "```python\nm += n\n```\n```python\nm-=n # wrong\n```",
        "```python\nm += n\n```\n```python\ndef total(n):\n    ...\n    m -= n\n```",
        "```python\nm += n\n```\n```python\nreturn m\n```",
        "```python\nm += n\n```\n```\nAssertionError: assert m == 7\n```",
        "```python\n# Before\nm -= n\n\nm += n\n```",
        f"```python\n{PYTHON.replace('@', 'm -= n  # BUG')}\n\n{PYTHON.replace('@', 'm += n')}\n```",
        "It should be:\n\n    m += n\n\nThat is all.",
    ],
)
def test_what_is_quoted_is_not_the_repair(reply):
    assert place(reply, "python", PYTHON, "m -= n", "pass") == PYTHON.replace("@", "m += n")


def test_a_quoted_gap_is_not_its_filling():
    reply = f"```python\n{PYTHON.replace('@', '# MISSING')}\n```\n```python\nm += n\n```"
    assert place(reply, "python", PYTHON, "", "pass") == PYTHON.replace("@", "m += n")


@pytest.mark.parametrize("last", ["m *= n", "m *= (n", "m = total(n - 1)"])
@pytest.mark.parametrize("form", ["Try:\n```python\n{}\n```\n", "Try:\n```\n{}\n```\n", "Try:\n{}\n", "Try `{}`. "])
def test_of_several_guesses_the_last_counts_even_if_another_is_right(last, form):
    reply = form.format("m += n") + form.format(last)
    assert place(reply, "python", PYTHON, "m -= n", "m += n") == PYTHON.replace("@", last)


@pytest.mark.parametrize(
    ("language", "function", "code"),
    [
        ("rust", RUST, "f(m);\nNone"),
        ("go", GO, "Outer:\nfor {\n    break Outer\n}"),
        ("python", PYTHON, 'm = """\nThis is a text.\n"""'),
    ],
)
def test_bare_code_that_reads_like_prose_stays_whole(language, function, code):
    assert place(code, language, function, "", "f()").split() == function.replace("@", code).split()
