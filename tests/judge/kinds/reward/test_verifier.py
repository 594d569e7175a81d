"""Reward functions as TRL and verl call them: what they get, and what becomes of their results."""

import json
import math
from contextlib import closing
from functools import partial

import numpy as np
import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.reward.verifier import make_verifier_class
from haloforge.judge.tasks.prompts import parse_task, read_prompts
from haloforge.rewards import run_in_sandbox
from tests.support.paths import ROOT

ROW = {"id": "sum", "prompt": "2 + 2?", "solution": "4", "tests": ["is short"], "language": "French"}
CHAT = [{"role": "system", "content": "Be brief."}, {"role": "user", "content": "2 + 2?"}]


def score(reward, texts=("4", "five"), row=ROW, **arguments):
    verifier = make_verifier_class(reward, "reward", __name__)(**arguments)
    task = parse_task(row, keep_unread="all")
    verifier.check([task])
    return verifier.score([Answer(text, task, token_ids=tuple(text.encode())) for text in texts])


def rewards(*arguments, **keywords):
    return [result.reward for result in score(*arguments, **keywords)]


def test_a_function_for_trl_gets_one_batch_with_the_columns_as_they_stand():
    calls = []

    def record(**keywords):
        calls.append(keywords)
        keywords["log_extra"]("length", np.array([1, 4, 1]))
        return np.array([3, -7.5, 3])

    results = score(record, ["4", "five", "4"])

    (call,) = calls
    assert call["completions"] == ["4", "five", "4"]
    assert call["prompts"] == ["2 + 2?"] * 3
    assert call["completion_ids"][1] == list(b"five")
    assert (call["solution"], call["tests"][0], call["language"][0]) == (["4"] * 3, ["is short"], "French")
    assert [(result.status, result.reward) for result in results] == [("scored", 3), ("scored", -7.5), ("scored", 3)]
    assert results[1].metadata == {"logged": {"length": 4}}


def test_messages_go_to_a_function_if_the_row_has_them_or_the_setting_says_so():
    def chat_only(prompts, completions):
        return [len(prompt) + len(answer[0]["content"]) for prompt, answer in zip(prompts, completions, strict=True)]

    assert rewards(chat_only, row={"prompt": CHAT}) == [3, 6]
    assert rewards(chat_only, chat=True) == [2, 5]
    assert "chat=true" in score(chat_only)[0].error


def test_a_function_for_verl_gets_only_the_keywords_that_it_takes():
    def compute_score(solution_str, ground_truth, bonus=0):
        return {"score": bonus + (1 if solution_str == ground_truth else -1), "acc": np.bool_(solution_str == "4")}

    def batched(data_sources, solution_strs, extra_infos):
        return [extra_infos[0]["index"] * len(text) for text in solution_strs if data_sources[0] == "sums"]

    row = {"prompt": CHAT, "data_source": "sums", "reward_model": {"ground_truth": "4"}, "extra_info": {"index": 2}}
    assert rewards(compute_score, row=row, bonus=10) == [11, 9]
    assert score(compute_score, row=row)[0].metadata == {"logged": {"acc": True}}
    assert rewards(batched, row=row) == [2, 8]


def test_several_are_summed_with_weights_and_one_that_abstains_adds_nothing():
    async def first(completions):
        return [1, None, None]

    async def second(solution_str, scale):
        return math.nan if solution_str == "c" else scale

    results = score([first, (partial(second, scale=4), -0.5)], ["a", "b", "c"])
    assert [(result.status, result.reward) for result in results] == [("scored", -1), ("scored", -2), ("unknown", None)]
    assert results[0].details == "first 1, second 4"


def test_a_function_that_changes_a_column_harms_no_later_call():
    def greedy(completions, tests):
        return [len(listed.pop()) for listed in tests]

    assert rewards([greedy, greedy]) == [16, 16]


@pytest.mark.parametrize(
    ("result", "words"),
    [([1], "1 rewards for 2"), (1.0, "expected a list"), (["1", "2"], "type str"), ([math.inf, 0], "finite")],
)
def test_a_strange_result_is_named_with_its_task(result, words):
    for lost in score(lambda completions: result):
        assert lost.status == "infra_error"
        assert "on task 'sum'" in lost.details
        assert words in lost.error


def test_what_cannot_work_is_refused_before_any_call():
    with pytest.raises(BadInput, match="needs 'answer', which task 'sum' lacks; its columns are 'id', 'prompt'"):
        score(lambda completions, answer: [])
    with pytest.raises(BadInput, match="needs 'ground_truth'"):
        score(lambda solution_str, ground_truth: 0)
    with pytest.raises(BadInput, match="does not take 'bonus'"):
        score(lambda completions: [], bonus=1)
    with pytest.raises(BadInput, match="weight of <lambda> is 'half'"):
        score([(lambda completions: [], "half")])


def test_rows_that_differ_only_in_their_own_columns_stay_apart_and_all_get_every_column(tmp_path):
    rows = [{"question": "Guess.", "secret": 1}, {"question": "Guess.", "secret": 2, "hint": "even"}]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    tasks = read_prompts(tmp_path / "tasks.jsonl", keep_unread="all")
    assert [(task.text, task.metadata["secret"], task.metadata["hint"]) for task in tasks] == [
        ("Guess.", 1, None),
        ("Guess.", 2, "even"),
    ]


def test_the_example_pays_valid_json_most():
    rows = map(json.loads, (ROOT / "examples/json_answers.jsonl").read_text().splitlines())
    with closing(Judge(f"{ROOT}/examples/json_reward.py:REWARDS")) as judge:
        assert [result.reward for result in judge.judge_rows(rows)] == pytest.approx([1.2, 1.0, 0.7, -0.8])


def test_a_reward_can_run_a_program_in_the_sandbox(tmp_path):
    script = f"read n; echo $((2 * n)); ls {tmp_path}"
    outcome = run_in_sandbox(["/bin/sh", "double.sh"], {"double.sh": script}, "4\n")
    assert outcome.stdout == b"8\n"
    assert not outcome.ok, "it sees no folder of the host's"


def decorate(function):
    return lambda *arguments, **keywords: function(*arguments, **keywords)


class Counted:
    def __init__(self, function):
        self.function = function

    def __call__(self, *arguments, **keywords):
        return self.function(*arguments, **keywords)


@pytest.mark.parametrize(
    "reward",
    [
        lambda solution, **keywords: [keywords["completions"][n] == right for n, right in enumerate(solution)],
        lambda **keywords: keywords.get("solution_str") == "4",
        decorate(decorate(lambda completions, **_: [text == "4" for text in completions])),
        Counted(lambda solution_str, **_: solution_str == "4"),
    ],
    ids=["a column first", "verl's keywords", "decorators without wraps", "an object as decorator"],
)
def test_a_function_that_hides_its_parameters_is_called_as_its_trainer_would(reward):
    assert rewards(reward) == [1, 0]


@pytest.mark.parametrize(
    "check",
    [lambda answer, **_: answer in {"completions": 0, "4": 1}, decorate(lambda completion, task: completion == "4")],
)
def test_a_pass_or_fail_function_of_the_same_signature_stays_one(check):
    assert make_verifier_class(check, "check", __name__)().verify("4").status == "passed"


def test_verls_batch_has_columns_that_work_as_arrays_and_as_lists():
    def as_arrays(data_sources, solution_strs, extra_infos):
        is_sum = data_sources == "sums"
        return np.where(is_sum, len(extra_infos[is_sum].tolist()), 0) + (data_sources != "sums").sum()

    def as_lists(data_sources, solution_strs):
        return [bool(data_sources) and data_sources == ["sums"] * data_sources.count("sums")] * 2

    row = ROW | {"data_source": "sums"}
    assert (rewards(as_arrays, row=row), rewards(as_lists, row=row)) == ([2, 2], [1, 1])


def test_a_verdict_takes_counts_from_numpy():
    same = np.arange(4) < 3
    result = VerifyResult(same.all(), same.mean(), passed=same.sum(), total=np.int64(4))
    assert json.dumps([result.passed, result.total]) == "[3, 4]"
