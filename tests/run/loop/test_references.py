"""Which cycles are SFT on references, and where RAFT starts after them."""

from __future__ import annotations

from dataclasses import replace

import pytest

from haloforge.config.raft import EvaluationBlock, RaftEarlyStoppingBlock
from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.records import NO_CODE
from haloforge.progress.listeners import format_counts
from haloforge.progress.stages import ProgressListener
from haloforge.run.folders.statistics import make_split
from haloforge.run.loop import evaluation
from haloforge.trainer.plan import UpdatePlan, plan_part, plan_steps
from tests.support.fake_references import TASKS, make
from tests.support.fake_runs import play, read_ending, read_updates, results
from tests.support.fakes import CutOff, FakeVerifier, prompt, read_adapter


def list_kinds(statistics):
    return [entry.get("references", "raft") for entry in statistics["cycles"][1:]]


def list_trained(run, cycle):
    return {id_.split("/")[1] for number, ids, _ in run.trainer.updates if number == cycle for id_ in ids}


def find_first_sampled_adapter(run):
    return run.generator.from_adapter[next(request.id for request in run.generator.requests if request.for_training)]


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("skills", "kinds", "best"),
    [
        ((0.1, 0.4, 0.6, 0.7, 0.9), ["kept", "kept", "kept", "raft"], 4),
        ((0.1, 0.6, 0.3, 0.5, 0.4), ["kept", "dropped", "raft", "raft"], 1),
        ((0.5, 0.2, 0.4, 0.4), ["dropped", "raft", "raft"], 0),
        ((0.3, 0.26, 0.26, 0.6), ["dropped", "dropped", "raft"], 3),
        ((0.3, 0.26, 0.6, 0.6), ["kept", "kept", "raft"], 3),
        ((0.1, 0.6, 0.9), ["kept", "raft"], 2),
        ((0.1, 0.6), ["raft"], 1),
    ],
)
def test_references_get_three_cycles_unless_they_clearly_lose_and_the_best_is_kept(tmp_path, skills, kinds, best):
    statistics = play(make(tmp_path, skills))
    assert (list_kinds(statistics), statistics["best_cycle"]) == (kinds, best)
    said = "the model was fine-tuned on reference solutions" in read_ending(tmp_path)
    assert said == ("kept" in kinds)


def test_a_regression_ends_sft_within_its_cycle_and_raft_starts_from_the_checkpoint_before(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6, 0.6), interval=320)
    answer = run.generator.answer

    def forget_in_update_2(request, served):
        has_forgotten = request.cycle == 1 and len(run.trainer.updates) == 2
        return "bad" if has_forgotten else answer(request, served)

    run.generator.answer = forget_in_update_2
    statistics = play(run)
    assert (list_kinds(statistics), len(read_updates(tmp_path, 1))) == (["kept", "raft", "raft"], 2)
    assert find_first_sampled_adapter(run) == read_adapter(tmp_path / "cycle_1_at_1")
    assert run.trainer.restored[0] == tmp_path / "cycle_1_at_1"
    assert statistics["rollbacks"] == [], "ending SFT uses up none of raft.max_undos"


def test_early_stopping_leaves_the_references_to_validation(tmp_path):
    run = make(tmp_path, (0.0, 0.0, 0.6, 0.6, 0.6, 0.9, 0.9))
    run.config.early_stopping = RaftEarlyStoppingBlock(enabled=True, patience=1)
    assert list_kinds(play(run)) == ["kept", "kept", "kept", "raft"]


def test_a_run_that_gives_up_after_dropped_references_is_not_told_to_go_on(tmp_path):
    run = make(tmp_path, (0.5, 0.1, 0.5, 0.5))
    answer = run.generator.answer
    run.generator.answer = lambda request, served: "bad" if request.for_training else answer(request, served)
    with pytest.raises(RunStopped):
        play(run)
    assert "continue the run" not in read_ending(tmp_path, state="stopped")


def test_only_references_that_pass_are_learned_and_raft_goes_on_at_the_typed_rate_from_their_average(tmp_path):
    play(run := make(tmp_path, (0.1, 0.4, 0.6, 0.9)))
    assert list_trained(run, 1) == list_trained(run, 2) == {id_ for id_ in TASKS if not id_.endswith("0")}
    assert {request.cycle for request in run.generator.requests if request.for_training} == {3}
    assert {cycle: rate for cycle, _, rate in run.trainer.updates} == {1: 0.001, 2: 0.001, 3: 0.001}
    assert find_first_sampled_adapter(run) == read_adapter(tmp_path / "cycle_2_final")
    assert run.trainer.restored[0] == tmp_path / "cycle_2_final"


def test_after_references_that_harm_raft_goes_on_from_the_start_at_the_whole_rate(tmp_path):
    play(run := make(tmp_path, (0.3, 0.1, 0.3)))
    assert find_first_sampled_adapter(run) == 0
    assert run.trainer.restored == (None, None)
    assert run.trainer.updates[-1][2] == 0.001


@pytest.mark.parametrize(
    ("word", "trained_on"),
    [
        ("", "good reference"),
        ("; that is the query", "good reference"),
        (" ```code```", "good ```reference```"),
        (" and no code", "good ```reference```"),
    ],
)
def test_references_lose_their_fence_if_the_model_writes_code_without_one(tmp_path, word, trained_on):
    class Extracting(FakeVerifier):
        async def verify(self, sample, prompt):
            verdict = await super().verify(sample, prompt)
            if "no code" in sample.text:
                return replace(verdict, success=False, status=NO_CODE, code="")
            return replace(verdict, code=sample.text.partition(";")[0])  # as for SQL

    run = make(tmp_path, (0.1, 0.6, 0.6), word)
    run.verifier = Extracting()
    play(run)
    assert {row["completion"] for row in run.folder.rows(1, "kept").read()} == {trained_on}


def test_a_reference_beyond_the_token_limit_counts_as_truncated(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6))
    run.config = run.config.with_values({"generation.max_new_tokens": 5})
    run.references.render = lambda task: ([1], [2] * (6 if task.id == "1" else 5), None)
    run.folder.statistics["run"]["bare_references"] = False
    play(run)
    assert {"1", "2"} & list_trained(run, 1) == {"2"}


def test_the_engine_sleeps_through_a_cycle_on_references(tmp_path):
    async def wake():
        woken_after.append(len(run.trainer.updates))

    run = make(tmp_path, (0.1, 0.6, 0.6))
    woken_after = []
    run.generator.wake = wake
    play(run)
    assert sorted(set(woken_after)) == [0, 4, 5, 6, 7]


def name_validation_set(run, tasks):
    run.held_out = {"validation": tasks, "test": {str(n): prompt(str(n)) for n in range(2000, 2100, 4)}}
    run.validation = tasks
    run.folder.statistics["run"]["split"] = make_split() | {"validation_set": "validation"}


def test_a_named_validation_set_is_answered_once_and_left_out_of_the_last_lines(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.3))
    name_validation_set(run, run.validation)
    statistics = play(run)
    rates = [(entry["validation"], entry["eval"]["validation"]["greedy"]) for entry in statistics["cycles"]]
    assert rates == [(rate, rate) for rate in (0.1, 0.6, 0.3)]
    greedy = [request for request in run.generator.requests if not request.temperature]
    assert sum(request.task.id in run.validation for request in greedy) == 3 * len(run.validation)
    assert read_ending(tmp_path).startswith("Better: 60% of 25 held-out tasks are solved after cycle 1, 12% before")


def test_a_run_that_selects_the_start_point_says_so_first(tmp_path):
    play(make(tmp_path, (0.5, 0.1, 0.3)))
    assert read_ending(tmp_path).splitlines()[0] == (
        "No gain: final_model is the starting model. Of the validation tasks, 30% are solved after cycle 2, 50% before."
    )


def test_references_are_not_tried_without_validation_tasks(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6))
    run.validation = {}
    assert list_kinds(play(run)) == ["raft", "raft"]


def test_a_few_references_get_steps_beyond_the_warm_up(tmp_path):
    play(run := make(tmp_path, (0.1, 0.6, 0.6)))
    steps = [plan_steps(24, plan_part(UpdatePlan(2e-4, batch_size=4), part)).steps for part in run.trainer.parts]
    assert steps == [8] * 4 + [6] * 3


def test_a_run_ends_well_if_raft_finds_nothing_to_add_to_the_references(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6, 0.6, 0.6, 0.6, 0.6))
    answer = run.generator.answer
    run.generator.answer = lambda request, served: "bad" if request.for_training else answer(request, served)
    statistics = play(run)
    assert (list_kinds(statistics), statistics["best_cycle"]) == (["kept", "kept", "kept", "raft", "raft"], 3)


@pytest.mark.parametrize(
    ("words", "setting", "first"),
    [
        ("\n<think>so", "auto", "raft"),
        ("\n<thought>so</thought>", "auto", "raft"),
        ("\n<think>so", True, "kept"),
        (' text.split("</think>")', "auto", "kept"),
    ],
)
def test_a_model_that_thinks_is_not_taught_bare_answers_unasked(tmp_path, words, setting, first):
    assert list_kinds(play(make(tmp_path, (0.1, 0.6, 0.6), words, references=setting)))[0] == first


@pytest.mark.parametrize(("bare", "first"), [({}, "kept"), ({"1": "good"}, "raft")])
def test_a_model_that_thinks_learns_from_references_that_all_think(tmp_path, bare, first):
    run = make(tmp_path, (0.1, 0.6, 0.6), "\n<think>so")
    run.references.texts = dict.fromkeys(TASKS, "good\n<think>so</think>") | bare
    assert list_kinds(play(run))[0] == first


@pytest.mark.parametrize("skills", [(0.1, 0.6, 0.3, 0.9), (0.5, 0.1, 0.3)])
def test_a_run_that_is_interrupted_again_and_again_ends_as_a_whole_one(tmp_path, skills):
    class Failing(FakeVerifier):
        async def verify(self, sample, prompt):
            if len(self.asked) == 67:
                raise CutOff
            return await super().verify(sample, prompt)

    whole = play(make(tmp_path / "whole", skills))
    for _ in range(20):
        (run := make(tmp_path / "cut", skills)).verifier = Failing()
        try:
            cut = play(run)
            break
        except CutOff:
            continue
    assert (list_kinds(cut), cut["best_cycle"]) == (list_kinds(whole), whole["best_cycle"])
    ours, theirs = ({k: v for k, v in results(tmp_path / n).items() if "verified" not in k} for n in ("cut", "whole"))
    assert ours.keys() == theirs.keys()
    assert [name for name in ours if "kept" not in name and ours[name] != theirs[name]] == []


def test_a_control_learns_the_same_references_and_then_ignores_the_verdicts(tmp_path):
    play(make(tmp_path / "run", (0.1, 0.6, 0.3, 0.9)))
    control = make(tmp_path / "control", (0.1, 0.1, 0.9, 0.1), selection="uniform")
    control.control_of = tmp_path / "run"
    assert list_kinds(play(control)) == ["kept", "dropped", "raft"]
    ours, theirs = ([read_adapter(tmp_path / name / f"cycle_{n}_final") for n in (1, 3)] for name in ("control", "run"))
    assert [one == other for one, other in zip(ours, theirs, strict=True)] == [True, False]


def test_a_control_without_the_references_of_its_real_run_is_refused(tmp_path):
    play(make(tmp_path / "run", (0.1, 0.6, 0.6)))
    control = make(tmp_path / "control", (0.1, 0.6, 0.6), selection="uniform")
    control.control_of = tmp_path / "run"
    control.references = None
    with pytest.raises(BadInput, match="is SFT on reference solutions, but this command has none"):
        play(control)


def test_the_progress_of_references_is_that_of_their_training(tmp_path):
    class Watching(ProgressListener):
        def begin(self, stage):
            self.stage = stage

        def row(self, cycle, row):
            if self.stage.name == "learn references":
                seen.append((self.stage.reached, self.stage.done))

    run, seen = make(tmp_path, (0.1, 0.6, 0.9)), []
    run.progress = Watching()
    play(run)
    assert seen[0] == (1, 30), "the first update's references are all verified before its first step"
    assert seen == sorted(seen)
    assert seen[-1] == (120, 120)


def test_references_that_were_only_verified_before_an_interruption_are_still_to_do(tmp_path):
    class Interrupting(ProgressListener):
        def begin(self, stage):
            self.stage = stage

        def row(self, cycle, row):
            if self.stage.update == 2 and self.stage.reached > 30:
                raise CutOff

    for _ in range(2):
        (run := make(tmp_path, (0.1, 0.6, 0.9))).progress = Interrupting()
        with pytest.raises(CutOff):
            play(run)
    stage = run.progress.stage
    stage.started, stage.ended = 0.0, 2.0
    line = format_counts(stage.record())
    assert line.startswith("trained 31/120, verified 60/120, ETA 2:58, ")
    assert line.endswith(", 0.5 samples/s, 0:02")


def test_a_costly_test_set_is_not_measured_after_each_cycle_on_references(tmp_path, monkeypatch):
    monkeypatch.setattr(evaluation, "MAX_TIME_SHARE", 0.0)
    run = make(tmp_path, (0.1, 0.4, 0.8, 0.6, 0.6))
    run.held_out = {"test": {str(n): prompt(str(n)) for n in range(2000, 2100)}}
    run.config.evaluation = EvaluationBlock(prompts="test.jsonl")
    statistics = play(run)
    assert [entry["cycle"] for entry in statistics["cycles"] if "eval" in entry] == [0, 2, 4]
    assert "80% of 100 held-out tasks are solved after cycle 2," in read_ending(tmp_path).splitlines()[0]


def test_a_trial_that_an_earlier_release_began_keeps_its_updates_and_trains_on_the_rest(tmp_path):
    class Interrupting(ProgressListener):
        def row(self, cycle, row):
            if len(first.trainer.updates) == 1:
                raise CutOff

    first = make(tmp_path, (0.1, 0.6, 0.6), prompts_per_update=25)
    first.progress = Interrupting()
    with pytest.raises(CutOff):
        play(first)
    play(make(tmp_path, (0.1, 0.6, 0.6)))
    updates = read_updates(tmp_path, 1)
    assert [len(row["prompts"]) for row in updates] == [24, 32, 32, 32]
    assert {id_ for row in updates for id_ in row["prompts"]} == TASKS.keys()
