"""A collapse of the rewards is found, also at low pass rates, and hard prompts are none."""

from __future__ import annotations

import numpy as np
import pytest

from haloforge.run.loop.collapse import find_collapse

PASS_RATES = {
    "a tenth solvable": [0.75] + [0.0] * 9,
    "a fifth solvable": [0.75] + [0.0] * 4,
    "nearly all solved": [1.0] * 19 + [0.0],
    "all at 0.03": [0.03],
    "all at 0.5": [0.5],
}


def draw_updates(chance, rates, count, prompts=16):
    return list(chance.binomial(4, chance.choice(rates, (count, prompts))) / 4)


@pytest.mark.few(2)
@pytest.mark.parametrize("kind", PASS_RATES)
def test_a_model_that_does_not_change_never_collapses_in_two_thousand_updates(kind):
    updates = draw_updates(np.random.default_rng(0), PASS_RATES[kind], 2000)
    assert not any(find_collapse(updates[:end]) for end in range(1, len(updates)))


@pytest.mark.parametrize(
    ("kind", "most"), [("nearly all solved", 1), ("all at 0.5", 1), ("a fifth solvable", 25), ("all at 0.03", 25)]
)
def test_a_model_that_breaks_is_found_and_the_moment_is_not_dated_too_late(kind, most):
    healthy = draw_updates(np.random.default_rng(0), PASS_RATES[kind], 100)
    broken = [np.zeros(16)] * most
    found = {count: find_collapse(healthy + broken[:count]) for count in range(1, most + 1)}
    count, collapse = next((count, collapse) for count, collapse in found.items() if collapse)
    assert collapse.updates >= count
    assert collapse.after == 0


def test_a_fall_to_a_few_passes_is_a_collapse_and_a_fall_by_a_third_is_not():
    chance = np.random.default_rng(0)
    healthy = draw_updates(chance, [0.5], 4, prompts=256)
    assert find_collapse(healthy + draw_updates(chance, [0.03], 1, prompts=256)).updates == 1
    assert find_collapse(healthy + draw_updates(chance, [0.33], 1, prompts=256)) is None


def test_a_few_hard_prompts_after_easy_ones_are_none():
    assert find_collapse([[1.0] * 200, [0.0] * 15]) is None
