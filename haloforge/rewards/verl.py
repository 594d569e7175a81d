"""The reward function for verl.

    reward.custom_reward_function.path=pkg://haloforge.rewards reward.custom_reward_function.name=compute_score

verl passes a row's `ground_truth` and `extra_info`, so the task must be in those. Either `ground_truth` holds the tests
or the final answer, or one of the two holds a whole row of a prompt file, possibly as JSON. `load_verl_rows` builds
such datasets.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.core.records import UNDECIDED, VerifyResult
from haloforge.judge.api.importers import import_verl_arguments
from haloforge.judge.api.tasks import Row, get_kind
from haloforge.rewards.rows import Sources, make_messages, make_task_row, read_tasks
from haloforge.rewards.settings import RewardSettings

_VERL_ARGUMENTS = ("reward_router_address", "reward_model_tokenizer")
"""Extra arguments that verl passes when a reward model runs too."""


def compute_score(
    data_source: str,
    solution_str: str,
    ground_truth: Any,
    extra_info: Mapping[str, Any] | None = None,
    **settings: Any,
) -> dict[str, Any]:
    """Return the reward of one answer as verl wants it: {score, acc, status}, where acc is 1.0 if all tests passed.

    Args:
        settings: as for `make_code_reward`, and `unjudged`: the score of an answer that could not be verified. verl
            takes them from reward.custom_reward_function.reward_kwargs.

    Raises:
        BadInput, MissingTool: the row has no task, or this machine cannot verify it.
        RunStopped: the answer could not be verified, and there is no `unjudged`.
    """
    return compute_score_batched([data_source], [solution_str], [ground_truth], [extra_info], **settings)[0]


def compute_score_batched(
    data_sources: Sequence[str],
    solution_strs: Sequence[str],
    ground_truths: Sequence[Any],
    extra_infos: Sequence[Mapping[str, Any] | None] | None = None,
    **settings: Any,
) -> list[dict[str, Any]]:
    """Like `compute_score`, but for many answers: for the reward manager `batch` of verl's older releases."""
    settings = {name: value for name, value in settings.items() if name not in _VERL_ARGUMENTS}
    unjudged = settings.pop("unjudged", None)
    options = {name: settings.pop(name) for name in ("verifier", "workers", "rewards", "cache") if name in settings}
    reward_settings = RewardSettings(**options, arguments=settings)

    infos = [None] * len(solution_strs) if extra_infos is None else extra_infos
    rows = [
        import_verl_arguments(source, truth, info)
        for source, truth, info in zip(data_sources, ground_truths, infos, strict=True)
    ]
    results = reward_settings.get_judge().judge_rows(
        row | {"completion": text} for row, text in zip(rows, solution_strs, strict=True)
    )
    return [_score(result, reward_settings, unjudged) for result in results]


def _score(result: VerifyResult, settings: RewardSettings, unjudged: float | None) -> dict[str, Any]:
    uses_fallback = result.status in UNDECIDED and unjudged is not None
    reward = unjudged if uses_fallback else settings.decided_reward_of(result)
    return {"score": reward, "acc": float(result.success), "status": result.status}


def load_verl_rows(
    prompts: Sources, data_source: str = "haloforge", columns: Mapping[str, str] | None = None
) -> list[Row]:
    """Return a prompt file's tasks as verl rows: `Dataset.from_list(load_verl_rows(…)).to_parquet(…)`.

    Raises what `read_tasks` raises.
    """
    return [
        {
            "data_source": data_source,
            "prompt": make_messages(task),
            "ability": "code" if get_kind(task).is_code else "math",
            "reward_model": {"style": "rule", "ground_truth": json.dumps(make_task_row(task))},
            "extra_info": {"index": index},
        }
        for index, task in enumerate(read_tasks(prompts, columns))
    ]
