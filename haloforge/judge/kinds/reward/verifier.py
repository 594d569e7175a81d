"""Verifiers that wrap a user's plain functions.

A reward function, written for TRL or verl, returns a score in any range, with no notion of passing or failing.
A function of `(completion, task)` decides whether a sample passes.
"""

from __future__ import annotations

import inspect
import math
import time
from collections.abc import Callable, Sequence
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.escapes import quote_text
from haloforge.core.records import SCORED, UNKNOWN, Answer, Task, VerifyResult
from haloforge.core.secrecy import hide_secrets
from haloforge.judge.kinds.reward.contract_detection import find_contract
from haloforge.judge.kinds.reward.contracts import RewardFunction, Score, name_function, wait_for
from haloforge.judge.verifiers.arguments import list_parameters
from haloforge.judge.verifiers.base import NO_TASK, Verifier, explain_error, make_lost_verdict

EXPECTED_PARAMETERS = "(completions, …) as for TRL, (solution_str, …) as for verl, (completion) or (completion, task)"
_CHAT_HINT = "; if it expects messages and not texts, set the verifier's argument chat=true"


class _PlainFunctions(Verifier):
    """A function needs no sandbox unless it runs code, and `run_in_sandbox` asks for one itself."""

    @property
    def level(self) -> str:
        return ""


class FunctionVerifier(_PlainFunctions):
    """Calls `function(completion)` or `function(completion, task)`. A reward of 1 or more passes."""

    function: Callable[..., Any]

    def verify(self, code: str, task: Task | None = None, *, as_it_stands: bool = False) -> VerifyResult:
        arguments = (code, task or NO_TASK) if _accepts(self.function, 2) else (code,)
        reward = wait_for(self.function(*arguments))
        if isinstance(reward, VerifyResult):
            return reward

        reward = reward.item() if hasattr(reward, "item") else reward  # a number of numpy or torch
        if callable(reward):
            raise TypeError("the function returned a function; call it in your file, and name what it returns")
        if not isinstance(reward, int | float | None):
            raise TypeError(f"the function returned {type(reward).__name__}; expected a bool, a number or None")
        if reward is None or math.isnan(reward):
            return VerifyResult(False, None, "the verifier function returned None", status=UNKNOWN)
        return VerifyResult(reward >= 1, float(reward))


class RewardVerifier(_PlainFunctions):
    """Scores one task's answers together, by the weighted sum of some reward functions."""

    functions: Sequence[RewardFunction]

    def __init__(self, chat: bool | None = None, **arguments: Any) -> None:
        """
        Args:
            chat: whether TRL's functions get lists of messages, or else texts. None: as the row's prompt is.
            arguments: those of every verifier. Any others are keywords for the functions.
        """
        common = list_parameters(Verifier)
        super().__init__(**{name: value for name, value in arguments.items() if name in common})
        self._chat = chat
        self._settings = {name: value for name, value in arguments.items() if name not in common}

        for name in self._settings:
            if not any(function.takes(name) for function in self.functions):
                raise BadInput(f"reward {self.name} does not take {name!r}")

    def check(self, prompts: Sequence[Task]) -> None:
        for task in prompts:
            for function in self.functions:
                missing = function.list_missing(task, self._settings)
                if missing:
                    raise BadInput(
                        f"reward {function.name} needs {', '.join(map(quote_text, missing))}, "
                        f"which task {quote_text(task.id)} lacks; "
                        f"its columns are {', '.join(map(quote_text, task.metadata)) or 'none'}"
                    )

    def verify(self, code: str, task: Task | None = None, *, as_it_stands: bool = False) -> VerifyResult:
        return self.score([Answer(code, task or NO_TASK)])[0]

    def score(self, answers: Sequence[Answer]) -> list[VerifyResult]:
        """Return the verdicts on the answers to one task. If a function fails, all are `infra_error`."""
        task = answers[0].task
        is_chat = self._chat is not False if answers[0].episode else gets_messages(task, self._chat)
        start_time = time.monotonic()

        by_function = []
        for function in self.functions:
            try:
                by_function.append(function.score(answers, self._settings, is_chat))
            except HaloforgeError:
                raise
            except (Exception, SystemExit) as e:
                error = explain_error(e) + _suggest_remedy(function, e, answers[0], is_chat)
                return [make_lost_verdict(f"reward {function.name} failed", task, error)] * len(answers)

        wall_s = (time.monotonic() - start_time) / len(answers)
        by_answer = zip(*by_function, strict=True)
        return [self._add_up(scores, answer, wall_s) for scores, answer in zip(by_answer, answers, strict=True)]

    def _add_up(self, scores: Sequence[Score], answer: Answer, wall_s: float) -> VerifyResult:
        """Return the weighted sum. As in TRL, None adds nothing; if all scores are None, the status is `unknown`."""
        terms = []
        parts = []
        extras: dict[str, Any] = {}
        for function, score in zip(self.functions, scores, strict=True):
            extras |= score.extras
            if score.value is not None:
                terms.append(function.weight * score.value)
                parts.append(f"{function.name} {score.value:g}")
        if answer.episode and answer.episode.reward is not None:
            terms.append(answer.episode.reward)
            parts.append(f"get_reward {answer.episode.reward:g}")

        return VerifyResult(
            success=bool(terms),
            reward=math.fsum(terms) if terms else None,
            details=", ".join(parts) or "the reward function returned None",
            metadata={"logged": hide_secrets(extras)} if extras else {},
            status=SCORED if terms else UNKNOWN,
            wall_s=wall_s,
            level="custom",
            trust="custom",
            code=answer.text,
        )


def gets_messages(task: Task, chat: bool | None) -> bool:
    """Whether TRL's functions get this task's completions as messages. `chat` is the verifier's argument."""
    return isinstance(task.metadata.get("prompt"), list) if chat is None else chat


def _suggest_remedy(function: RewardFunction, error: BaseException, answer: Answer, is_chat: bool) -> str:
    if "completion_ids" in str(error) and answer.token_ids is None:
        return "; only samples of haloforge's own engine have token ids"
    if function.contract == "trl" and not is_chat and "string indices" in str(error):
        return _CHAT_HINT
    return ""


def make_verifier_class(reward: Any, name: str, module: str) -> type[Verifier]:
    """Return the verifier of a function, or of a list whose items are functions or pairs of a function and a weight.

    Args:
        module: the name of the user's module. It becomes the class's `__module__`, which marks it as custom.

    Raises:
        BadInput: `reward` has none of these forms.
    """
    members: dict[str, Any] = {"__module__": module, "name": name}
    is_list = isinstance(reward, list | tuple)
    if is_list or find_contract(reward):
        entries = reward if is_list else [reward]
        members["functions"] = [_read_item(entry, name) for entry in entries]
        if not members["functions"]:
            raise BadInput(f"verifier {name} is an empty list; expected reward functions")
        return type(name, (RewardVerifier,), members)

    if not (_accepts(reward, 1) or _accepts(reward, 2)):
        raise BadInput(f"verifier {name} must be a subclass of Verifier, or a function of {EXPECTED_PARAMETERS}")
    return type(name, (FunctionVerifier,), members | {"function": staticmethod(reward)})


def _read_item(item: Any, name: str) -> RewardFunction:
    is_pair = isinstance(item, list | tuple) and len(item) == 2
    function, weight = item if is_pair else (item, 1.0)

    contract = find_contract(function)
    if contract is None:
        raise BadInput(
            f"verifier {name} has {name_function(function)}; expected a function of (completions, …) as for TRL or of "
            "(solution_str, …) as for verl, alone or in a pair with its weight"
        )
    if not isinstance(weight, int | float) or not math.isfinite(weight):
        raise BadInput(f"verifier {name}: the weight of {name_function(function)} is {weight!r}; expected a number")
    return RewardFunction(function, contract, weight)


def _accepts(function: Callable[..., Any], count: int) -> bool:
    """Whether the function can be called with `count` positional arguments."""
    try:
        inspect.signature(function).bind(*[None] * count)
    except (TypeError, ValueError):
        return False
    return True
