"""Rows of reasoning-gym are judged by its scorers. tests/agreement/reasoning_gym_rows.py tries all of its kinds."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import MissingTool
from haloforge.judge.importers.guesses.gym_rows import SCORED_KINDS
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.kinds.answer.mathematics import gym
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.judge.verifiers import get_verifier

pytestmark = pytest.mark.xdist_group("gym")


def make_row(kind, answer, **metadata):
    return {"question": "?", "answer": answer, "metadata": {"source_dataset": kind, **metadata}}


COUNTDOWN = make_row("countdown", "94*4 - 61 - 6", numbers=[94, 4, 61, 6], target=309)
PUZZLE = make_row("puzzle24", "8*3*(2-1)", numbers=[8, 3, 2, 1])
INTEGRAL = make_row("simple_integration", "x**2 + C", variable="x", integrand="2*x")
COLOURS = make_row("graph_color", None, puzzle={"vertices": [0, 1], "edges": [[0, 1]], "color_options": [1, 2]})
SUM = make_row("chain_sum", "72")
SORTING = make_row("word_sorting", "a, b, c", sorted_words=["a", "b", "c"])


@pytest.fixture(scope="module")
def verifier():
    pytest.importorskip("reasoning_gym")
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


@pytest.mark.parametrize(
    ("row", "reply", "passes"),
    [
        (COUNTDOWN, "4*94 - 6 - 61", True),
        (COUNTDOWN, "<think>309?</think><answer>4*94 - 6 - 61</answer>", True),
        (COUNTDOWN, "We multiply first.\nFinal answer: **4*94 - 6 - 61**", True),
        (COUNTDOWN | {"metadata": json.dumps(COUNTDOWN["metadata"])}, "\\boxed{4*94 - 6 - 61}", True),
        (COUNTDOWN, "309", False),
        (COUNTDOWN, "", False),
        (PUZZLE, "(2-1)*3*8", True),
        (PUZZLE, "6*4*1*1", False),
        (INTEGRAL, "x*x + 7", True),
        (INTEGRAL, "integrate(2*x, x)", False),
        (INTEGRAL, "print(True) or exit()", False),
        (COLOURS, '{"0": 2, "1": 1}', True),
        (COLOURS, '{"0": 1, "1": 1}', False),
        (SUM, "Adding them gives 72 in all.", True),
        (SUM, "172", False),
        (SORTING, "a,b,c", True),
        (SORTING, "a, c, b", False),
        (make_row("game_of_life_halting", "True"), "False", False),
        (make_row("coin_flip", "0.9375"), "0", False),
    ],
)
def test_an_answer_passes_if_it_gets_the_full_score(verifier, row, reply, passes):
    task = parse_prompt(row)
    assert parse_prompt(format_prompt_row(task)) == task
    result = verifier.verify(reply, task)
    assert (result.status, result.reward) == (("passed", 1.0) if passes else ("wrong_answer", 0.0)), result.details


def test_a_row_whose_metadata_is_incomplete_blames_no_answer(verifier):
    task = parse_prompt(make_row("countdown", COUNTDOWN["answer"]))
    assert verifier.verify("4*94 - 6 - 61", task).status == "unknown"
    assert verifier.verify("a, b, c", parse_prompt(make_row("word_sorting", "a, b, c"))).success


def test_without_the_package_only_kinds_with_several_answers_are_refused(monkeypatch):
    monkeypatch.setattr(gym, "find_flavour", lambda: None)
    verifier = get_verifier("math")
    with pytest.raises(MissingTool, match=r"(?s)several right answers.*haloforge\[reasoning-gym\]"):
        verifier.check([parse_prompt(COUNTDOWN)])
    verifier.check([parse_prompt(SUM)])
    assert verifier.verify("72", parse_prompt(SUM)).success


def test_the_listed_kinds_are_those_with_a_scorer_of_their_own():
    pytest.importorskip("reasoning_gym")
    from reasoning_gym.dataset import ProceduralDataset
    from reasoning_gym.factory import DATASETS

    own = {name for name, (kind, _) in DATASETS.items() if kind.score_answer is not ProceduralDataset.score_answer}
    assert own - {"composite", "coin_flip", "game_of_life_halting", "gsm_symbolic"} == SCORED_KINDS
