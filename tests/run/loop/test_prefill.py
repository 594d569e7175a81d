"""Answers to hopeless prompts begin with the first lines of the reference."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.core.records import Task
from haloforge.run.loop.update_planning import make_prefill
from tests.support.fake_runs import TRAINED, Following, make_small, play, read_updates

HARD = next(iter(TRAINED))


@pytest.mark.parametrize(
    ("reference", "room", "opening"),
    [
        ("a = 1 \r\n\r\nb = 2\r\nc = 3\r\nd = 4\r\n", 100, "```python\na = 1\nb = 2"),
        ("a = 1\nb = 2\nc = 3\nd = 4", 12, "```python\na = 1"),
        ("a = 1\nb = 2\nc = 3", 100, "```python\na = 1\nb = 2"),
        ("a = 1\nb = 2", 8, ""),
        ("print(1)\n", 100, ""),
        ("    a = 1\n    return a\n", 100, ""),
        ("Like this:\n```python\na = 1\n```", 100, ""),
        (None, 100, ""),
    ],
)
def test_an_opening_is_never_the_whole_program_and_leaves_room(reference, room, opening):
    assert make_prefill(Task("p", "task", "python", reference=reference), room) == opening


def play_hard(path, control_of=None, **raft):
    """HARD is solved with an opening only. Returns the lines that were given, by prompt and cycle."""
    given = {}

    def answer(request, _):
        if request.form.prefill:
            given[request.task.id, request.cycle] = request.form.prefill.count("\n")
        return "good" if control_of or request.form.prefill or request.task.id != HARD else "bad"

    run = make_small(path, Following(answer), **{"num_cycles": 6, "prefill_from_reference": True, **raft})
    run.tasks = {id: replace(prompt, reference="line\n" * 8) for id, prompt in TRAINED.items()}
    run.control_of = control_of
    play(run)
    return given


def test_openings_shrink_while_they_pass_and_come_back_when_nothing_does(tmp_path):
    given = play_hard(tmp_path / "run", num_cycles=3) | play_hard(tmp_path / "run")
    assert given == {(HARD, 2): 4, (HARD, 3): 2, (HARD, 4): 1, (HARD, 6): 4}
    assert [id for update in read_updates(tmp_path / "run", 2) for id in update["openings"]] == [HARD]
    assert play_hard(tmp_path / "control", tmp_path / "run", selection="uniform") == given


def test_no_reference_is_shown_unless_that_is_asked_for(tmp_path):
    assert play_hard(tmp_path / "run", prefill_from_reference=False) == {}


def test_a_run_with_one_update_a_cycle_gets_the_same(tmp_path):
    assert play_hard(tmp_path / "whole", prompts_per_update="all") == play_hard(tmp_path / "small") != {}
