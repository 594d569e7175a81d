"""Which replies show that a model thinks."""

import pytest

from haloforge.judge.answers.turns import THOUGHT_MARKS, shows_thought


@pytest.mark.parametrize(("opening", "ending"), [("<think>", "</think>"), ("<thought>", "</thought>"), *THOUGHT_MARKS])
def test_a_thought_shows_even_if_the_prompt_opened_it_or_it_is_cut_off(opening, ending):
    assert all(map(shows_thought, (f"{opening}Add.{ending}x = 1", f"Add.\n{ending}\nx = 1", f"{opening}Add")))


@pytest.mark.parametrize("reply", ["", "x = 1\r\n", "<think>\n\n</think>\n\nx", "\n</think>x", 'x.split("</think>")'])
def test_an_empty_thought_or_a_mark_in_code_is_none(reply):
    assert not shows_thought(reply)
