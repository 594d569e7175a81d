"""Gives the same prompt and tokens to a real GRPOTrainer and to haloforge, and compares what a reward function gets."""

from __future__ import annotations

import dataclasses
from pathlib import Path
from types import SimpleNamespace
from typing import NamedTuple

import pytest

from haloforge import migrations
from haloforge.config import RaftConfig
from haloforge.core.records import SampleRequest
from haloforge.engine.requests import RequestCodec
from haloforge.engine.settings import EngineSettings
from haloforge.export import check
from haloforge.export.source import ExportSource
from haloforge.generators.runtimes import Completion, RuntimeGenerator
from haloforge.judge.kinds.reward.verifier import make_verifier_class
from haloforge.judge.tasks.prompts import parse_task
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.run import RaftRun
from tests.support.tiny_models import build_model

END = "<|im_end|>"
QUESTION = [{"role": "user", "content": "2+2?"}]
THOUGHT = "easy</think>\n<answer>4</answer>"
PREFILLED = f"<|im_start|>user\n2+2?{END}\n<|im_start|>assistant\nLet me think.\n<think>"
TOOL_CALL = '<tool_call>\n{"name": "add", "arguments": {"a": 2}}\n</tool_call>'


class Case(NamedTuple):
    prompt: str | list[dict[str, str]]
    sampled: str
    template: str | None = None
    """One of TRL's chat templates. Qwen3's comes with a response template."""
    own_text: str | None = None
    """The completion of a run that began with 0.6, where that differs from TRL's."""
    own_prompt: str | None = None
    """What haloforge shows the model, where that differs on purpose."""


CASES = {
    "a template that opens the thought": Case(QUESTION, THOUGHT, "deepseek_r1_distill", f"<think>\n{THOUGHT}"),
    "a response template and a thought": Case(
        QUESTION, "<think>\nso\n</think>\n\n4", "qwen3", "<think>\nso\n</think>\n\n4"
    ),
    "a response template and a tool call": Case(QUESTION, TOOL_CALL, "qwen3", TOOL_CALL),
    "a plain conversation": Case(QUESTION, "4"),
    "a text prompt": Case("The sky is", " blue", own_prompt=f"<|im_start|>user\nThe sky is{END}\n"),
    "a prefill": Case(PREFILLED, THOUGHT, own_prompt=f"<|im_start|>user\n2+2?\n\nLet me think.\n{END}\n"),
}


def make_model(folder, template):
    import trl
    from transformers import AutoTokenizer
    from trl.chat_template_utils import add_response_schema

    tokenizer = AutoTokenizer.from_pretrained(build_model(folder))
    tokenizer.eos_token = END
    if template:
        tokenizer.chat_template = (Path(trl.__file__).parent / f"chat_templates/{template}.jinja").read_text()
        tokenizer.bos_token = "<|im_start|>"
    if template == "qwen3":
        tokenizer = add_response_schema(tokenizer)
    tokenizer.save_pretrained(folder)
    return str(folder)


def make_spies(calls):
    """Return the same reward behind each signature that TRL accepts. Each notes its keywords in `calls`."""

    def named(completions, **keywords):
        calls.append({"completions": completions, **keywords})
        return [0.0, 1.0]

    def only_keywords(**keywords):
        return named(**keywords)

    def column_first(answer, **keywords):
        return named(keywords.pop("completions"), answer=answer, **keywords)

    def decorated(*arguments, **keywords):
        return named(*arguments, **keywords)

    return [named, only_keywords, column_first, decorated]


def call_in_trl(model, row, sampled, output):
    """Return the prompt that the model is shown, and each spy's keywords."""
    import trl
    from datasets import Dataset

    shown = []
    calls = []

    class FixedAnswers(trl.GRPOTrainer):
        def _send_telemetry(self):
            pass

        def _generate_single_turn(self, prompt_ids, *_):
            shown.append(self.processing_class.decode(prompt_ids[0]))
            return [self.processing_class.encode(sampled + END)] * 2, None, None

    sizes = {"per_device_train_batch_size": 2, "num_generations": 2, "max_steps": 1}
    settings = trl.GRPOConfig(str(output), use_cpu=True, bf16=False, report_to=[], save_strategy="no", **sizes)
    FixedAnswers(model, make_spies(calls), settings, Dataset.from_list([row])).train()
    return shown[0], calls


def call_in_haloforge(model, task, sampled, stored_run):
    """The same for haloforge: the engine's codec makes the sample, and a run's runner the answer."""
    codec = RequestCodec(EngineSettings(model))
    encoded = codec.encode(SampleRequest("1/a/0", task, cycle=1, index=0, seed=0, temperature=1, max_new_tokens=200))
    ids = codec.tokenizer.encode(sampled + END)
    output = SimpleNamespace(token_ids=ids, text=sampled, finish_reason="stop", stop_reason=None)
    sample = codec.decode(encoded, None, SimpleNamespace(outputs=[output]))

    folder = RunFolder(Path(model))
    stored = {"run": {"base": model, **stored_run}, "best_cycle": None, "cycles": []}
    folder.statistics = migrations.RUN.upgrade(stored, Path(model) / "raft_statistics.json")
    answer = RaftRun(RaftConfig(), folder, {}, {}, None, None, None).rollout_runner.grader.make_scored_answer(
        sample, task
    )

    calls = []
    for spy in make_spies(calls):
        make_verifier_class(spy, "spy", __name__)().score([answer] * 2)
    return codec.tokenizer.decode(encoded.prompt_ids), calls


def select_comparable(keywords):
    state = keywords["trainer_state"]
    facts = (dataclasses.asdict(state).keys(), state.is_world_process_zero)
    return keywords | {"trainer_state": facts, "log_extra": None, "log_metric": None}


@pytest.mark.few(1)
@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_reward_function_gets_what_it_gets_in_trl(tmp_path, case):
    model = make_model(tmp_path / "model", case.template)
    row = {"prompt": case.prompt, "answer": "4"}
    task = parse_task(row, keep_unread="all")
    trl_prompt, trl_calls = call_in_trl(model, row, case.sampled, tmp_path / "trl")
    expected = [select_comparable(call) for call in trl_calls]
    assert len(expected) == 4

    prompt, calls = call_in_haloforge(model, task, case.sampled, {})
    assert [select_comparable(call) for call in calls] == expected
    assert prompt == (f"{case.own_prompt}<|im_start|>assistant\n" if case.own_prompt else trl_prompt)

    # A stored run keeps its form.
    _, calls = call_in_haloforge(model, task, case.sampled, {"identity": {"verifier": {"args": {"trl_form": True}}}})
    assert [select_comparable(call) for call in calls] == expected
    _, calls = call_in_haloforge(model, task, case.sampled, {"identity": {"verifier": {"args": {}}}})
    if case.own_text:
        expected = [
            call | {"completions": [[{"role": "assistant", "content": case.own_text}]] * 2} for call in expected
        ]
    assert [select_comparable(call) for call in calls] == expected


@pytest.mark.few(1)
@pytest.mark.parametrize(("stored_run", "expected"), [({}, THOUGHT), ({"trainers_form": False}, f"<think>\n{THOUGHT}")])
def test_an_export_is_scored_in_the_form_of_its_run(tmp_path, monkeypatch, stored_run, expected):
    reward = f"def reward(completions, **_):\n    return [c[0]['content'] == {expected!r} for c in completions]\n"
    (tmp_path / "reward.py").write_text(reward)
    config = RaftConfig(verifier=f"{tmp_path}/reward.py:reward")
    folder = RunFolder(tmp_path / "run")
    folder.statistics["run"] |= stored_run

    start = StartPoint(make_model(tmp_path / "model", "deepseek_r1_distill"))
    task = parse_task({"id": "a", "prompt": QUESTION}, keep_unread="all")
    source = ExportSource(start, "model", config, {"a": task}, run=folder)

    class Thinker(RuntimeGenerator):
        def _complete(self, *_):
            return Completion("", self._tokenizer.encode(THOUGHT + END), is_cut_off=False)

    monkeypatch.setattr(check, "OnnxGenerator", Thinker)
    model = Path(start.base_dir)
    assert check.measure_export(source, "onnx", model, model)["a"].score == 1
