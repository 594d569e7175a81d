"""Episodes on a fake engine that follows a script, with a real tokenizer and chat template, alone and in the loop."""

from __future__ import annotations

import asyncio
import json
from dataclasses import replace

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import ENVIRONMENT_LOST, TOO_MANY_CALLS, Answer, Sample, SampleRequest
from haloforge.evaluation.rows import make_sample_row, parse_sample_row
from haloforge.generators.token_episodes import EpisodeGenerator
from haloforge.jobs.preparation.references import ReferenceAnswers
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.kinds.calls.verifier import CallsVerifier
from haloforge.judge.tools.results import ToolResult
from haloforge.judge.tools.worker import EnvironmentReport
from haloforge.model.rendering import load_tokenizer, render_task
from haloforge.page.samples import select_texts
from haloforge.run.reports.curves import select_cycle_scalars
from tests.support.fake_runs import Following, make_small, play, read_ending, read_updates, results
from tests.support.fakes import CutOff
from tests.support.tool_models import ANSWER, CALL, CALL_TEXT, QUESTION, RESULT, SCHEMA, build_tool_tokenizer

pytestmark = pytest.mark.xdist_group("training")

TASK = parse_prompt({"id": "a", "prompt": [QUESTION], "answer": "1717", "tools": [SCHEMA]})
FENCED_CALL = '```json\n{"name": "count", "arguments": {"article": "bolts"}}\n```'
FOUND = ToolResult(RESULT["content"])


@pytest.fixture(scope="module")
def model(tmp_path_factory):
    folder = tmp_path_factory.mktemp("model")
    build_tool_tokenizer(folder)
    return str(folder)


class FakeEngine(Following):
    """Writes `script(request, turn)` one character a token, which is not how the tokenizer would encode it again."""

    def __init__(self, model, script):
        super().__init__()
        self.tokenizer = load_tokenizer(model)
        self.script = script
        self.turn_adapters = {}
        """By sample id, the adapter of each turn."""

    async def sample(self, request):
        if request.id.startswith("check/"):
            return await super().sample(request)
        if self.fail_after is not None and len(self.requests) >= self.fail_after:
            raise CutOff
        self.requests.append(request)
        adapters = self.turn_adapters.setdefault(request.id, [])
        text = self.script(request, len(adapters))
        adapters.append(self.adapter)

        ids = [id_ for character in text for id_ in self.tokenizer.encode(character)] + [self.tokenizer.eos_token_id]
        room = request.max_new_tokens - len(request.begun)
        logprobs = (None,) * len(request.begun) + (-0.5,) * len(ids[:room])
        return Sample(
            request.id,
            request.task.id,
            request.cycle,
            request.index,
            "the text of all turns",
            tuple(render_task(self.tokenizer, request.task, None)),
            (*request.begun, *ids[:room]),
            "stop" if len(ids) <= room else "length",
            temperature=request.temperature,
            logprobs=logprobs if request.wants_logprobs else None,
        )


class FakeTools:
    """Gives each call the same result, after some turns of the event loop."""

    def __init__(self, result=FOUND, observation=""):
        self.result = result
        self.observation = observation
        self.open_episodes = 0

    def open(self, task):
        self.open_episodes += 1
        return self

    async def reset(self):
        return EnvironmentReport(self.observation)

    async def call(self, call):
        await asyncio.sleep(0.01)
        return self.result

    async def get_reward(self):
        return EnvironmentReport(reward=0.5)

    async def aclose(self):
        self.open_episodes -= 1


def play_turns(model, turns, tools=None, max_new_tokens=900, wants_logprobs=True):
    tools = tools or FakeTools()
    engine = FakeEngine(model, lambda _, turn: turns[turn])
    generator = EpisodeGenerator(engine, tools, RaftConfig(episodes={"max_calls": 2}), model)
    sample = asyncio.run(
        generator.sample(SampleRequest("a/0", TASK, 0, 0, 0, 1.0, max_new_tokens, wants_logprobs=wants_logprobs))
    )
    assert tools.open_episodes == 0
    return sample, engine


def test_an_episode_is_one_sample_whose_tokens_are_only_appended(model):
    sample, engine = play_turns(model, [CALL_TEXT, "1717"])
    tokenizer = engine.tokenizer
    whole = tokenizer.apply_chat_template([QUESTION, CALL, RESULT, ANSWER], tools=[SCHEMA], tokenize=False)
    assert tokenizer.decode(sample.prompt_token_ids + sample.token_ids) + "\n" == whole
    assert (sample.text, sample.finish_reason, sample.episode.messages) == ("1717", "stop", (CALL, RESULT, ANSWER))

    own_ids = [id_ for id_, is_own in zip(sample.token_ids, sample.loss_mask, strict=True) if is_own]
    assert tokenizer.decode(own_ids) == f"{CALL_TEXT}<|im_end|>1717<|im_end|>"
    assert len(own_ids) == len(CALL_TEXT + "1717") + 2
    assert [logprob is not None for logprob in sample.logprobs] == list(map(bool, sample.loss_mask))
    assert parse_sample_row(json.loads(json.dumps(make_sample_row(sample, "")))) == sample


@pytest.mark.parametrize(
    ("turn", "words"),
    [
        (CALL_TEXT.replace('"bolts"', "bolts"), "cannot be read"),
        (CALL_TEXT.replace("count", "weigh"), "there is no tool weigh; the tools are count"),
        (CALL_TEXT.replace('{"article": "bolts"}', "[1]"), "expected a JSON object"),
        ("<tool_call>\n17\n</tool_call>", "error"),
        (f"I will look.\n{FENCED_CALL}", "cannot be read"),
        (FENCED_CALL.replace("count", "weigh"), "there is no tool weigh"),
    ],
)
def test_a_malformed_call_goes_back_to_the_model_and_is_counted(model, turn, words):
    sample, engine = play_turns(model, [turn, "sorry"])
    assert words in engine.tokenizer.decode(engine.requests[1].begun)
    assert (sample.text, sample.episode.calls, sample.episode.failures) == ("sorry", 1, {"malformed": 1})


@pytest.mark.parametrize(
    ("turns", "result", "finish_reason", "calls", "reward"),
    [
        ([CALL_TEXT] * 3, FOUND, TOO_MANY_CALLS, 2, 0.5),
        ([CALL_TEXT * 3], FOUND, TOO_MANY_CALLS, 0, 0.5),
        ([CALL_TEXT], ToolResult("long " * 900), "length", 1, 0.5),
        ([CALL_TEXT, "x" * 900], FOUND, "length", 1, 0.5),
        ([CALL_TEXT * 2], ToolResult("gone", "timeout", ends_episode=True), ENVIRONMENT_LOST, 1, None),
    ],
)
def test_a_limit_ends_an_episode_on_a_token_of_the_model(model, turns, result, finish_reason, calls, reward):
    sample, _ = play_turns(model, turns, FakeTools(result))
    assert (sample.finish_reason, sample.episode.calls, sample.episode.reward) == (finish_reason, calls, reward)
    assert sample.loss_mask[-1] == 1
    assert len(sample.token_ids) <= 900


def test_an_observation_joins_the_prompt_and_counts_towards_the_length(model):
    sample, engine = play_turns(model, ["x" * 900], FakeTools(observation=" Look in the cellar."))
    assert "How many bolts? Look in the cellar.<|im_end|>" in engine.tokenizer.decode(sample.prompt_token_ids)
    assert len(sample.prompt_token_ids + sample.token_ids) == len(render_task(engine.tokenizer, TASK, None)) + 900
    with pytest.raises(BadInput, match=r"raise generation\.max_new_tokens"):
        play_turns(model, ["x"], FakeTools(observation="long " * 900))


def test_a_thought_has_a_field_of_its_own_as_in_trl(tmp_path):
    build_tool_tokenizer(tmp_path, "qwen3")
    sample, _ = play_turns(
        str(tmp_path), [f"<think>\nLook.\n</think>\n\n{CALL_TEXT}", "<think>\nSo.\n</think>\n\n1717"]
    )
    first, _, last = sample.episode.messages
    assert (first, last) == (CALL | {"reasoning_content": "Look."}, ANSWER | {"reasoning_content": "So."})


def test_a_call_in_plain_json_is_run_and_raft_learns_it_in_the_templates_form(model):
    sample, engine = play_turns(model, [FENCED_CALL, FENCED_CALL, "1717"], wants_logprobs=False)
    assert (sample.episode.messages, sample.episode.failures) == ((CALL, RESULT, CALL, RESULT, ANSWER), {})

    own_ids = [id_ for id_, is_own in zip(sample.token_ids, sample.loss_mask, strict=True) if is_own]
    assert engine.tokenizer.decode(own_ids) == f"{CALL_TEXT}<|im_end|>{CALL_TEXT}<|im_end|>1717<|im_end|>"


def test_an_objective_with_log_probabilities_keeps_the_tokens_that_were_sampled(model):
    sample, engine = play_turns(model, [FENCED_CALL, "1717"])
    assert sample.episode.messages == (CALL, RESULT, ANSWER)
    assert engine.tokenizer.decode(sample.token_ids).startswith(FENCED_CALL)
    assert [logprob is not None for logprob in sample.logprobs] == list(map(bool, sample.loss_mask))


# ── in the loop ─────────────────────────────────────────────────────────────────────────────────────────────────


def write_turn(request, turn):
    if turn == 0:
        return CALL_TEXT if request.index else CALL_TEXT.replace("count", "weigh")
    return "good" if request.seed % 3 else "bad"


def make_run_with_tools(path, model, **raft):
    engine = FakeEngine(model, write_turn)
    run = make_small(path, engine, num_cycles=1, **raft)
    run.config = run.config.with_values({"episodes.tools": ["python"]})
    run.tasks = {id_: replace(task, tool_use=TASK.tool_use) for id_, task in run.tasks.items()}
    run.held_out = {}
    run.episodes = EpisodeGenerator(engine, FakeTools(), run.config, model)
    return run


@pytest.mark.parametrize("objective", ["raft", "rloo", "grpo"])
def test_each_objective_trains_on_masked_episodes_of_one_adapter_each(model, tmp_path, objective):
    run = make_run_with_tools(tmp_path / "run", model, overlaps=True, objective=objective)
    trained = []
    update = run.trainer.update

    async def watch(examples, *others):
        trained.extend(examples)
        await update(examples, *others)

    run.trainer.update = watch
    play(run)
    assert trained
    assert all(0 < sum(example.loss_mask) < len(example.token_ids) for example in trained)
    assert all(bool(example.logprobs) == (objective != "raft") for example in trained)

    adapters = run.generator.turn_adapters.values()
    assert all(first == second for first, second in adapters)
    assert len({first for first, _ in adapters}) > 1
    assert not any(request.budget or request.stop for request in run.generator.requests)


def test_a_run_logs_its_calls_and_its_page_has_the_turns(model, tmp_path):
    statistics = play(make_run_with_tools(tmp_path / "run", model))
    figures = {"calls_per_episode": 1.0, "failed_call_share": 0.25}
    assert figures.items() <= select_cycle_scalars(statistics["cycles"][1]).items()
    assert figures.items() <= read_updates(tmp_path / "run", 1)[0]["report"]["log"][0].items()
    assert "1.00 tool calls per episode, 25% of them failed (malformed: 10)" in read_ending(tmp_path / "run")

    rows = map(json.loads, (tmp_path / "run/cycle_1_verified.jsonl").read_text().splitlines())
    row = next(row for row in rows if row["id"].endswith("/1"))
    assert select_texts(row)["turns"] == [
        ("Call 1: count", "article: bolts", False),
        ("Result of call 1: count", RESULT["content"], False),
        ("The model writes", row["completion"], False),
    ]


def test_an_interrupted_episode_starts_again_and_a_finished_one_is_not_repeated(model, tmp_path):
    play(make_run_with_tools(tmp_path / "whole", model))
    cut = make_run_with_tools(tmp_path / "cut", model)
    cut.generator.fail_after = 41  # within the second turns of the second update
    with pytest.raises(CutOff):
        play(cut)
    stored = {row["id"] for row in cut.folder.rows(1, "samples").read()}
    interrupted = cut.generator.turn_adapters.keys() - stored
    assert interrupted
    assert len(stored) > 12

    resumed = make_run_with_tools(tmp_path / "cut", model)
    play(resumed)
    assert interrupted <= resumed.generator.turn_adapters.keys()
    assert stored.isdisjoint(resumed.generator.turn_adapters)
    assert results(tmp_path / "cut") == results(tmp_path / "whole")


@pytest.mark.parametrize(
    ("turn", "is_right"), [(CALL_TEXT, True), (FENCED_CALL, True), (f"Say {FENCED_CALL} to it.", False), ("17", False)]
)
def test_where_calls_are_expected_the_first_turn_is_the_answer_in_the_references_tokens(model, turn, is_right):
    task = parse_prompt({"id": "a", "prompt": [QUESTION], "expected_calls": CALL["tool_calls"], "tools": [SCHEMA]})
    engine = FakeEngine(model, lambda *_: turn)
    sample = asyncio.run(
        EpisodeGenerator(engine, None, RaftConfig(), model).sample(SampleRequest("a/0", task, 0, 0, 0, 1.0, 900))
    )

    assert len(engine.requests) == 1
    assert CallsVerifier().judge(Answer(sample.text, task)).success == is_right
    reference = ReferenceAnswers({"a": task.reference}, RaftConfig(), model).render(task)
    assert tuple(reference.prompt_ids) == sample.prompt_token_ids
    assert (engine.tokenizer.decode(reference.answer_ids) == engine.tokenizer.decode(sample.token_ids)) == is_right
