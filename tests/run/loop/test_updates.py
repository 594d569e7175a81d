"""A cycle in small updates, on list-backed fakes: which model samples, what is kept, and how it resumes."""

from __future__ import annotations

import asyncio
import json
from collections import Counter

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import LossNotFinite
from haloforge.run.folders.statistics import CycleEntry, EpisodeFigures, UpdateEntry
from haloforge.run.loop.forecast import forecast
from haloforge.run.loop.update_planning import decide_update_size, keep_update_size
from haloforge.run.reports.report import compare_with_control
from haloforge.run.reports.tables import markdown
from tests.support.fake_runs import TRAINED, Following, make_run, make_small, play, read_updates, results
from tests.support.fakes import CutOff, FakeTrainer, FakeVerifier, prompt


def test_each_update_samples_from_the_model_that_the_last_one_left(tmp_path):
    run = make_small(tmp_path / "run")
    statistics = play(run)
    for cycle in (1, 2):
        updates = read_updates(run.folder.path, cycle)
        assert [len(u["prompts"]) for u in updates] == [3, 2, 3, 2], "ten prompts, evenly, at most three each"
        assert {id for u in updates for id in u["prompts"]} == set(TRAINED)
        generated = [{run.generator.from_adapter[f"{cycle}/{id}/0"] for id in u["prompts"]} for u in updates]
        assert [len(adapters) for adapters in generated] == [1, 1, 1, 1]
        assert len(set.union(*generated)) == 4
        assert {*updates[0], "undone", "reward_changes"} == set(UpdateEntry.__annotations__)
    assert [part.number for part in run.trainer.parts] == [1, 2, 3, 4] * 2
    entry = statistics["cycles"][1]
    assert (entry["updates"], entry["samples"], entry["optimizer_steps"]) == (4, 40, entry["kept"])
    rare = {"warnings", "kept_update", "is_removed", "eval_unfinished", "references", "validation"}
    assert set(entry) | rare | EpisodeFigures.__optional_keys__ == CycleEntry.__optional_keys__
    assert entry["swap"]["proof"]["decided_by"] == "exact and behaviour"
    assert not list(run.folder.path.glob("cycle_*_update_*")), "only the cycles' own adapters stay"
    assert not list(run.folder.path.glob("cycle_*_final/optimizer.pt"))


@pytest.mark.few(2)
@pytest.mark.parametrize("overlaps", [False, True])
@pytest.mark.parametrize("generated", [3, 8, 21, 33, 50, 58, 75, 90])
def test_a_run_that_was_cut_off_between_updates_ends_the_same(tmp_path, generated, overlaps):
    whole = make_small(tmp_path / "whole", overlaps=overlaps)
    play(whole)
    path, generator, verifier, trainer = tmp_path / "cut", Following(), FakeVerifier(), FakeTrainer()
    generator.fail_after = generated
    with pytest.raises(CutOff):
        play(make_small(path, generator, verifier, trainer, overlaps))
    generator.fail_after, generator.adapter = None, 0
    generator.loaded.clear()
    play(make_small(path, generator, verifier, FakeTrainer(), overlaps))
    assert Counter(r.id for r in generator.requests).most_common(1)[0][1] == 1
    assert generator.from_adapter == whole.generator.from_adapter
    assert results(path) == results(tmp_path / "whole")


def test_with_a_device_each_samples_come_from_exactly_one_update_before(tmp_path):
    run = make_small(tmp_path / "run", overlaps=True, num_cycles=1)
    play(run)
    updates = read_updates(run.folder.path, 1)
    first, second, third, fourth = ({run.generator.from_adapter[f"1/{id}/0"] for id in u["prompts"]} for u in updates)
    assert first == second, "the second's are generated while the first are trained on"
    assert len(first | third | fourth) == 3


def test_the_next_update_starts_before_the_longest_answer_ends_and_from_the_same_adapter(tmp_path):
    class WithLongAnswers(Following):
        async def sample(self, request):
            sample = await super().sample(request)
            asked = len(self.requests)
            async with asyncio.timeout(30):  # the first answer of updates 1 and 2 waits for the update after it
                while request.for_training and asked in (1, 13) and len(self.requests) < asked + 12:
                    await asyncio.sleep(0)
            return sample

    slow, quick = WithLongAnswers(), Following()
    for name, generator in (("slow", slow), ("quick", quick)):
        play(make_small(tmp_path / name, generator, overlaps=True, num_cycles=1, held_out={}))
    assert slow.from_adapter == quick.from_adapter


def test_an_adapter_that_is_lost_is_trained_again_without_new_samples(tmp_path):
    path, generator = tmp_path / "run", Following()
    generator.fail_after = 12 + 30
    with pytest.raises(CutOff):
        play(make_small(path, generator))
    (state,) = sorted(path.glob("cycle_1_update_*"))[-1:]
    (state / "adapter_model.safetensors").write_bytes(b"")
    generator.fail_after = None
    play(make_small(path, generator))
    assert Counter(r.id for r in generator.requests).most_common(1)[0][1] == 1
    play(make_small(tmp_path / "whole"))
    assert (path / "cycle_1_final/adapter_model.safetensors").read_bytes() == (
        tmp_path / "whole/cycle_1_final/adapter_model.safetensors"
    ).read_bytes()


def test_a_control_samples_the_prompts_of_its_run_and_keeps_as_many_in_each_update(tmp_path):
    play(make_small(tmp_path / "run"))
    control = make_small(tmp_path / "control", Following(lambda *_: "bad"), selection="uniform", prompts_per_update=5)
    control.control_of = tmp_path / "run"
    play(control)
    for cycle in (1, 2):
        own, other = (read_updates(tmp_path / name, cycle) for name in ("run", "control"))
        assert [(u["prompts"], u["kept"]) for u in own] == [(u["prompts"], u["kept"]) for u in other]


def test_a_control_that_collapses_goes_on_and_is_compared_by_the_model_that_it_delivers(tmp_path):
    run = play(make_small(tmp_path / "run", Following(lambda *_: "good"), num_cycles=3))
    for file in (tmp_path / "run").glob("cycle_*_updates.jsonl"):  # as if it had kept samples in its first updates only
        rows = [json.loads(line) for line in file.read_text().splitlines()]
        file.write_text("".join(json.dumps(row | {"kept": int(row["update"] == 1)}) + "\n" for row in rows))
    trainer = FakeTrainer()
    collapsing = Following(lambda *_: "bad" if trainer.updates else "good")
    control = make_small(tmp_path / "control", collapsing, trainer=trainer, selection="uniform")
    control.control_of = tmp_path / "run"
    unverified = play(control)
    assert compare_with_control(run, unverified) == [
        f"{name} at the selected checkpoint, greedy: 1.000 with the verifier, 0.000 in this control without it"
        for name in ("seen", "unseen")
    ]
    assert compare_with_control(run, unverified | {"cycles": unverified["cycles"][:1]}) == []


@pytest.mark.parametrize(("start", "draws"), [("same", False), ("another", True)])
def test_a_control_samples_only_a_start_point_that_its_run_has_not(tmp_path, start, draws):
    run, control = make_small(tmp_path / "run"), make_small(tmp_path / "control", selection="uniform")
    run.folder.statistics["run"]["identity"] = {"start_digest": "same", "raft": {"prompts_per_update": 3}}
    control.folder.statistics["run"]["identity"] = {"start_digest": start, "raft": {"selection": "uniform"}}
    for each in (run, control):
        each.folder.statistics["run"]["provenance"] = {"judge": "same"}
    control.control_of = run.folder.path
    assert play(run)["cycles"][0]["eval"] == play(control)["cycles"][0]["eval"]
    assert any(id.startswith("0/eval/") for id in control.generator.from_adapter) == draws
    first, second, *_ = read_updates(control.folder.path, 1)
    assert {f"1/{id}/0" in control.generator.from_adapter for id in first["prompts"]} == {draws}
    assert all(f"1/{id}/0" in control.generator.from_adapter for id in second["prompts"])


def test_a_loss_that_is_no_number_names_the_model_before(tmp_path):
    class Diverging(FakeTrainer):
        async def update(self, *arguments):
            if len(self.updates) == 2:
                raise LossNotFinite("loss is nan")
            await super().update(*arguments)

    with pytest.raises(LossNotFinite, match=r"loss is nan.*cycle_1_update_2"):
        play(make_small(tmp_path / "run", trainer=Diverging()))
    assert (tmp_path / "run/cycle_1_update_2/optimizer.pt").exists()


def test_updates_without_anything_to_learn_are_warned_of_early(tmp_path, caplog):
    run = make_small(tmp_path / "run", Following(lambda *_: "bad"), num_cycles=1, prompts_per_update=1)
    statistics = play(run)
    assert (
        "0 of the 16 samples of the last 4 updates are correct, too few to learn from. Left out: 16 wrong"
        in caplog.text
    )
    assert statistics["cycles"][1]["trained"] is False


def test_a_large_set_is_spread_over_several_cycles(tmp_path):
    run = make_small(tmp_path / "run", num_cycles=4, prompts_per_cycle=5, prompts_per_update=2)
    play(run)
    generated = [{id for u in read_updates(run.folder.path, cycle) for id in u["prompts"]} for cycle in (1, 2, 3, 4)]
    assert generated[0] | generated[1] == generated[2] | generated[3] == set(TRAINED)
    assert [len(ids) for ids in generated] == [5] * 4
    assert generated[0] != generated[2], "in another order each time"
    at_once = make_run(tmp_path / "at-once", prompts_per_cycle=5, num_cycles=2)
    assert [e["samples"] for e in play(at_once)["cycles"][1:]] == [20, 20]


def test_the_first_update_goes_on_from_a_forecast_and_the_others_sample_anew(tmp_path):
    generator = Following()
    run = make_small(tmp_path / "run", generator, num_cycles=1)
    asyncio.run(forecast(run, 60))
    assert len(generator.requests) == 40
    run.folder.close()
    generator.loaded.clear()
    play(make_small(tmp_path / "run", generator, num_cycles=1))
    generated = Counter(r.id for r in generator.requests if "/eval/" not in r.id)
    first, *others = read_updates(tmp_path / "run", 1)
    assert {generated[f"1/{id}/{i}"] for id in first["prompts"] for i in range(4)} == {1}
    assert {generated[f"1/{id}/{i}"] for u in others for id in u["prompts"] for i in range(4)} == {2}


def test_samples_go_where_a_prompt_is_solved_sometimes(tmp_path):
    """Prompt a is always solved, b and c sometimes, the others never."""

    def answer(request, _):
        id = request.task.id
        return "good" if id == "a" or (id in "bc" and request.index == 0) else "bad"

    run = make_small(tmp_path / "run", Following(answer), num_cycles=13, dynamic_sampling=True)
    statistics = play(run)
    generated = {
        c: {id: n for u in read_updates(run.folder.path, c) for id, n in u["prompts"].items()} for c in range(1, 14)
    }
    assert set(generated[1].values()) == {4}
    later = [generated[cycle] for cycle in range(2, 14)]
    assert all(sum(samples.values()) <= 40 for samples in later)
    assert all(4 < samples["b"] <= 12 for samples in later)
    assert sum("a" in samples for samples in later) == 3
    assert sum("j" in samples for samples in later) == 4
    assert statistics["cycles"][-1]["complete"]


def test_dynamic_sampling_leaves_no_cycle_without_prompts(tmp_path):
    run = make_small(tmp_path / "run", Following(lambda *_: "good"), num_cycles=4, dynamic_sampling=True, held_out={})
    run.tasks = {"a": prompt("a")}
    assert [entry["samples"] for entry in play(run)["cycles"][1:]] == [4] * 4


def test_relative_weights_teach_from_both_outcomes_and_leave_out_prompts_without_a_difference(tmp_path):
    generator = Following(lambda request, _: "good" if request.task.id == "a" or request.index == 0 else "bad")
    run = make_small(tmp_path / "run", generator, num_cycles=1, objective="rloo", prompts_per_update=10)
    statistics = play(run)
    rows = [json.loads(line) for line in (tmp_path / "run/cycle_1_kept.jsonl").read_text().splitlines()]
    assert {(row["id"][4:], row["weight"]) for row in rows} == {("0", 1.0), *((str(i), -1 / 3) for i in (1, 2, 3))}
    assert statistics["cycles"][1]["left_out"] == {"all_alike": 4}


@pytest.mark.parametrize(("samples", "prompts", "size"), [(4, 1000, 32), (2, 1000, 64), (4, 250, 25), (4, 99, 16)])
def test_an_update_has_128_samples_while_a_cycle_keeps_ten_updates(samples, prompts, size):
    config = RaftConfig.model_validate({"raft": {"samples_per_prompt": samples}})
    assert decide_update_size(config, prompts, False, None).raft.prompts_per_update == size


@pytest.mark.parametrize(("ratio", "prompts", "told"), [(0.1, 100, True), (0.1, 5, False), (0.03, 100, False)])
def test_a_warm_up_that_on_policy_updates_do_not_have_is_warned_of(caplog, ratio, prompts, told):
    decide_update_size(RaftConfig.model_validate({"training": {"warmup_ratio": ratio}}), prompts, False, None)
    assert ("training.warmup_ratio has no effect" in caplog.text) == told


@pytest.mark.parametrize(("prompts", "told"), [(100, False), (5, True)])
def test_settings_of_small_updates_are_named_if_a_cycle_turns_out_to_be_one(caplog, prompts, told):
    decide_update_size(RaftConfig.model_validate({"training": {"average_steps": 9}}), prompts, False, None)
    assert ("training.average_steps has no effect" in caplog.text) == told


def test_with_a_device_each_the_next_prompts_are_generated_before_the_last_ones_have_their_verdicts(tmp_path):
    class Late(FakeVerifier):
        async def verify(self, sample, prompt):
            async with asyncio.timeout(30):
                while len(run.generator.requests) < 20:  # those of two updates
                    await asyncio.sleep(0)
            return await super().verify(sample, prompt)

    run = make_small(tmp_path / "run", verifier=Late(), overlaps=True, num_cycles=1, held_out={})
    assert play(run)["cycles"][1]["samples"] == 40


def test_the_statistics_and_the_ending_say_where_the_time_went(tmp_path):
    run = make_small(tmp_path / "run")
    seconds = play(run)["run"]["seconds"]
    assert {"generate", "wait", "train", "swap", "proofs", "evaluate"} < set(seconds)
    assert sum(seconds.values()) == pytest.approx(2 * seconds["wall_clock"])


def test_prompts_are_counted_by_how_often_they_are_solved(tmp_path):
    def answer(request, _):
        number = int(request.task.id)
        return "good" if number < 40 or (number < 70 and request.index) else "bad"

    run = make_small(tmp_path / "run", Following(answer), num_cycles=1, prompts_per_update=10, held_out={})
    run.tasks = {str(number): prompt(str(number)) for number in range(120)}
    statistics = play(run)
    assert statistics["cycles"][1]["outcomes"] == {"always": 40, "sometimes": 30, "never": 50}
    assert "| 40/30/50 |" in markdown(statistics)


@pytest.mark.parametrize("size", [12, "all"])
def test_a_restart_with_less_memory_keeps_the_update_size_that_the_run_began_with(tmp_path, size):
    folder = make_run(tmp_path / "run").folder
    config = RaftConfig()
    assert keep_update_size(config, folder).raft.prompts_per_update == "auto"

    folder.statistics["run"]["identity"] = {"raft": {"prompts_per_update": size}}
    folder.save()
    restarted = decide_update_size(keep_update_size(config, folder), 500, False, None, gpu_engines=1)
    assert restarted.raft.prompts_per_update == size
