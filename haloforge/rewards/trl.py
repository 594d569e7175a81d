"""The reward function for TRL: `GRPOTrainer(reward_funcs=code_reward, …)`, and every trainer with that argument.

TRL calls it with the columns of the dataset as lists. They are read as a row of a task file (docs/reference/tasks.md).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Sized
from typing import Any, cast

from haloforge.core.errors import BadInput
from haloforge.rewards.settings import RewardSettings


class CodeReward:
    """A reward function; it can be pickled, and each process has its own verifier."""

    __name__ = "code_reward"  # the function's name in TRL's logs

    def __init__(self, settings: RewardSettings) -> None:
        self._settings = settings

    def __call__(
        self,
        completions: Sequence[Any],
        prompts: Sequence[Any] | None = None,
        log_extra: Callable[[str, list[Any]], None] | None = None,
        log_metric: Callable[[str, float], None] | None = None,
        **columns: Any,
    ) -> list[float | None]:
        """Return a reward for each completion; None where it could not be verified, which TRL leaves out.

        Args:
            completions: texts, or conversations that end with the model's answer.
            columns: a sequence for each column of the dataset; anything else is TRL's own and is not read.

        Raises what `Judge.judge_rows` raises.
        """
        rows: list[dict[str, Any]] = [{} for _ in completions]
        for name, column in {"prompt": prompts, **columns, "completion": completions}.items():
            if name in _TRL_ARGUMENTS or isinstance(column, str | bytes | Mapping) or not isinstance(column, Sized):
                continue
            if len(column) != len(rows):
                raise BadInput(f"{name} has {len(column)} values for {len(rows)} completions; expected one for each")
            for row, value in zip(rows, cast(Iterable[Any], column), strict=True):
                row[name] = value

        results = self._settings.get_judge().judge_rows(rows)
        if log_extra is not None:
            log_extra("verdict", [result.status for result in results])
        if log_metric is not None and results:
            log_metric("solved", sum(result.success for result in results) / len(results))
        return [self._settings.reward_of(result) for result in results]

    def check(self, rows: Iterable[Mapping[str, Any]]) -> None:
        """Find out before a long training whether answers to all rows of a dataset can be verified on this machine.

        Raises BadInput or MissingTool, as the call would for the first batch with such a row.
        """
        self._settings.get_judge().read_rows(rows)


_TRL_ARGUMENTS = ("completion_ids", "environments")
"""List arguments that TRL passes in addition to the dataset's columns."""


def make_code_reward(
    verifier: str | None = None,
    *,
    workers: int | None = None,
    rewards: Mapping[str, float] | None = None,
    cache: bool = True,
    **arguments: Any,
) -> CodeReward:
    """Return `code_reward` with other settings; RewardSettings says what they mean.

        GRPOTrainer(reward_funcs=make_code_reward("execution", cpu_s=5), …)

    Raises:
        BadInput: there is no such verifier, or it does not take these arguments.
    """
    settings = RewardSettings(verifier, workers, rewards, cache, arguments)
    settings.get_judge()
    return CodeReward(settings)


code_reward = CodeReward(RewardSettings())
