"""A run on a library tests the starting model with better prompts, and sets the results beside the trained model."""

from dataclasses import replace

from haloforge.config.deadline import Deadline
from haloforge.core.records import Turn
from haloforge.judge.provenance import Changes
from haloforge.run.loop.baselines import Baselines
from haloforge.run.loop.remeasuring import _set_aside_outdated
from tests.support.fake_runs import FakeClock, Following, make_run, play, read_ending
from tests.support.fakes import prompt

TEST = {f"t{number}": prompt(f"t{number}") for number in range(80)}


def make(path, solved, names=("examples", "docs"), docs="docs", on_answer=lambda: None):
    """Make a run in which each prompt or model solves the first `solved[...]` test tasks."""

    def answer(request, served):
        on_answer()
        if request.task.id not in TEST:
            return "good"
        shown = request.task.before[0].text.split()[0] if request.task.before else None
        return "good" if int(request.task.id[1:]) < solved[shown or ("trained" if request.cycle else "base")] else "bad"

    run = make_run(path, Following(answer), held_out={"heldout": TEST}, num_cycles=1)
    run.config = run.config.with_values({"evaluation.samples": 0})
    shown = {"examples": "examples", "docs": docs}
    prompts = {
        name: {id_: replace(task, before=(Turn("system", shown[name]),)) for id_, task in TEST.items()}
        for name in names
    }
    run.baselines = Baselines(prompts, has_twin={id_: int(id_[1:]) < 20 for id_ in TEST})
    run.baselines.record(run.folder)
    return run


def count_prompted(run):
    return sum(bool(request.task.before) for request in run.generator.requests)


SOLVED = {"base": 4, "docs": 8, "examples": 30, "trained": 60}


def test_the_summary_tests_the_trained_model_against_the_better_prompt_and_reports_new_tasks_apart(tmp_path):
    play(make(tmp_path, SOLVED))
    _, scores, verdict, new, *_ = read_ending(tmp_path).splitlines()
    assert scores == (
        "Prompt or training: starting model 4 of 80 (5%); with the nearest docs 8 of 80 (10%); "
        "with the nearest solved examples 30 of 80 (38%); trained model 60 of 80 (75%)."
    )
    assert verdict.startswith("Training beats the better prompt, the starting model with the nearest solved examples")
    assert "30 won and 0 lost is significant" in verdict
    assert new.startswith("On the 60 test tasks")
    assert new.endswith("examples 10 of 60 (17%); trained model 40 of 60 (67%).")


def test_the_summary_says_if_a_prompt_is_as_good_and_which_was_not_tried(tmp_path):
    play(make(tmp_path, SOLVED | {"examples": 58}, names=["examples"]))
    ending = read_ending(tmp_path)
    assert "A prompt is as good as training" in ending
    assert "benchmark run --few-shot FILE" in ending
    assert "Docs in the prompt were not tried: name them with --docs PATH" in ending


def test_a_prompt_is_answered_again_only_if_it_has_changed_and_a_new_judge_scores_it_again(tmp_path):
    play(make(tmp_path, SOLVED))

    rejudged = make(tmp_path, SOLVED)
    _set_aside_outdated(rejudged.folder, Changes({"judge": ()}))
    assert not list(tmp_path.glob("cycle_0_with_*_verified.jsonl"))
    scores = play(rejudged)["run"]["baselines"]["scores"]
    assert (count_prompted(rejudged), sum(scores["docs"].values())) == (0, 8)

    edited = make(tmp_path, SOLVED | {"docs": 9}, docs="docs edited")
    scores = play(edited)["run"]["baselines"]["scores"]
    assert (count_prompted(edited), sum(scores["docs"].values())) == (80, 9)


def test_a_short_time_limit_gives_the_prompts_a_fifth_and_a_later_command_the_rest(tmp_path, monkeypatch):
    clock = FakeClock(monkeypatch)

    def take_a_second():
        clock.now += 1

    run = make(tmp_path, SOLVED, on_answer=take_a_second)
    run.deadline = Deadline.after(480)
    assert play(run)["best_cycle"] == 1
    assert 70 <= count_prompted(run) <= (480 - 80) / 5
    assert "of the 80 test tasks were measured with the nearest docs" in read_ending(tmp_path)

    later = make(tmp_path, SOLVED)
    play(later)
    assert count_prompted(run) + count_prompted(later) == 160
