"""Which cycles learn from references, and which model is measured and delivered."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

import pytest

from haloforge.config import recipe
from haloforge.config.raft import EvaluationBlock, RaftEarlyStoppingBlock
from haloforge.core.errors import RunStopped
from haloforge.progress.listeners import format_counts
from haloforge.progress.stages import ProgressListener
from haloforge.run.loop import evaluation
from haloforge.run.loop.final_model import wins_validation
from haloforge.trainer.plan import UpdatePlan, plan_part, plan_steps
from tests.support.fake_references import TASKS, make
from tests.support.fake_runs import play, read_ending, read_updates, results
from tests.support.fakes import CutOff, FakeVerifier, prompt, read_adapter


def list_kinds(statistics):
    return [entry.get("references", "raft") for entry in statistics["cycles"][1:]]


def list_trained(run, cycle):
    return {id_.split("/")[1] for number, ids, _ in run.trainer.updates if number == cycle for id_ in ids}


@pytest.mark.parametrize(
    ("skills", "kinds", "best"),
    [
        ((0.1, 0.4, 0.6, 0.7, 0.9), ["kept", "kept", "kept", "raft"], 4),
        ((0.1, 0.6, 0.6, 0.6, 0.6), ["kept", "kept", "raft", "raft"], 2),
        ((0.1, 0.6, 0.3, 0.5, 0.4), ["kept", "dropped", "raft", "raft"], 1),
        ((0.1, 0.5, 0.5, 0.57, 0.55, 0.53, 0.51, 0.49, 0.47), ["kept", "kept", *["raft"] * 6], range(3, 6)),
        ((0.3, 0.2, 0.3, 0.3), ["dropped", "raft", "raft"], 0),
        ((0.3, 0.3, 0.6), ["dropped", "raft"], 2),
        ((0.1, 0.6, 0.9), ["kept", "raft"], 2),
        ((0.1, 0.6), ["raft"], 1),
    ],
)
def test_validation_decides_how_long_references_are_learned_and_which_stage_is_delivered(tmp_path, skills, kinds, best):
    statistics = play(make(tmp_path, skills))
    assert list_kinds(statistics) == kinds
    assert statistics["best_cycle"] in (best if isinstance(best, range) else [best])
    said = "the model was trained on the tasks' references" in read_ending(tmp_path)
    assert said == ("kept" in kinds)


@pytest.mark.parametrize(
    ("skills", "kinds", "best"),
    [
        ((0.0, 0.0, 0.4, 0.4), ["kept", "kept", "raft"], 2),
        ((0.3, 0.3, 0.3, 0.3), ["dropped", "dropped", "raft"], 0),
        ((0.3, 0.2, 0.3, 0.3), ["dropped", "raft", "raft"], 0),
        ((0.3, 0.3, 0.3), ["dropped", "raft"], 0),
    ],
)
def test_a_trial_on_a_small_part_of_the_references_only_has_to_lose_nothing(tmp_path, monkeypatch, skills, kinds, best):
    monkeypatch.setattr(recipe, "TRIAL_REFERENCES", 100)
    statistics = play(run := make(tmp_path, skills))
    assert (list_kinds(statistics), statistics["best_cycle"]) == (kinds, best)
    first = next(request.id for request in run.generator.requests if request.for_training)
    assert run.generator.from_adapter[first] == (read_adapter(tmp_path / "cycle_2_final") if best else 0)
    assert run.trainer.restored[0] == (tmp_path / "cycle_2_final" if best else None)


def test_early_stopping_leaves_the_references_to_validation(tmp_path, monkeypatch):
    monkeypatch.setattr(recipe, "TRIAL_REFERENCES", 100)
    run = make(tmp_path, (0.0, 0.0, 0.6, 0.6, 0.6, 0.9, 0.9))
    run.config.early_stopping = RaftEarlyStoppingBlock(enabled=True, patience=1)
    assert list_kinds(play(run)) == ["kept", "kept", "kept", "raft"]


def test_a_run_that_gives_up_after_dropped_references_is_not_told_to_go_on(tmp_path):
    run = make(tmp_path, (0.3, 0.1, 0.3, 0.3))
    answer = run.generator.answer
    run.generator.answer = lambda request, served: "bad" if request.for_training else answer(request, served)
    with pytest.raises(RunStopped):
        play(run)
    assert "let the run go on" not in read_ending(tmp_path, state="stopped")


def test_only_references_that_pass_are_learned_and_raft_goes_on_gently_from_their_average(tmp_path):
    statistics = play(run := make(tmp_path, (0.1, 0.6, 0.6, 0.9)))
    validation = set(statistics["run"]["validation"])
    assert len(validation) == 60
    assert sum(len(row["prompts"]) for row in read_updates(tmp_path, 1)) == 256
    assert list_trained(run, 2) == {id_ for id_ in TASKS.keys() - validation if not id_.endswith("0")}
    assert not list_trained(run, 3) & validation
    assert {request.cycle for request in run.generator.requests if request.for_training} == {3}
    assert {cycle: rate for cycle, _, rate in run.trainer.updates} == {1: 0.001, 2: 0.00085, 3: 0.00025}
    first = next(request.id for request in run.generator.requests if request.for_training)
    assert run.generator.from_adapter[first] == read_adapter(tmp_path / "cycle_2_final")
    assert run.trainer.restored[0] == tmp_path / "cycle_2_final"


def test_after_references_that_harm_raft_goes_on_from_the_start(tmp_path):
    validation = play(run := make(tmp_path, (0.3, 0.1, 0.3)))["run"]["validation"]
    assert {id_ for row in read_updates(tmp_path, 2) for id_ in row["prompts"]} == TASKS.keys() - validation
    first = next(request.id for request in run.generator.requests if request.for_training)
    assert (run.generator.from_adapter[first], run.trainer.restored, run.trainer.updates[-1][2]) == (
        0,
        (None,) * 2,
        0.001,
    )
    assert not (tmp_path / "cycle_1_eval_samples.jsonl").exists()


def test_a_held_out_set_named_validation_spares_the_training_prompts_and_is_answered_once(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.9))
    run.held_out = {"validation": {str(n): replace(prompt(str(n)), text="other") for n in range(0, 100, 5)}}
    statistics = play(run)
    assert [(entry["validation"], entry["eval"]["validation"]["greedy"]) for entry in statistics["cycles"]] == [
        (rate, rate) for rate in (0.1, 0.6, 0.9)
    ]
    assert {id_ for row in read_updates(tmp_path, 2) for id_ in row["prompts"]} == TASKS.keys()
    asked = [request for request in run.generator.requests if "/eval/" in request.id and not request.temperature]
    assert (len(asked), {request.prompt.text for request in asked}) == (60, {"other"})


@pytest.mark.parametrize(
    ("skills", "kind", "best"),
    [((0.1, 0.6, 0.1), "kept", 1), ((0.6, 0.6, 0.1), "kept", 1), ((0.6, 0.1, 0.1), "dropped", 0)],
)
def test_a_handful_of_validation_prompts_drops_only_what_loses(tmp_path, skills, kind, best):
    run = make(tmp_path, skills)
    run.held_out = {"validation": {id_: replace(prompt(id_), text="other") for id_ in ("0", "50", "99")}}
    assert (list_kinds(statistics := play(run)), statistics["best_cycle"]) == ([kind, "raft"], best)


@pytest.mark.parametrize(
    ("count", "won", "lost", "wins"),
    [(15, 1, 1, True), (16, 1, 1, False), (16, 2, 1, True), (31, 1, 2, False), (32, 3, 1, False), (32, 4, 1, True)],
)
def test_the_lead_that_validation_asks_for_grows_with_its_prompts(count, won, lost, wins):
    later, earlier = {n: n < won for n in range(count)}, {n: n >= count - lost for n in range(count)}
    assert wins_validation(later, earlier) == wins


@pytest.mark.parametrize("later", [{}, {"a": False}])
def test_validation_without_a_verdict_or_a_solved_prompt_keeps_nothing(later):
    assert not wins_validation(later, {"a": False})


@pytest.mark.parametrize(("skills", "moment"), [((0.1, 0.6, 0.3), "after cycle 1"), ((0.3, 0.1, 0.3), "after cycle 2")])
def test_the_ending_judges_the_delivered_model_or_says_that_it_does_not(tmp_path, skills, moment):
    play(make(tmp_path, skills))
    lines = read_ending(tmp_path).splitlines()
    assert moment in lines[0]
    assert (f"the first line is about {tmp_path}/cycle_2_final, which was not chosen" in lines) == ("2" in moment)


def test_the_ending_leaves_out_the_held_out_set_that_chose_the_model(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.3))
    sets = {"validation": range(1, 100, 4), "test": range(0, 100, 2)}
    run.held_out = {name: {str(n): replace(prompt(str(n)), text="other") for n in ids} for name, ids in sets.items()}
    play(run)
    assert read_ending(tmp_path).startswith("Better: 60% of 50 held-out tasks are solved after cycle 1, 10% at")


def test_a_few_references_get_steps_beyond_the_warm_up(tmp_path):
    play(run := make(tmp_path, (0.1, 0.6, 0.6)))
    steps = [plan_steps(24, plan_part(UpdatePlan(2e-4, batch_size=4), part)).steps for part in run.trainer.parts]
    assert steps == [12] * 3 + [6] * 4


def test_a_run_ends_well_if_raft_finds_nothing_to_add_to_the_references(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6, 0.6, 0.6, 0.6, 0.6))
    answer = run.generator.answer
    run.generator.answer = lambda request, served: "bad" if request.for_training else answer(request, served)
    statistics = play(run)
    assert (list_kinds(statistics), statistics["best_cycle"]) == (["kept", "kept", "raft", "raft"], 2)
    assert [entry["cycle"] for entry in statistics["cycles"] if "validation" in entry] == [0, 1, 2]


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


@pytest.mark.parametrize("shared", ["text", "reference", "solution"])
def test_no_validation_task_has_the_question_or_the_answer_of_a_trained_one(tmp_path, shared):
    run, problems = make(tmp_path, (0.1, 0.6, 0.6)), {id_: f"problem {int(id_) // 4}" for id_ in TASKS}
    if shared == "solution":
        run.prompts, run.references.texts = {id_: prompt(id_) for id_ in TASKS}, problems
    else:
        run.prompts = {id_: replace(task, **{shared: problems[id_]}) for id_, task in TASKS.items()}
    run.reference_stage.plan_validation()
    validation, trained = run.folder.list_validation(), run.training_prompts.choose(2)
    assert (len(validation), len(trained)) == (60, 340)
    assert not {problems[id_] for id_ in validation} & {problems[id_] for id_ in trained}


def test_two_questions_that_share_any_of_their_references_stay_together(tmp_path):
    run = make(tmp_path, (0.1, 0.6, 0.6))
    run.prompts = {
        id_: replace(task, text=f"question {n // 2}", reference=f"own {n}" if n % 2 else f"shared {n // 4}")
        for n, (id_, task) in enumerate(TASKS.items())
    }
    run.reference_stage.plan_validation()
    assert [*Counter(int(id_) // 4 for id_ in run.folder.list_validation()).values()] == [4] * 15


@pytest.mark.parametrize("labels", [4, 12])
def test_an_answer_that_many_questions_share_is_both_trained_on_and_validated(tmp_path, labels):
    run = make(tmp_path, (0.1, 0.6, 0.6))
    run.prompts = {id_: replace(task, reference=f"label {int(id_) % labels}") for id_, task in TASKS.items()}
    run.reference_stage.plan_validation()
    for ids in (run.folder.list_validation(), run.training_prompts.choose(2)):
        assert len({run.prompts[id_].reference for id_ in ids}) == labels


@pytest.mark.parametrize(
    ("skills", "trial"), [((0.1, 0.6, 0.3, 0.9), 256), ((0.3, 0.1, 0.3), 256), ((0.3, 0.3, 0.3, 0.6), 100)]
)
def test_a_run_that_is_interrupted_again_and_again_ends_as_a_whole_one(tmp_path, monkeypatch, skills, trial):
    monkeypatch.setattr(recipe, "TRIAL_REFERENCES", trial)

    class Failing(FakeVerifier):
        async def verify(self, sample, prompt):
            if len(self.asked) == 167:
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
    assert seen[0] == (1, 86), "the first update's references are all verified before its first step"
    assert seen == sorted(seen)
    assert seen[-1] == (256, 256)


def test_references_that_were_only_verified_before_an_interruption_are_still_to_do(tmp_path):
    class Interrupting(ProgressListener):
        def begin(self, stage):
            self.stage = stage

        def row(self, cycle, row):
            if self.stage.update == 2 and self.stage.reached > 86:
                raise CutOff

    for _ in range(2):
        (run := make(tmp_path, (0.1, 0.6, 0.9))).progress = Interrupting()
        with pytest.raises(CutOff):
            play(run)
    stage = run.progress.stage
    stage.started, stage.ended = 0.0, 2.0
    line = format_counts(stage.record())
    assert line.startswith("trained 87/256, verified 171/256, ETA 5:38, ")
    assert line.endswith(", 0.5 samples/s, 0:02")


@pytest.mark.parametrize("settings", [{}, {"prompts": "test.jsonl"}])
@pytest.mark.parametrize(
    ("skills", "measured"),
    [((0.1, 0.4, 0.6, 0.8, 0.8), [0, 3, 4]), ((0.1, 0.6, 0.3, 0.6), [0, 1, 3]), ((0.1, 0.6, 0.6), [0, 1, 2])],
)
def test_a_costly_held_out_set_measures_only_what_the_references_end_with(
    tmp_path, monkeypatch, settings, skills, measured
):
    monkeypatch.setattr(evaluation, "MAX_TIME_SHARE", 0.0)
    run = make(tmp_path, skills)
    run.held_out = {"test": {str(n): prompt(str(n)) for n in range(1000, 1100)}}
    run.config.evaluation = EvaluationBlock(**settings)
    play(run)
    assert run.folder.list_greedy_rates() == [(cycle, skills[cycle]) for cycle in measured]
    assert f"after cycle {measured[1]}," in read_ending(tmp_path).splitlines()[0]


def test_a_held_out_set_that_is_cheap_beside_a_whole_cycle_is_not_so_beside_the_trial(tmp_path, monkeypatch):
    monkeypatch.setattr(evaluation, "MAX_TIME_SHARE", 0.0)
    run = make(tmp_path, (0.1, 0.4, 0.6, 0.8, 0.8))
    run.held_out = {"test": {str(n): prompt(str(n)) for n in range(1000, 1015)}}
    play(run)
    assert [cycle for cycle, _ in run.folder.list_greedy_rates()] == [0, 2, 3, 4]
