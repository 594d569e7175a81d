"""Chooses the built-in general tasks with which training counters and measures forgetting (run/loop/forgetting.py)."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Sequence
from contextlib import closing

from haloforge.config import RaftConfig, VerifierBlock
from haloforge.core.errors import MissingTool
from haloforge.core.records import Task
from haloforge.data.general import list_check_tasks, list_replay_tasks
from haloforge.data.grouping import write_question
from haloforge.data.overlap import find_leaks
from haloforge.evaluation.verifier_settings import make_judge
from haloforge.judge.api.tasks import get_kind
from haloforge.model.metadata import read_context_length
from haloforge.run.loop.forgetting import GeneralTasks
from haloforge.run.loop.replay import MAX_ANSWER_TOKENS

log = logging.getLogger("haloforge")

SKIPPED = "no replay and no check of general skill: %s"


def with_builtin_verifier(config: RaftConfig) -> RaftConfig:
    """Return the settings for general tasks, which the user's own verifier, limits and tools know nothing of."""
    defaults = RaftConfig()
    return config.model_copy(
        update={"verifier": VerifierBlock(), "episodes": defaults.episodes, "limits": defaults.limits}
    )


def are_mostly_code(tasks: Iterable[Task]) -> bool:
    flags = [get_kind(task).is_code for task in tasks]
    return 2 * sum(flags) > len(flags)


def choose_general_tasks(config: RaftConfig, base_dir: str, own_texts: Iterable[str], is_code: bool) -> GeneralTasks:
    """Return the tasks that the settings ask for. They are verified on this machine, so there are none if it cannot.

    Args:
        own_texts: the user's questions. General tasks that resemble one are left out.
        is_code: whether training may use given solutions of code tasks, for which the settings' `auto` is on.
    """
    replays = is_code if config.replay.own_answers == "auto" else config.replay.own_answers
    checks = is_code if config.evaluation.forgetting == "auto" else config.evaluation.forgetting
    replay = list_replay_tasks() if replays and config.replay.share and not config.replay.file else []
    check = list_check_tasks() if checks else []
    tasks = [*replay, *check]
    if not tasks:
        return GeneralTasks()

    lengths = _measure_fitting(config, base_dir, tasks)
    if not lengths:
        log.info(SKIPPED, "the model's context is too short for such tasks")
        return GeneralTasks()
    if not _can_verify(config, tasks[0]):
        return GeneralTasks()

    leaks = find_leaks(list(map(write_question, tasks)), [("", text) for text in own_texts], one_author=True)
    usable = lengths.keys() - {tasks[leak.text_index].id for leak in leaks}
    return GeneralTasks(
        replay=[task for task in replay if task.id in usable],
        check=[task for task in check if task.id in usable],
        longest_tokens=max(lengths.values()),
    )


def _can_verify(config: RaftConfig, task: Task) -> bool:
    try:
        with closing(make_judge(with_builtin_verifier(config))) as judge:
            judge.check([task])  # all need the same tools
    except MissingTool as e:
        log.warning(SKIPPED, f"this machine cannot verify such tasks: {e}")
        return False
    return True


def _measure_fitting(config: RaftConfig, base_dir: str, tasks: Sequence[Task]) -> dict[str, int]:
    """Return the tokens of prompt and longest answer, by id, of the tasks for which the context has that room."""
    from haloforge.model.rendering import count_prompt_tokens, load_tokenizer

    generation = config.generation
    tokenizer = load_tokenizer(base_dir, config.model.trust_remote_code, config.model.template)
    prompt_lengths = count_prompt_tokens(tokenizer, tasks, generation.system_prompt, [None] * len(tasks))
    answer_length = max(MAX_ANSWER_TOKENS, generation.max_new_tokens)
    context = generation.max_model_len or read_context_length(base_dir)

    lengths = {task.id: length + answer_length for task, length in zip(tasks, prompt_lengths, strict=True)}
    return {id_: length for id_, length in lengths.items() if not context or length < context}
