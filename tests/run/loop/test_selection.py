"""Selection, against worked examples and enumeration."""

from __future__ import annotations

import itertools
import math
from dataclasses import replace

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from haloforge.config import RaftBlock
from haloforge.core.records import COMPILED, NO_CODE, PASSED, STATUSES, UNDECIDED, UNKNOWN, WRONG_ANSWER
from haloforge.run.eligibility import find_skip_reasons
from haloforge.run.loop.selection import select_samples
from haloforge.run.loop.sources.control import select_uniform
from haloforge.run.loop.update_planning import Update
from haloforge.run.objectives.raft import select_best
from haloforge.run.reports.skip_reasons import SKIP_REASONS
from tests.support.fake_runs import make_run
from tests.support.fakes import judged, prompt

PROMPTS = {id: prompt(id) for id in ("easy", "hard", "other")}


def kept_ids(samples, raft=None, prompts=PROMPTS, seed=7):
    return [j.sample.id for j in select_best(samples, prompts, raft or RaftBlock(keep_top_percent=1.0), seed).kept]


def test_only_solved_samples_that_ended_by_themselves_are_kept():
    samples = [
        judged("easy", 0),
        judged("easy", 1, status=WRONG_ANSWER),
        judged("easy", 2, finish_reason="length"),
        judged("easy", 3, status=UNKNOWN),
        judged("easy", 4, status=COMPILED, reward=1.0),  # has tests, so compiling solves nothing
    ]
    assert kept_ids(samples) == ["1/easy/0"]


def test_an_answer_that_passes_without_the_library_is_not_kept():
    sample = judged("easy", 0)
    without = replace(sample, result=replace(sample.result, metadata={"unused_library": "portion"}))
    assert select_best([without], PROMPTS, RaftBlock(), 7).left_out == {"without_library": 1}


@pytest.mark.parametrize(("limit", "reason"), [(None, "right_but_cut_off"), (64, "overlong")])
def test_the_runs_own_limit_is_not_blamed_on_max_new_tokens(limit, reason):
    update = Update(cycle=1, number=1, counts={"easy": 1}, prefills={}, is_last=True, max_tokens=limit)
    cut = [judged("easy", 0, finish_reason="length")]
    assert select_samples(cut, PROMPTS, RaftBlock(), update, seed=0).left_out == {reason: 1}


def test_each_sample_that_is_left_out_has_the_reason_that_it_would_need_to_change():
    samples = [
        judged("easy", 0),
        judged("easy", 1, code="program easy 0"),
        judged("easy", 2, finish_reason="length"),
        judged("easy", 3, finish_reason="length", status=NO_CODE),
        judged("easy", 4, status=WRONG_ANSWER),
        judged("easy", 5, status=UNKNOWN),
        judged("easy", 6, reward=0.4),
        *(judged("hard", i) for i in range(6)),
    ]
    common = {
        "repeated": 1, "right_but_cut_off": 1, "cut_off": 1, "wrong_answer": 1, "unknown": 1, "low_reward": 1
    }  # fmt: skip

    def left_out(**raft):
        return select_best(samples, PROMPTS, RaftBlock(**raft), 7).left_out

    assert left_out(keep_top_percent=1.0, max_kept_per_prompt=9) == common
    assert left_out(keep_top_percent=1.0, max_kept_per_prompt=4) == {**common, "beyond_cap": 2}
    assert left_out(keep_top_percent=0.5, max_kept_per_prompt=4) == {**common, "beyond_share": 3}
    assert left_out(keep_top_percent=0.5, min_samples=6) == {**common, "beyond_share": 1}
    assert left_out(keep_top_percent=0.5, selection="global") == {**common, "beyond_share": 3}
    assert left_out(keep_top_percent=1.0, max_kept_per_prompt=9, partial_credit=True) == {
        reason: count for reason, count in common.items() if reason != "wrong_answer"
    }


@settings(derandomize=True, database=None, max_examples=200, deadline=None)
@given(
    st.lists(
        st.tuples(
            st.sampled_from(["easy", "hard"]), st.sampled_from(STATUSES), st.sampled_from(["stop", "length"]),
            st.sampled_from("abc"), st.sampled_from([0.0, 0.4, 1.0]),
        ),
        max_size=30,
    ),
    st.sampled_from(["per_prompt", "global"]),
    st.booleans(),
    st.integers(0, 5),
)  # fmt: skip
def test_every_sample_is_kept_or_counted_under_a_reason_that_has_words(drawn, selection, partial, least):
    samples = [
        judged(
            prompt_id, i, status=status, finish_reason=end, code=code, reward=None if status in UNDECIDED else reward
        )
        for i, (prompt_id, status, end, code, reward) in enumerate(drawn)
    ]
    raft = RaftBlock(selection=selection, partial_credit=partial, min_samples=least)
    kept, left_out = select_best(samples, PROMPTS, raft, 1)[:2]
    assert len(kept) + left_out.total() == len(samples)
    assert set(left_out) <= set(SKIP_REASONS)
    assert not any(find_skip_reasons(kept, PROMPTS, raft).values())


def test_a_prompt_without_tests_is_solved_by_compiling():
    prompts = {"p": prompt("p", checks=False)}
    assert kept_ids([judged("p", 0, status=COMPILED)], prompts=prompts) == ["1/p/0"]


def test_partial_credit_lets_rewarded_failures_in_only_above_the_threshold():
    samples = [judged("easy", 0, status=WRONG_ANSWER, reward=0.7), judged("easy", 1, status=WRONG_ANSWER, reward=0.4)]
    assert kept_ids(samples) == []
    assert kept_ids(samples, RaftBlock(partial_credit=True, keep_top_percent=1.0)) == ["1/easy/0"]


@pytest.mark.parametrize("share", [0.1, 1.0])
def test_partial_credit_goes_by_the_tests_passed_and_not_by_how_the_program_ended(share):
    def fail(index, reward, passed):
        one = judged("easy", index, status=WRONG_ANSWER, reward=reward)
        return replace(one, result=replace(one.result, passed=passed, total=10))

    empty, crashing, by_pytest, lucky_query = fail(0, 0.7, 0), fail(1, 0.5, 7), fail(2, 0.45, 9), fail(3, 0.0, 9)
    kept = kept_ids([empty, crashing, by_pytest, lucky_query], RaftBlock(partial_credit=True, keep_top_percent=share))
    assert kept == (["1/easy/1", "1/easy/2"] if share == 1 else ["1/easy/2"])
    assert kept_ids([empty], RaftBlock(partial_credit=True, reward_threshold=0)) == []


def test_identical_programs_of_a_prompt_count_once_but_not_across_prompts():
    samples = [judged(p, i, code="same") for p in ("easy", "hard") for i in range(5)]
    assert sorted(id.split("/")[1] for id in kept_ids(samples)) == ["easy", "hard"]


@pytest.mark.parametrize("percent", [0.1, 0.25, 0.5, 0.7, 1.0])
def test_each_prompt_keeps_its_share_at_least_one_and_at_most_the_cap(percent):
    for n, cap in itertools.product(range(1, 9), (1, 3, 10)):
        samples = [judged("easy", i) for i in range(n)]
        raft = RaftBlock(keep_top_percent=percent, max_kept_per_prompt=cap)
        expected = min(cap, max(1, math.ceil(round(percent * n, 9))))
        assert len(kept_ids(samples, raft)) == expected, (n, cap)


def test_a_hard_prompt_keeps_its_only_solution_beside_an_easy_one():
    samples = [judged("easy", i) for i in range(8)] + [judged("hard", 3)]
    assert "1/hard/3" in kept_ids(samples, RaftBlock())


def test_the_order_of_rows_and_the_length_of_programs_have_no_say():
    samples = [judged("easy", i, code="x" * (i + 1)) for i in range(6)]
    raft = RaftBlock(keep_top_percent=0.34)
    first = kept_ids(samples, raft)
    assert all(kept_ids(list(order), raft) == first for order in itertools.islice(itertools.permutations(samples), 200))
    others = [judged("easy", i, code="y" * (9 - i)) for i in range(6)]
    assert kept_ids(others, raft) == first


def test_ties_are_broken_by_the_seed_and_every_sample_has_its_chance():
    samples = [judged("easy", i) for i in range(4)]
    raft = RaftBlock(keep_top_percent=0.25)
    firsts = {kept_ids(samples, raft, seed=s)[0] for s in range(60)}
    assert firsts == {f"1/easy/{i}" for i in range(4)}


def test_kept_rows_are_sorted_by_prompt_and_index():
    samples = [judged(p, i) for p in ("other", "easy", "hard") for i in (2, 0, 1)]
    kept = [
        (j.sample.prompt_id, j.sample.index)
        for j in select_best(samples, PROMPTS, RaftBlock(keep_top_percent=1.0), 1).kept
    ]
    assert kept == sorted(kept)
    assert len(kept) == 9


def test_the_control_draws_as_many_distinct_samples_whatever_their_verdicts():
    samples = [judged("easy", i, status=PASSED if i % 2 else WRONG_ANSWER) for i in range(40)]
    samples += [judged("hard", i, code="same") for i in range(40)]
    drawn = [select_uniform(samples, 20, seed).kept for seed in range(30)]
    assert select_uniform(samples, 20, 1).left_out == {"not_drawn": 60}
    assert all(len(d) == 20 and len({j.result.code for j in d}) == 20 for d in drawn)
    passed = sum(j.result.status == PASSED for d in drawn for j in d if j.sample.prompt_id == "easy")
    assert 0.4 < passed / sum(len([j for j in d if j.sample.prompt_id == "easy"]) for d in drawn) < 0.6


def test_global_keeps_the_best_share_of_all_and_may_drop_a_prompt():
    samples = [judged("easy", i, reward=1.0) for i in range(6)]
    samples += [judged("hard", i, status=WRONG_ANSWER, reward=0.7) for i in range(6)]
    raft = RaftBlock(selection="global", partial_credit=True, keep_top_percent=0.5)
    assert kept_ids(samples, raft) == [f"1/easy/{i}" for i in range(6)], "no cap per prompt, and nothing of the other"
    assert kept_ids(samples, RaftBlock(selection="global", keep_top_percent=0.1)) != []


def test_global_takes_ties_by_the_seed_and_not_by_the_order_of_the_file():
    samples = [judged(p, i) for p in ("easy", "hard") for i in range(10)]
    raft = RaftBlock(selection="global")
    prompts_kept = [{id.split("/")[1] for id in kept_ids(samples, raft, seed=s)} for s in range(20)]
    assert all(kept == {"easy", "hard"} for kept in prompts_kept)
    assert kept_ids(samples[::-1], raft) == kept_ids(samples, raft)


def test_min_samples_fills_up_with_the_best_of_the_other_eligible_ones_only():
    samples = [judged("easy", i) for i in range(6)] + [judged("hard", i, status=WRONG_ANSWER) for i in range(6)]
    assert len(kept_ids(samples, RaftBlock(keep_top_percent=0.5))) == 3
    assert len(kept_ids(samples, RaftBlock(keep_top_percent=0.5, min_samples=5))) == 5
    assert kept_ids(samples, RaftBlock(keep_top_percent=0.5, min_samples=50)) == [f"1/easy/{i}" for i in range(6)]


def select_in_update(samples, raft, **changes):
    update = replace(Update(1, 1, False, {}, {}), **changes)
    return [one.sample.id for one in select_samples(samples, PROMPTS, raft, update, seed=0).kept]


def select_in_cycle(run, cycle, samples):
    run.tasks = PROMPTS
    source = run.curriculum.make_source(cycle, overlaps=False, is_from_adapter=False)
    run.folder.close()
    return [judged.sample.id for judged in source.select(samples, source.plan(1)).kept]


def test_each_cycle_breaks_ties_anew(tmp_path):
    run = make_run(tmp_path, keep_top_percent=0.25)
    samples = [judged("easy", i) for i in range(4)]
    assert len({select_in_cycle(run, cycle, samples)[0] for cycle in range(1, 40)}) == 4


def test_exploring_keeps_a_prompt_that_is_always_solved_only_with_a_prefill():
    samples = [judged("easy", 0), judged("hard", 0)]
    update = {"exploration_scale": 0.4, "counts": {"easy": 1, "hard": 1}}
    assert select_in_update(samples, RaftBlock(), prefills={"hard": "int"}, **update) == ["1/hard/0"]


def test_exploring_keeps_a_right_answer_that_ends_in_a_later_update_than_its_prompts_others():
    assert select_in_update([judged("hard", 3)], RaftBlock(), exploration_scale=0.4) == ["1/hard/3"]


@pytest.mark.parametrize(("count", "kept"), [(None, 1), (0, 0), (2, 2)])
def test_a_control_keeps_as_many_as_its_run_even_if_that_kept_none(tmp_path, count, kept):
    samples = [judged("easy", 0), judged("hard", 0, status=WRONG_ANSWER)]
    control = make_run(tmp_path / "control", selection="uniform")
    if count is not None:
        (tmp_path / "cycle_1_kept.jsonl").write_text("{}\n" * count)
        control.control_of = tmp_path
    assert len(select_in_cycle(control, 1, samples)) == kept


def test_a_floating_point_error_does_not_round_a_share_up():
    samples = [judged("easy", i) for i in range(100)]
    assert len(kept_ids(samples, RaftBlock(selection="global", keep_top_percent=0.55))) == 55
