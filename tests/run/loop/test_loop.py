"""The loop on list-backed fakes: order, statistics, resumption, and what ends a run."""

from __future__ import annotations

import asyncio
import dataclasses
import json
import re
from collections import Counter

import pytest

from haloforge.core.errors import RunStopped, WeightSyncFailed
from haloforge.core.launch import Launch
from haloforge.core.records import INFRA_ERROR, VerifyResult
from haloforge.engine.sync_check import ExactReport
from haloforge.jobs.ending import format_ending
from haloforge.progress.terminal import render
from haloforge.run.folders.statistics import CycleEntry, EpisodeFigures, Evaluation, StageSeconds, SyncRecord
from haloforge.run.loop.stopping import is_finished
from haloforge.run.reports import advice, report
from tests.support.fake_runs import TRAINED, make_run, play, read_ending, results
from tests.support.fakes import RANDOM, CutOff, FakeGenerator, FakeTrainer, FakeVerifier, prompt


def test_each_cycle_samples_verifies_keeps_trains_and_syncs(tmp_path):
    run = make_run(tmp_path / "run")
    statistics = play(run)
    assert [e["cycle"] for e in statistics["cycles"]] == [0, 1, 2, 3]
    assert run.generator.loaded == [1, 2, 3]
    for cycle, trained_on, rate in run.trainer.updates:
        passed = [
            json.loads(line)["id"]
            for line in (run.folder.path / f"cycle_{cycle}_verified.jsonl").read_text().splitlines()
            if json.loads(line)["status"] == "passed"
        ]
        assert sorted(trained_on) == sorted(passed), "with every sample distinct, all that passed are trained on"
        assert rate == 0.001
    for entry in statistics["cycles"][1:]:
        n = len((run.folder.path / f"cycle_{entry['cycle']}_samples.jsonl").read_text().splitlines())
        assert entry["samples"] == n == 40
        assert entry["pass_rate"] == entry["kept"] / 40
        assert entry["swap"]["proof"]["tensors"] == 28
        assert set(entry["eval"]) == {"seen", "unseen"}
        assert entry["eval"]["seen"]["prompts"] == 3


def test_the_statistics_have_the_documented_keys_and_no_others(tmp_path):
    start, *cycles = play(make_run(tmp_path / "run"))["cycles"]
    assert set(start) == {"cycle", "eval", "seconds", "entropy", "complete"}
    for entry in cycles:
        rare = {"warnings", "kept_update", "is_removed", "eval_unfinished", "references", "validation"}
        assert set(entry) | rare | EpisodeFigures.__optional_keys__ == CycleEntry.__optional_keys__
        assert set(entry["seconds"]) | {"validate"} == StageSeconds.__optional_keys__
        assert set(entry["swap"]) == SyncRecord.__required_keys__
        absent = {"unscored", "temperatures", "greedy_with_help", "greedy_lenient"}
        assert set(entry["eval"]["seen"]) | absent == Evaluation.__optional_keys__


def test_requests_have_seeds_of_their_own_and_evaluation_asks_one_greedy_answer(tmp_path):
    run = make_run(tmp_path / "run")
    play(run)
    training = [r for r in run.generator.requests if "/eval/" not in r.id]
    assert len({r.seed for r in training}) == len(training) == 120
    evaluated = [r for r in run.generator.requests if r.id.startswith("2/eval/")]
    assert Counter(r.temperature for r in evaluated) == {0.0: 4, 1.0: 8}


@pytest.mark.few(2)
@pytest.mark.parametrize("generated", [0, 5, 17, 41, 52, 60, 111])
def test_a_run_that_was_cut_off_generates_and_verifies_nothing_twice_and_ends_the_same(tmp_path, generated):
    undisturbed = tmp_path / "undisturbed"
    whole = make_run(undisturbed)
    play(whole)

    path, generator, verifier, trainer = tmp_path / "cut", FakeGenerator(), FakeVerifier(), FakeTrainer()
    generator.fail_after = generated
    with pytest.raises(CutOff):
        play(make_run(path, generator, verifier, trainer))
    generator.fail_after = None
    generator.loaded.clear()  # a fresh engine serves the start point
    play(make_run(path, generator, verifier, trainer))

    assert Counter(r.id for r in generator.requests).most_common(1)[0][1] == 1
    assert Counter(verifier.asked).most_common(1)[0][1] == 1
    assert results(path) == results(undisturbed)


def test_a_finished_run_does_nothing_and_more_cycles_go_on(tmp_path, caplog):
    play(make_run(tmp_path / "run", num_cycles=2))
    generator, trainer = FakeGenerator(), FakeTrainer()
    caplog.set_level("INFO")
    statistics = play(make_run(tmp_path / "run", generator, trainer=trainer, num_cycles=2))
    assert generator.requests == []
    assert trainer.updates == []
    run = make_run(tmp_path / "run")
    assert is_finished(run.folder, run.config, run.curriculum, num_cycles=2)
    assert not is_finished(run.folder, run.config, run.curriculum, num_cycles=3)
    assert not is_finished(run.folder, run.config, run.curriculum, num_cycles=None)
    run.folder.close()
    assert "Cycle 1 already complete, skipping..." in caplog.text
    assert len(statistics["cycles"]) == 3
    statistics = play(make_run(tmp_path / "run", generator, trainer=trainer, num_cycles=3))
    assert {r.cycle for r in generator.requests} == {3}
    assert trainer.restored == (tmp_path / "run/cycle_2_final", tmp_path / "run/cycle_1_final")


def test_an_empty_or_half_written_final_folder_is_not_complete(tmp_path):
    play(make_run(tmp_path / "run", num_cycles=2))
    weights = tmp_path / "run/cycle_2_final/adapter_model.safetensors"
    weights.write_bytes(weights.read_bytes()[:-2])
    trainer, generator = FakeTrainer(), FakeGenerator()
    play(make_run(tmp_path / "run", generator, trainer=trainer, num_cycles=2))
    assert [u[0] for u in trainer.updates] == [2]
    assert generator.requests == [], "the samples of the cycle are all there"


def test_identical_answers_are_verified_once(tmp_path):
    verifier = FakeVerifier()
    play(make_run(tmp_path / "run", FakeGenerator(lambda request, n: "good"), verifier, num_cycles=1))
    assert len(verifier.asked) == len(TRAINED) * 4 + 4 * 3, "answers differ by their index, also those held out"
    verifier = FakeVerifier()

    class Same(FakeGenerator):
        async def sample(self, request):
            sample = await super().sample(request)
            return type(sample)(**{f: getattr(sample, f) for f in sample.__slots__} | {"text": "good same"})

    play(make_run(tmp_path / "same", Same(), verifier, num_cycles=2))
    assert len(verifier.asked) == len(TRAINED) + 4


class CutShort(FakeGenerator):
    """Every answer is cut off; of four, three are right."""

    def __init__(self):
        super().__init__(lambda request, served: "good" if request.index else "bad")

    async def sample(self, request):
        return dataclasses.replace(await super().sample(request), finish_reason="length")


def test_nothing_kept_leaves_the_model_as_it_is_and_twice_running_ends_the_run(tmp_path):
    run = make_run(tmp_path / "run", FakeGenerator(lambda request, n: "bad"))
    with pytest.raises(
        RunStopped, match=r"cycles 1 and 2; the model was not changed\nTheir samples:\n  80 wrong output\n"
    ):
        play(run)
    statistics = run.folder.statistics
    assert [e.get("trained") for e in statistics["cycles"]] == [None, False, False]
    assert [e.get("left_out") for e in statistics["cycles"]] == [None, {"wrong_answer": 40}, {"wrong_answer": 40}]
    assert run.generator.loaded == [], "there is nothing to sync"
    assert not any("swap" in e for e in statistics["cycles"])
    assert statistics["best_cycle"] is None
    assert not (run.folder.path / "final_model").exists()


def test_right_answers_that_were_cut_off_are_counted_and_named_with_the_key(tmp_path, caplog):
    run = make_run(tmp_path / "run", CutShort(), num_cycles=1)
    entry = play(run)["cycles"][1]
    assert (entry["pass_rate"], entry["kept"]) == (0.75, 0)
    assert entry["left_out"] == {"right_but_cut_off": 30, "cut_off": 10}
    told = "30 correct, but cut off before the answer ended: raise generation.max_new_tokens (1024)"
    assert told in caplog.text
    said = render(*report.format_details(run.folder.statistics), *format_ending(run.folder, Launch()))
    assert "not trained on: 40 of 40 samples\n  30 correct, but cut off" in said
    assert "the model was not changed" in said
    for word in ("best cycle", "final_model", "more cycles", "--output"):
        assert word not in said


@pytest.mark.parametrize("cut", [False, True])
def test_a_cycle_without_training_between_others_changes_nothing_and_a_resume_agrees(tmp_path, cut):
    path, generator, trainer = tmp_path / "run", FakeGenerator(), FakeTrainer()
    generator.answer = lambda request, served: "bad" if request.cycle == 2 or not request.index else "good"
    if cut:  # at the first sample of cycle 3
        generator.fail_after = 12 + 3 * (40 + 12) - 52
        with pytest.raises(CutOff):
            play(make_run(path, generator, trainer=trainer))
        generator.fail_after = None
        generator.loaded.clear()
    statistics = play(make_run(path, generator, trainer=trainer))
    assert [e.get("trained") for e in statistics["cycles"]] == [None, True, False, True]
    assert generator.loaded == [1, 3]
    assert [bool(e.get("swap")) for e in statistics["cycles"]] == [False, True, False, True]
    assert statistics["cycles"][1]["swap"]["proof"]["decided_by"] == "exact and behaviour"
    if cut:
        assert trainer.restored == (path / "cycle_1_final", None)


def test_where_the_last_cycle_trained_nothing_the_one_before_is_the_best(tmp_path):
    generator = FakeGenerator(lambda request, served: "good" if request.cycle == 1 else "bad")
    statistics = play(make_run(tmp_path / "run", generator, num_cycles=2))
    assert statistics["best_cycle"] == 1
    assert (tmp_path / "run/final_model").resolve() == tmp_path / "run/cycle_1_final"
    with pytest.raises(
        RunStopped, match=r"(?s)final_model is the model after cycle 1\n.*--checkpoint \S*/run/final_model "
    ):
        play(make_run(tmp_path / "run", generator, num_cycles=3))


def test_an_engine_that_leaves_adapters_out_is_found_before_anything_is_sampled(tmp_path):
    class Bare(FakeGenerator):
        async def score(self, sequences, adapter="current"):
            return [tuple(-0.5 for _ in s.token_ids) for s in sequences]

    class Renamed(FakeGenerator):
        async def inspect_adapter(self):
            return ExactReport(adapter="start", matched=0, missing=("model.layers.0.self_attn.q_proj.lora_B",))

    for generator, told in ((Bare(), "does not serve"), (Renamed(), "1 missing")):
        with pytest.raises(WeightSyncFailed, match=told):
            play(make_run(tmp_path / told, generator))
        assert generator.requests == []


def test_the_throw_away_adapter_of_the_start_is_gone_before_the_first_sample(tmp_path):
    class Watching(FakeGenerator):
        async def sample(self, request):
            assert not self.random or request.id.startswith("check/")
            return await super().sample(request)

    trainer = FakeTrainer()
    statistics = play(make_run(tmp_path / "run", Watching(), trainer=trainer, num_cycles=1))
    assert not trainer.random
    assert "swap" not in statistics["cycles"][0]


@pytest.mark.parametrize("cut", [False, True])
def test_engine_and_trainer_never_work_at_the_same_time(tmp_path, cut):
    """Each fake refuses to work while it rests, and to wake while the other one is awake."""
    awake = {"generator"}

    def wakes(who):
        async def wake(self):
            assert not awake
            awake.add(who)

        return wake

    def rests(who):
        async def sleep(self):
            awake.remove(who)

        return sleep

    def only_awake(who, method):
        async def work(self, *arguments):
            assert awake == {who}, method
            return await method(self, *arguments)

        return work

    def taking_turns(who, kind, *methods):
        own = {name: only_awake(who, getattr(kind, name)) for name in methods}
        return type(kind.__name__, (kind,), {"sleep": rests(who), "wake": wakes(who), **own})()

    generator = taking_turns(
        "generator",
        FakeGenerator,
        "sample",
        "score",
        "load_adapter",
        "unload_adapter",
        "inspect_adapter",
        "drop_previous",
    )
    trainer = taking_turns("trainer", FakeTrainer, "restore", "update", "score", "write_random_adapter")
    if cut:
        generator.fail_after = 80  # in cycle 2
        with pytest.raises(CutOff):
            play(make_run(tmp_path / "run", generator, trainer=trainer))
        generator.fail_after = None
        generator.loaded.clear()
    statistics = play(make_run(tmp_path / "run", generator, trainer=trainer))
    assert [e["swap"]["proof"]["decided_by"] for e in statistics["cycles"][1:]] == ["exact and behaviour"] * 3
    assert awake == {"generator"}


def test_a_weight_sync_that_fails_its_check_ends_the_run(tmp_path):
    class Stale(FakeGenerator):
        async def inspect_adapter(self):
            return ExactReport(adapter="old", matched=25, differing=("a", "b", "c"))

    with pytest.raises(WeightSyncFailed, match="3 differing"):
        play(make_run(tmp_path / "run", Stale()))


def test_scores_of_the_old_adapter_end_the_run_although_the_tensors_agree(tmp_path):
    class Unmoved(FakeGenerator):
        async def score(self, sequences, adapter="current"):
            return [tuple(-0.5 - self.random * RANDOM for _ in s.token_ids) for s in sequences]

    with pytest.raises(WeightSyncFailed, match="behaviour"):
        play(make_run(tmp_path / "run", Unmoved()))


def test_verdicts_lost_to_our_faults_stop_the_run_and_are_asked_again_on_resume(tmp_path):
    class Broken(FakeVerifier):
        async def verify(self, sample, prompt):
            self.asked.append(sample.id)
            return VerifyResult(False, None, status=INFRA_ERROR, error="no compiler on node b")

    with pytest.raises(RunStopped, match="no compiler on node b"):
        play(make_run(tmp_path / "run", verifier=Broken()))
    statistics = play(make_run(tmp_path / "run"))
    assert statistics["cycles"][1]["statuses"].get(INFRA_ERROR) is None
    assert statistics["cycles"][1]["verified"] == 40


def test_the_control_keeps_as_many_as_the_run_it_is_the_control_of(tmp_path):
    play(make_run(tmp_path / "run"))
    generator = FakeGenerator(lambda request, n: "bad")
    control = make_run(tmp_path / "control", generator, selection="uniform")
    control.control_of = tmp_path / "run"
    statistics = play(control)
    counts = [sum(1 for _ in (tmp_path / f"run/cycle_{c}_kept.jsonl").open()) for c in (1, 2, 3)]
    assert (
        [len(ids) for _, ids, _ in control.trainer.updates] == counts == [e["kept"] for e in statistics["cycles"][1:]]
    )


def test_test_sets_choose_nothing(tmp_path):
    statistics = play(make_run(tmp_path, held_out_answers([6, 12, 3, 0]), held_out=TWELVE))
    assert statistics["best_cycle"] == 3
    assert read_ending(tmp_path).startswith(
        "Worse: 0% of 12 held-out tasks are solved after cycle 3, 50% before training"
    )


def test_a_decay_that_is_asked_for_lowers_the_rate_in_each_cycle(tmp_path):
    play(run := make_run(tmp_path, lr_decay=0.5))
    assert [rate for _, _, rate in run.trainer.updates] == [0.001, 0.0005, 0.00025]


@pytest.mark.parametrize("objective", ["raft", "grpo", "rloo"])
@pytest.mark.parametrize(
    ("ending", "key"), [("length", "generation.max_new_tokens"), ("repetition", "generation.stop_repetition")]
)
def test_the_setting_that_ends_most_answers_is_named_once_after_the_first_update(
    tmp_path, caplog, ending, key, objective
):
    class Unfinished(FakeGenerator):
        async def sample(self, request):
            named_before.append(key in caplog.text)
            sample = await super().sample(request)
            return dataclasses.replace(sample, finish_reason=ending) if request.index else sample

    named_before = []
    generator = Unfinished(lambda *_: "good")
    run = make_run(tmp_path, generator, held_out={}, num_cycles=2, prompts_per_update=5, objective=objective)
    play(run)
    assert len(re.findall(f"most of the first 20 answers .*: 15 .*{key}", caplog.text)) == 1
    assert named_before.count(False) < 30

    cause = advice.explain_no_gain(run.folder, is_worse=False)
    assert key in cause


def test_no_more_is_in_flight_than_the_window_allows(tmp_path):
    class Watching(FakeGenerator):
        going = most = 0

        async def sample(self, request):
            self.going += 1
            self.most = max(self.most, self.going)
            await asyncio.sleep(0)
            self.going -= 1
            return await super().sample(request)

    generator = Watching()
    run = make_run(tmp_path / "run", generator, num_cycles=1)
    run.config.generation.batch_size = 3
    play(run)
    assert generator.most == 12


def test_when_verification_falls_behind_requests_stop_and_come_back_in_bursts(tmp_path):
    class Slow(FakeVerifier):
        slots = 1
        most = 0

        async def verify(self, sample, prompt):
            if "/eval/" not in sample.id:
                generated = sum("/eval/" not in r.id for r in generator.requests)
                self.most = max(self.most, generated - sum("/eval/" not in id for id in self.asked))
            for _ in range(5):
                await asyncio.sleep(0)
            return await super().verify(sample, prompt)

    generator, verifier = FakeGenerator(), Slow()
    run = make_run(tmp_path / "run", generator, verifier, num_cycles=1, samples_per_prompt=20, max_kept_per_prompt=1)
    run.config.generation.batch_size = 1
    play(run)
    assert verifier.most <= 2 * 20, "never more unverified than two windows"
    assert verifier.most >= 20, "a whole window is generated at a time"


def test_the_temperature_goes_from_start_to_end_over_the_cycles(tmp_path):
    run = make_run(tmp_path / "run")
    run.config.generation.temperature_start, run.config.generation.temperature_end = 1.2, 0.8
    play(run)
    generated = {(r.cycle, r.temperature) for r in run.generator.requests if "/eval/" not in r.id}
    assert sorted(generated) == [(1, 1.2), (2, pytest.approx(1.0)), (3, pytest.approx(0.8))]


def test_a_restarted_cycle_trains_from_the_start_point_and_is_told_from_what_was_served(tmp_path):
    class Remembering(FakeTrainer):
        def __init__(self):
            super().__init__()
            self.calls = []

        async def restore(self, current, previous):
            self.calls.append(("restore", current and current.name, previous and previous.name))
            await super().restore(current, previous)

        async def update(self, *arguments):
            self.calls.append(("update", arguments[3]))
            await super().update(*arguments)

    trainer = Remembering()
    play(make_run(tmp_path / "run", trainer=trainer, num_cycles=2, restart_each_cycle=True))
    assert trainer.calls == [
        ("restore", None, None),  # the run's beginning
        *(("restore", None, None), ("update", 1), ("restore", "cycle_1_update_1", None)),
        *(("restore", None, None), ("update", 2), ("restore", "cycle_2_update_1", "cycle_1_final")),
    ]


def held_out_answers(greedy_of_cycle):
    """A generator whose greedy held-out answers are right for so many of twelve prompts, by cycle."""

    def answer(request, served):
        if "/eval/" not in request.id:
            return "good" if request.index else "bad"
        return "good" if int(request.task.id[1:]) < greedy_of_cycle[request.cycle] else "bad"

    return FakeGenerator(answer)


TWELVE = {"seen": {f"s{i}": prompt(f"s{i}") for i in range(12)}}


@pytest.mark.parametrize(
    ("greedy", "patience", "last"),
    [
        ([3, 6, 6, 6, 9], 2, 3),  # two measured cycles without a new best end it, though a better one would come
        ([3, 6, 6, 6, 9], 3, 4),
        ([3, 4, 5, 6, 7], 1, 4),
        ([6, 5, 4, 3, 2], 3, 3),
    ],
)
def test_a_run_ends_early_where_validation_has_stopped_rising_and_a_resume_agrees(tmp_path, greedy, patience, last):
    def made(generator):
        run = make_run(tmp_path / "run", generator, held_out={}, num_cycles=4, max_undos=0)
        run.validation = TWELVE["seen"]
        run.config.early_stopping.enabled, run.config.early_stopping.patience = True, patience
        return run

    statistics = play(made(held_out_answers(greedy)))
    assert statistics["cycles"][-1]["cycle"] == last
    again = made(held_out_answers(greedy))
    assert is_finished(again.folder, again.config, again.curriculum, num_cycles=4)
    play(again)
    assert again.generator.requests == []


def test_entropy_that_has_halved_since_cycle_1_is_warned_of(tmp_path):
    class Narrowing(FakeTrainer):
        def get_entropy(self, cycle):
            return {0: 0.9, 1: 0.8, 2: 0.41, 3: 0.39}[cycle]

    statistics = play(make_run(tmp_path / "run", trainer=Narrowing()))
    assert [bool(e.get("warnings")) for e in statistics["cycles"]] == [False, False, False, True]
    assert "from 0.800 nats in cycle 1 to 0.390" in statistics["cycles"][3]["warnings"][0]


@pytest.mark.parametrize(("undecided", "told"), [("abcdefghij", True), ("ab", True), ("a", False)])
def test_many_samples_without_a_verdict_are_warned_of_with_the_commonest_reason(tmp_path, caplog, undecided, told):
    class Unsure(FakeVerifier):
        async def verify(self, sample, prompt):
            if sample.prompt_id not in undecided:
                return await super().verify(sample, prompt)
            why = "verifier gcc cannot judge python" if sample.index == 0 else f"case {sample.index} of 4: it broke"
            return VerifyResult(False, None, why, status="unknown", code=sample.text)

    statistics = play(make_run(tmp_path / "run", verifier=Unsure(), num_cycles=1, held_out={}))
    warnings = statistics["cycles"][1].get("warnings", [])
    count = 4 * len(undecided)
    wanted = (
        f"{count} of 40 samples could not be verified (status unknown), and are excluded from metrics and training; "
        "the most frequent reason "
    )
    assert warnings == ([wanted + f"({3 * len(undecided)}): it broke"] if told else [])
    assert (wanted in caplog.text) == told


def test_min_samples_never_trains_on_what_is_not_eligible(tmp_path, caplog):
    generator = FakeGenerator(lambda request, n: "good" if request.index == 0 and request.task.id in "abc" else "bad")
    run = make_run(tmp_path / "run", generator, num_cycles=1, min_samples=20)
    play(run)
    assert [id for _, ids, _ in run.trainer.updates for id in ids] == ["1/a/0", "1/b/0", "1/c/0"]
    assert "only 3 samples are good enough to train on, fewer than raft.min_samples 20" in caplog.text


def warn_without_tests(folder, write, cycles):
    """The warnings of each cycle, where every program that `write` makes of a sample compiles."""

    class Compiling(FakeVerifier):
        async def verify(self, sample, prompt):
            code = f"int main() {{ {write(sample)} }}"
            return VerifyResult(True, 0.5, status="compiled", code=code, metadata={"language": "cpp"})

    run = make_run(folder, FakeGenerator(lambda request, _: request.id), Compiling(), num_cycles=cycles, held_out={})
    run.tasks = {id: prompt(id, checks=False) for id in "abcd"}
    return [entry.get("warnings", []) for entry in play(run)["cycles"][1:]]


@pytest.mark.parametrize(("statements", "shrinks"), [(20, False), (1, True)])
def test_programs_without_tests_that_shrink_are_warned_of(tmp_path, statements, shrinks):
    def write(sample):
        return f"{sample.prompt_id}();" * (30 if sample.cycle == 1 else statements) + f"/* {'x' * 200} */"

    first, second = warn_without_tests(tmp_path / "run", write, 2)
    assert not first
    assert ["shrank from 131 characters in cycle 1 to 15" in text for text in second] == [True] * shrinks
