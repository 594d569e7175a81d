"""Solved tasks in front of the measured ones."""

from __future__ import annotations

import pytest

from haloforge.benchmark.forms import add_examples
from haloforge.core.errors import BadInput
from haloforge.core.records import Task


def task(name, category, reference=None):
    return Task(name, f"Task {name}.", "python", reference=reference, metadata={"category": category})


def test_a_task_gets_two_short_examples_of_its_own_category_and_never_itself():
    measured = {name: task(name, name[0], "secret") for name in ("a1", "a2", "c1")}
    solved = [task(f"{kind}-{n}", kind, "x" * n) for kind in "ab" for n in (1, 2, 50, 60)]
    asked = add_examples(measured, [*measured.values(), task("a-0", "a"), *solved])
    assert {turn.text for turn in asked["a1"].before[::2]} == {"Task a-1.", "Task a-2."}
    assert {turn.text for turn in asked["a1"].before[1::2]} == {"```python\nx\n```", "```python\nxx\n```"}
    assert (asked["a2"].before, asked["a2"].text, len(asked["c1"].before)) == (asked["a1"].before, "Task a2.", 4)
    with pytest.raises(BadInput, match="--few-shot needs tasks with"):
        add_examples(measured, measured.values())
