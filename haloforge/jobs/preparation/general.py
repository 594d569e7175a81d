"""Chooses the built-in general tasks with which a run counters and measures forgetting (run/loop/forgetting.py)."""

from __future__ import annotations

import logging
import random
from collections.abc import Sequence
from contextlib import closing

from haloforge.config import RaftConfig, VerifierBlock
from haloforge.core.errors import MissingTool
from haloforge.core.records import Task
from haloforge.demo import functions
from haloforge.evaluation.verifier_settings import make_judge
from haloforge.judge.api.tasks import name_function
from haloforge.model.metadata import read_context_length
from haloforge.run.loop.forgetting import GeneralTasks

log = logging.getLogger("haloforge")

MAX_CHECK_TASKS = 40
MIN_REPLAY_TASKS = 16
MAX_REPLAY_TASKS = 120
"""Between these limits, half as many tasks are replayed as the run has."""


def with_builtin_verifier(config: RaftConfig) -> RaftConfig:
    """Return the settings for general tasks, which the user's own verifier and tools know nothing of."""
    return config.model_copy(update={"verifier": VerifierBlock(), "episodes": type(config.episodes)()})


def choose_general_tasks(config: RaftConfig, base_dir: str, own_tasks: Sequence[Task]) -> GeneralTasks:
    """Return the tasks that the settings ask for. They are verified on this machine, so there are none if it cannot."""
    replays = config.replay.own_answers and config.replay.share and not config.replay.file
    replay = _drop_own_families(functions.make_replay_tasks(), own_tasks) if replays else []
    check = _drop_own_families(functions.make_tasks(held_out=False), own_tasks) if config.evaluation.forgetting else []
    if not (replay or check) or not _can_verify(config, (replay or check)[0]):
        return GeneralTasks()

    lengths = _measure_fitting(config, base_dir, [*replay, *check])
    replay_count = min(MAX_REPLAY_TASKS, max(MIN_REPLAY_TASKS, len(own_tasks) // 2))
    return GeneralTasks(
        replay=[task for task in replay if task.id in lengths][:replay_count],
        check=[task for task in check if task.id in lengths][:MAX_CHECK_TASKS],
        longest_prompt_tokens=max(lengths.values(), default=0),
    )


def _drop_own_families(tasks: list[Task], own_tasks: Sequence[Task]) -> list[Task]:
    """Shuffle the tasks, and leave out each family of which the run has a task."""
    random.Random(0).shuffle(tasks)
    own_texts = "\0".join(task.text for task in own_tasks)  # a run may have added a hint to a prompt
    own_families = {task.metadata["category"] for task in tasks if task.text in own_texts}
    return [name_function(task) for task in tasks if task.metadata["category"] not in own_families]


def _can_verify(config: RaftConfig, task: Task) -> bool:
    try:
        with closing(make_judge(with_builtin_verifier(config))) as judge:
            judge.check([task])  # all need the same tools
    except MissingTool as e:
        log.warning("forgetting is neither countered nor measured, because general tasks cannot be verified: %s", e)
        return False
    return True


def _measure_fitting(config: RaftConfig, base_dir: str, tasks: Sequence[Task]) -> dict[str, int]:
    """Return the length of each prompt that leaves room for its answer in the context, by id."""
    from haloforge.model.rendering import count_prompt_tokens, load_tokenizer

    generation = config.generation
    tokenizer = load_tokenizer(base_dir, config.model.trust_remote_code, config.model.template)
    lengths = count_prompt_tokens(tokenizer, tasks, generation.system_prompt, [None] * len(tasks))
    context = generation.max_model_len or read_context_length(base_dir)
    return {
        task.id: length
        for task, length in zip(tasks, lengths, strict=True)
        if not context or length + generation.max_new_tokens < context
    }
