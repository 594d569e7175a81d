"""The sync check, on numbers made up so that the right answer is known."""

from __future__ import annotations

import json
import math
import random

import pytest

from haloforge.core.errors import WeightSyncFailed
from haloforge.engine.sync_check import (
    DecodedToken,
    ExactReport,
    check_decoding,
    check_first_sync,
    check_sync,
    rms_difference,
)

GOOD = ExactReport("cycle-2-load-2", matched=28)
RNG = random.Random(0)
OLD = [tuple(RNG.uniform(-5, 0) for _ in range(n)) for n in (3, 40, 1, 57)]


def moved(scores, by, seed=1):
    rng = random.Random(seed)
    return [tuple(x + rng.gauss(0, by) for x in inner) for inner in scores]


NEW = moved(OLD, 0.2)
NOISE = 0.01


def test_the_rms_is_over_tokens_and_not_over_samples():
    assert rms_difference([(0.0,), (0.0, 0.0, 0.0)], [(2.0,), (0.0, 0.0, 0.0)]) == pytest.approx(math.sqrt(4 / 4))


def test_scores_of_different_tokens_are_refused():
    with pytest.raises(ValueError, match="shorter"):
        rms_difference([(0.0, 1.0)], [(0.0,)])
    with pytest.raises(ValueError, match="shorter"):
        rms_difference([(0.0,), (1.0,)], [(0.0,)])


def test_an_engine_within_the_noise_of_the_new_adapter_passes_both_parts():
    check = check_sync(GOOD, moved(NEW, NOISE, seed=2), NEW, OLD, NOISE)
    assert check.decided_by == "exact and behaviour"
    assert check.tokens == 101
    assert check.rms_new == pytest.approx(0.01, rel=0.3)
    assert check.rms_old == pytest.approx(0.2, rel=0.3)
    record = json.loads(json.dumps(check.record()))
    assert record["tensors"] == 28
    assert record["noise"] == NOISE


@pytest.mark.parametrize(
    ("share", "served"),
    [(0.0, False), (0.4, False), (1.0, True), (2.0, False)],
    ids=["left out", "too weak", "right", "twice"],
)
def test_the_first_adapter_must_move_the_engines_scores_as_it_moves_the_trainers(share, served):
    """share: how much of the adapter the engine serves."""
    engine = [tuple(o + share * (n - o) for o, n in zip(*pair, strict=True)) for pair in zip(OLD, NEW, strict=True)]
    engine, base = moved(engine, NOISE, seed=2), moved(OLD, NOISE, seed=3)
    if served:
        assert check_first_sync(GOOD, base, engine, OLD, NEW)["decided_by"] == "exact and behaviour, start point"
    else:
        with pytest.raises(WeightSyncFailed, match=r"does not serve cycle-2-load-2 .* over 101 tokens"):
            check_first_sync(GOOD, base, engine, OLD, NEW)


def test_a_first_adapter_just_above_the_noise_is_told_from_a_missing_one():
    """The figures are those of SmolLM2-360M in BF16."""

    def shifted(scores, by):
        return [tuple(x + by for x in inner) for inner in scores]

    base, new = shifted(OLD, -0.067), shifted(OLD, 0.136)
    assert "and behaviour" in check_first_sync(GOOD, base, shifted(new, 0.083), OLD, new)["decided_by"]
    with pytest.raises(WeightSyncFailed):
        check_first_sync(GOOD, base, base, OLD, new)


def test_a_first_adapter_that_hardly_changes_anything_passes_by_its_tensors_alone():
    assert check_first_sync(GOOD, moved(OLD, NOISE), OLD, OLD, OLD)["decided_by"] == "exact alone, start point"
    with pytest.raises(WeightSyncFailed, match="not finite"):
        check_first_sync(GOOD, [(math.nan,)], [(0.0,)], [(0.0,)], [(0.0,)])


def test_an_engine_that_still_serves_the_old_adapter_fails_the_behaviour():
    with pytest.raises(WeightSyncFailed, match=r"\(b\) behaviour.*closer to the previous"):
        check_sync(GOOD, moved(OLD, NOISE, seed=2), NEW, OLD, NOISE)


def test_an_engine_close_to_the_new_adapter_but_beyond_the_noise_fails_the_behaviour():
    with pytest.raises(WeightSyncFailed, match=r"1\.5 × the noise.*noise = 0\.01"):
        check_sync(GOOD, moved(NEW, 7 * NOISE, seed=2), NEW, OLD, NOISE)


def test_an_error_above_the_noise_passes_if_the_update_is_far_larger():
    """The figures are those of a correct sync in the vision demo's control."""
    assert check_sync(GOOD, [(-0.09,)], [(-0.104,)], [(0.0,)], 0.0089).decided_by == "exact and behaviour"


def test_an_update_below_the_noise_is_decided_by_the_exact_part_alone():
    barely = moved(OLD, 1.5 * NOISE)
    check = check_sync(GOOD, moved(barely, 3 * NOISE, seed=2), barely, OLD, NOISE)
    assert check.decided_by == "exact alone, update below noise"


@pytest.mark.parametrize(
    ("report", "words"),
    [
        (
            ExactReport("a", 22, missing=tuple(f"m{i}" for i in range(6))),
            r"22 tensors equal, 6 missing \(m0, m1, m2, …",
        ),
        (ExactReport("a", 27, differing=("q_proj.lora_B",)), r"1 differing \(q_proj\.lora_B\)"),
        (ExactReport("a", 28, extra=("o_proj.lora_A",)), r"1 extra \(o_proj\.lora_A\)"),
        (ExactReport("a", 0), "nothing to compare"),
    ],
)
def test_unequal_tensors_fail_however_good_the_scores_are(report, words):
    with pytest.raises(WeightSyncFailed, match=words):
        check_sync(report, NEW, NEW, OLD, NOISE)


@pytest.mark.parametrize("bad", [math.nan, -math.inf])
def test_a_score_that_is_not_finite_fails_the_check(bad):
    broken = [*NEW[:-1], (*NEW[-1][:-1], bad)]
    with pytest.raises(WeightSyncFailed, match="not finite"):
        check_sync(GOOD, broken, NEW, OLD, NOISE)


def test_without_a_single_token_the_check_fails():
    with pytest.raises(WeightSyncFailed, match="no tokens were scored"):
        check_sync(GOOD, [], [], [], NOISE)


def test_the_rounding_of_the_adapter_adds_to_the_noise_in_squares_and_no_more():
    rng = random.Random(4)
    old = [[rng.gauss(-1, 0.5) for _ in range(400)]]
    new = [[x + rng.gauss(0, 0.15) for x in old[0]]]
    engine = [[x + rng.gauss(0, 0.05) for x in new[0]]]
    exact = ExactReport("cycle-1", 28)
    with pytest.raises(WeightSyncFailed, match="behaviour"):
        check_sync(exact, engine, new, old, noise=0.03)
    check = check_sync(exact, engine, new, old, noise=0.03, rounding=0.04)
    assert math.isclose(check.noise, 0.05)
    with pytest.raises(WeightSyncFailed, match="behaviour"):
        check_sync(exact, engine, new, old, noise=0.03, rounding=0.01)


def draw_decoded_tokens(seed, effect, noise, decodes_with="adapter"):
    """64 tokens whose scores the adapter moves by about `effect`. Each log-probability is rounded apart."""
    chance = random.Random(seed)
    tokens = []
    for _ in range(64):
        base = chance.uniform(-12, -4)
        exact = {"base": base, "adapter": base + chance.gauss(0, effect), "garbage": chance.uniform(-12, -4)}
        logprobs = [exact[weights] + chance.gauss(0, noise) for weights in (decodes_with, "adapter", "base")]
        tokens.append(DecodedToken(*logprobs))
    return tokens


@pytest.mark.parametrize("effect", [0.0, 0.01, 0.3, 3.0])
@pytest.mark.parametrize("noise", [0.0, 1e-5, 0.05, 0.15])
def test_right_decoding_passes_whatever_the_noise_and_the_adapters_effect(effect, noise):
    for seed in range(200):
        assert check_decoding("a", draw_decoded_tokens(seed, effect, noise)) <= 2 * noise


@pytest.mark.parametrize(("effect", "noise"), [(0.002, 1e-5), (0.2, 0.015), (3.0, 0.2)])
def test_decoding_without_the_adapter_fails_however_little_the_adapter_changes(effect, noise):
    for seed in range(200):
        with pytest.raises(WeightSyncFailed, match=r"part \(c\) decoding: .* like the base model.*enforce_eager"):
            check_decoding("a", draw_decoded_tokens(seed, effect, noise, decodes_with="base"))


def test_decoding_that_is_far_from_both_scores_fails():
    with pytest.raises(WeightSyncFailed, match="like neither"):
        check_decoding("a", draw_decoded_tokens(0, 0.2, 0.02, decodes_with="garbage"))
    with pytest.raises(WeightSyncFailed, match="not finite"):
        check_decoding("a", [*draw_decoded_tokens(0, 0.2, 0.02), DecodedToken(float("nan"), -5.0, -6.0)])


def test_decoding_that_has_only_a_part_of_a_strong_adapters_effect_fails():
    halfway = [DecodedToken(decoded=-7.2, with_adapter=-8.0, with_base=-6.0)] * 64
    with pytest.raises(WeightSyncFailed, match="like neither"):
        check_decoding("a", halfway)

    nearly_all = [DecodedToken(decoded=-7.7, with_adapter=-8.0, with_base=-6.0)] * 64
    assert check_decoding("a", nearly_all) == pytest.approx(0.3)


def test_an_adapter_that_changes_nothing_passes_although_decoding_rounds_otherwise():
    assert check_decoding("a", [DecodedToken(-9.125, -9.0, -9.0)] * 64) == 0.125
