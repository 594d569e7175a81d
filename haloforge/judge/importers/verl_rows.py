"""Finds the task in the arguments that verl passes to a reward function."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.core.records import MATH
from haloforge.judge.importers.guesses.final_answers import read_ground_truth
from haloforge.judge.importers.shapes import find_set_format
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.tasks.values import Row, convert_types

_VERL_INFO_KEYS = ("num_turns", "rollout_reward_scores")
"""The keys that verl adds to `extra_info`."""
_TASK_FIELDS = ("tests", "test_cases", "tests_kind", "files", "cmd")
"""A row with any of these fields defines its own checks."""


def import_verl_arguments(data_source: str, ground_truth: Any, extra_info: Mapping[str, Any] | None) -> Row:
    """Build a task's row from the arguments that verl passes."""
    ground_truth = convert_types(ground_truth)
    info = convert_types(extra_info)
    info = parse_structure(info) if isinstance(info, str) else info
    extra = (
        {name: value for name, value in info.items() if name not in _VERL_INFO_KEYS} if isinstance(info, dict) else {}
    )
    truth = parse_structure(ground_truth) if isinstance(ground_truth, str) else ground_truth

    # Either argument may hold a whole task row.
    if isinstance(truth, dict) and _is_task(truth):
        return truth
    if _is_task(extra):
        return extra

    # Otherwise try the known dataset formats, then a final answer, and last take the ground truth as tests.
    verl_row = {**extra, "data_source": data_source, "reward_model": {"ground_truth": ground_truth}}
    if find_set_format(verl_row):
        return verl_row
    answers = () if extra.get("language") else read_ground_truth(ground_truth)
    if answers:
        return {**extra, "answers": list(answers), "metric": MATH}
    return {**extra, "tests": ground_truth}


def _is_task(row: Row) -> bool:
    return any(row.get(name) for name in _TASK_FIELDS) or find_set_format(row) is not None
