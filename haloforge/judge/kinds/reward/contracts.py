"""Calls a reward function as the trainer that it was written for would: TRL's GRPOTrainer, or verl.

contract_detection.py tells which trainer that is. The function is passed only the keywords that it accepts.
"""

from __future__ import annotations

import ast
import asyncio
import inspect
import math
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass, field
from functools import cache
from types import SimpleNamespace
from typing import Any

from haloforge.core.records import Answer, Task, TrlCompletion
from haloforge.judge.kinds.reward.contract_detection import Contract
from haloforge.judge.messages import format_messages
from haloforge.judge.tasks.values import convert_types

TRL_KEYWORDS = ("prompts", "completions", "completion_ids", "trainer_state", "log_extra", "log_metric", "environments")
VERL_KEYWORDS = {
    "data_source": "data_sources",
    "solution_str": "solution_strs",
    "ground_truth": "ground_truths",
    "extra_info": "extra_infos",
}
"""What verl passes for one sample, and the names under which its batch manager passes lists."""


@dataclass
class TrainerState:
    """Has the fields of transformers' class, as they are before the first step.

    Checkpoints are compared by their rewards, so a reward must not change as training goes on.
    """

    global_step: int = 0
    max_steps: int = 1
    epoch: float = 0.0
    num_train_epochs: int = 1
    num_input_tokens_seen: int = 0
    total_flos: float = 0.0
    train_batch_size: int | None = None
    logging_steps: int = 500
    eval_steps: int = 500
    save_steps: int = 500
    log_history: list[dict[str, float]] = field(default_factory=list)
    best_metric: float | None = None
    best_global_step: int | None = None
    best_model_checkpoint: str | None = None
    is_local_process_zero: bool = True
    is_world_process_zero: bool = True
    is_hyper_param_search: bool = False
    trial_name: str | None = None
    trial_params: dict[str, Any] | None = None
    stateful_callbacks: dict[str, Any] = field(default_factory=dict)


class _Column(list[Any]):
    """A list that also does what verl's numpy arrays do, such as `data_sources == "sums"`.

    It is no array itself, because functions that were written for haloforge 0.5 expect a list.
    """

    def __eq__(self, other: object) -> Any:
        return self._to_array() == other if isinstance(other, str) else super().__eq__(other)

    def __ne__(self, other: object) -> Any:
        return self._to_array() != other if isinstance(other, str) else super().__ne__(other)

    def __getitem__(self, index: Any) -> Any:
        return self._to_array()[index] if isinstance(index, Iterable) else super().__getitem__(index)

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):  # or copying and pickling would take it for an array
            raise AttributeError(name)
        return getattr(self._to_array(), name)

    def _to_array(self) -> Any:
        import numpy as np  # the judge is imported with the standard library alone

        return np.fromiter(self, dtype=object)


class _EnvironmentCopy(SimpleNamespace):
    """Stands for an episode's environment, which lived in another process and may have been reset since."""

    def __getattr__(self, name: str) -> Any:
        raise AttributeError(
            f"the environment has no {name!r} here: a reward function gets only its attributes and properties that are "
            "small, plain data. Compute the reward in the environment's get_reward"
        )


@dataclass
class Score:
    """One reward function's result for one sample."""

    value: float | None
    """None: the function abstains."""
    extras: dict[str, Any] = field(default_factory=dict)
    """Further metrics that the function returned or logged."""


def name_function(function: Any) -> str:
    """Return a function's name. A partial takes the name of its function, and a callable object that of its class."""
    inner = getattr(function, "func", function)
    return str(getattr(inner, "__name__", type(inner).__name__))


def wait_for(result: Any) -> Any:
    """Await the result of an async function. Any other result is returned as it is."""
    return _get_loop().run_until_complete(result) if inspect.isawaitable(result) else result


@cache
def _get_loop() -> asyncio.AbstractEventLoop:
    """Return the one event loop for all calls, because a function may keep a client that is bound to its loop."""
    return asyncio.new_event_loop()


@dataclass(frozen=True)
class RewardFunction:
    function: Callable[..., Any]
    contract: Contract
    weight: float = 1.0

    @property
    def name(self) -> str:
        return name_function(self.function)

    def takes(self, keyword: str) -> bool:
        parameters = inspect.signature(self.function).parameters
        return keyword in parameters or any(
            parameter.kind == parameter.VAR_KEYWORD for parameter in parameters.values()
        )

    def list_missing(self, task: Task, settings: Mapping[str, Any]) -> list[str]:
        """List the required parameters for which neither the task's row nor the settings have a value."""
        if self.contract == "trl":
            offered = {*TRL_KEYWORDS, *task.metadata}
        else:
            offered = {VERL_KEYWORDS[name] if self.contract == "verl_batch" else name for name in _read_verl_row(task)}
            offered |= {"solution_str", "solution_strs"}

        required = []
        for name, parameter in inspect.signature(self.function).parameters.items():
            is_variadic = parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD)
            if parameter.default is parameter.empty and not is_variadic:
                required.append(name)
        return [name for name in required if name not in offered and name not in settings]

    def score(self, answers: Sequence[Answer], settings: Mapping[str, Any], is_chat: bool) -> list[Score]:
        """Score the answers to one task. Raises whatever the function does, and TypeError for an invalid result.

        Args:
            settings: further keywords, as verl's `reward_kwargs`.
            is_chat: TRL's prompts and completions are lists of messages, and not texts.
        """
        logged: list[dict[str, Any]] = [{} for _ in answers]
        if self.contract == "trl":
            results = wait_for(self._call(_make_trl_keywords(answers, is_chat, logged), settings))
        elif self.contract == "verl_batch":
            samples = [_make_verl_keywords(answer) for answer in answers]
            lists = {VERL_KEYWORDS[name]: [sample[name] for sample in samples] for name in samples[0]}
            lists |= {name: _Column(lists[name]) for name in ("data_sources", "extra_infos")}
            results = wait_for(self._call(lists, settings))
        else:
            results = [self._call(_make_verl_keywords(answer), settings) for answer in answers]
            if inspect.isawaitable(results[0]):
                results = wait_for(_gather(results))

        results = _read_list(results, len(answers))
        return [_read_score(result, extras) for result, extras in zip(results, logged, strict=True)]

    def _call(self, keywords: Mapping[str, Any], settings: Mapping[str, Any]) -> Any:
        offered = {**keywords, **settings}
        return self.function(**{name: value for name, value in offered.items() if self.takes(name)})


async def _gather(calls: Sequence[Awaitable[Any]]) -> list[Any]:
    return await asyncio.gather(*calls)


def _make_trl_keywords(answers: Sequence[Answer], is_chat: bool, logged: list[dict[str, Any]]) -> dict[str, Any]:
    """Build the keywords that GRPOTrainer passes. Each sample gets its own copy of the row, in case it is mutated."""
    task = answers[0].task
    keywords: dict[str, Any] = {}
    for name, value in task.metadata.items():
        if name not in ("prompt", "completion"):
            keywords[name] = [deepcopy(value) for _ in answers]

    prompt = task.metadata.get("prompt") or task.text
    if is_chat:
        if not isinstance(prompt, list):
            prompt = format_messages(task.conversation)
        keywords["completions"] = [deepcopy(_list_messages(answer)) for answer in answers]
    else:
        prompt = prompt if isinstance(prompt, str) else task.text
        keywords["completions"] = [_read_completion(answer).text for answer in answers]
    keywords["prompts"] = [deepcopy(prompt) for _ in answers]

    environments = [answer.episode.environment for answer in answers if answer.episode]
    if environments and None not in environments:
        keywords["environments"] = [_copy_environment(attributes or {}) for attributes in environments]

    keywords.pop("completion_ids", None)
    if all(answer.token_ids is not None for answer in answers):  # answers from a server or a file have none
        keywords["completion_ids"] = [list(answer.token_ids or ()) for answer in answers]

    def log_extra(column: str, values: Sequence[Any]) -> None:
        for extras, value in zip(logged, values, strict=False):
            extras[column] = convert_types(value)

    def log_metric(name: str, value: float) -> None:
        log_extra(name, [value] * len(answers))

    return keywords | {"trainer_state": TrainerState(), "log_extra": log_extra, "log_metric": log_metric}


def _list_messages(answer: Answer) -> list[dict[str, Any]]:
    if not answer.episode:
        return [_read_completion(answer).message]

    # As in TRL, a tool's list is a list, although the model got its text.
    messages = [dict(message) for message in answer.episode.messages]
    for message in messages:
        if "list_literal" in message:
            message["content"] = ast.literal_eval(message.pop("list_literal"))
    return messages


def _copy_environment(attributes: Mapping[str, str]) -> _EnvironmentCopy:
    return _EnvironmentCopy(**{name: ast.literal_eval(literal) for name, literal in attributes.items()})


def _read_completion(answer: Answer) -> TrlCompletion:
    """Return the answer in TRL's form if its tokens are known, or else its text as it stands."""
    return answer.trl_completion or TrlCompletion(answer.text, {"role": "assistant", "content": answer.text})


def _read_verl_row(task: Task) -> dict[str, Any]:
    row = deepcopy(task.metadata)
    extra_info: dict[str, Any] = {"num_turns": None, "rollout_reward_scores": {}} | (row.get("extra_info") or {})
    keywords = {"data_source": row.get("data_source"), "extra_info": extra_info}

    holder = row["reward_model"] if isinstance(row.get("reward_model"), dict) else row
    if "ground_truth" in holder:
        keywords["ground_truth"] = holder["ground_truth"]
    return keywords


def _make_verl_keywords(answer: Answer) -> dict[str, Any]:
    return _read_verl_row(answer.task) | {"solution_str": _read_completion(answer).text}


def _read_list(results: Any, count: int) -> list[Any]:
    if isinstance(results, str | Mapping) or not hasattr(results, "__iter__"):
        raise TypeError(f"it returned {type(results).__name__}; expected a list with a reward for each completion")

    listed = list(results)
    if len(listed) != count:
        raise TypeError(f"it returned {len(listed)} rewards for {count} completions")
    return listed


def _read_score(result: Any, extras: dict[str, Any]) -> Score:
    value = convert_types(result)
    if isinstance(value, dict):
        if "score" not in value:
            raise TypeError(f"it returned a dict with {', '.join(map(repr, value))}; expected one with 'score'")
        extras = extras | value
        value = extras.pop("score")
    elif isinstance(value, list) and len(value) == 1:  # a reward model's logits have the shape (samples, 1)
        value = value[0]

    if value is not None and not isinstance(value, int | float):
        raise TypeError(f"it returned a reward of type {type(value).__name__}; expected a number, or None")
    if value is None or math.isnan(value):
        return Score(None, extras)
    if math.isinf(value):
        raise TypeError(f"it returned the reward {value}; expected a finite number, or None")
    return Score(float(value), extras)
