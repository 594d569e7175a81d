"""Divides a cycle into updates: the prompts of each, their numbers of samples, and their prefills.

With dynamic sampling, prompts that were always or never solved come back less often. They teach the model nothing
new, so their samples go to the prompts that are solved sometimes.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Literal, NamedTuple

from haloforge.config import RaftConfig, recipe
from haloforge.config.idle import ON_POLICY_KEYS, warn_of_no_effect
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.engine.seeds import derive_seed
from haloforge.judge.api.tasks import get_form
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import UpdateEntry
from haloforge.run.loop.training_tasks import TrainingTasks

DEFAULT_UPDATE_SIZE = 16
"""With `raft.prompts_per_update: auto`, an update has at least this many prompts."""
MIN_OVERLAP_BATCHES = 1.5
"""The engine batches that an update needs if it is generated while the previous one trains. With only one batch, the
engine would have nothing to replace finished answers with until that training ends."""
PREFERRED_OVERLAP_BATCHES = 4
"""With this many batches, the engine has work during both the longest answer and the previous update's training."""

# Larger updates mean fewer of them. So each reason to enlarge an update must leave this many updates in a cycle.
MIN_UPDATES_FOR_RECIPE = 10
MIN_UPDATES_FOR_FULL_BATCH = 2
MIN_UPDATES_FOR_OVERLAP = 15

ALWAYS_SOLVED_PERIOD = 4
"""A prompt that is always solved is sampled once in this many cycles."""
NEVER_SOLVED_PERIOD = 3
"""A prompt that is never solved is sampled once in this many cycles."""
MAX_BYTES_PER_TOKEN = 1.5
"""Limits a prefill to this many bytes times `max_new_tokens`. For typical code, that is about half of the tokens."""
MAX_SAMPLES_FACTOR = 3
"""A prompt gets at most this many times `raft.samples_per_prompt`."""

UpdateSize = int | Literal["all"]
"""`raft.prompts_per_update`, once `auto` is resolved."""


@dataclass(frozen=True)
class Update:
    """One round of generate, verify, select, train and sync, as planned."""

    cycle: int
    number: int
    """Counts from 1 within the cycle."""
    is_last: bool
    counts: dict[str, int]
    """The number of samples by prompt id."""
    prefills: dict[str, str]
    """The text that the answers begin with, by prompt id."""
    exploration_scale: float | None = None
    """The factor on the adapter that generates the samples. None: this update does not explore."""
    temperature: float | None = None
    """Overrides the config's temperature."""
    stop: tuple[str, ...] = ()
    """Stop strings, in addition to the config's (see policy.py)."""
    budget: int | None = None
    """An answer pauses after this many tokens, and resumes in a later update."""
    max_tokens: int | None = None
    """If the cycle has no later update to resume in, an answer is truncated after this many further tokens."""


class CyclePlan(NamedTuple):
    groups: list[dict[str, int]]
    """For each update, the number of samples by prompt id."""
    prefills: dict[str, str]
    """The text that the answers begin with, by prompt id."""


class PromptOutcome(NamedTuple):
    """How a prompt fared when it was last sampled."""

    samples: int
    solved: int
    prefill: str = ""

    @property
    def is_solved_sometimes(self) -> bool:
        return 0 < self.solved < self.samples


def decide_update_size(
    config: RaftConfig,
    prompts: int,
    sync_restarts: bool,
    inherited_size: UpdateSize | None,
    gpu_engines: int = 0,
    overlaps: bool = False,
) -> RaftConfig:
    """Return the config with `raft.prompts_per_update: auto` resolved.

    Args:
        prompts: the number of training prompts.
        sync_restarts: each weight sync restarts the engine.
        inherited_size: the size that `auto` means, if another run has decided it.
        gpu_engines: the number of engines on GPUs, which an update should keep busy.
        overlaps: the next update is generated while one trains.

    Raises:
        BadInput: the config asks for a size or an exploration that this run cannot have.
    """
    if config.raft.exploration_scale and sync_restarts:
        raise BadInput(
            "raft.exploration_scale needs an engine that takes adapters without a restart: leave it out, or use method "
            "lora and another placement"
        )

    size = config.raft.prompts_per_update
    was_auto = size == "auto"
    if isinstance(size, int) and sync_restarts:
        raise BadInput(
            f"raft.prompts_per_update is {size}, but here the engine restarts at each weight sync, which takes longer "
            "than the samples: leave it out, or use method lora and another placement"
        )

    if size == "auto" and inherited_size:
        size = inherited_size
    if size == "auto":
        is_whole = needs_whole_cycles(config, prompts, sync_restarts)
        size = "all" if is_whole else _count_update_prompts(config, prompts, gpu_engines, overlaps)

    if size == "all" and was_auto:
        warn_of_no_effect(config, keys=ON_POLICY_KEYS, reason="here, where a cycle is one update")
    if size != "all" and config.training.warmup_ratio:
        reason = "with on-policy updates, which have training.warmup_steps"
        warn_of_no_effect(config, keys="training.warmup_ratio", reason=reason)
    return config.with_values({"raft.prompts_per_update": size})


def needs_whole_cycles(config: RaftConfig, prompts: int, sync_restarts: bool) -> bool:
    """Whether `raft.prompts_per_update: auto` means one update for each cycle."""
    return sync_restarts or bool(config.raft.whole_cycle_setting) or prompts <= DEFAULT_UPDATE_SIZE


def _count_update_prompts(config: RaftConfig, prompts: int, gpu_engines: int, overlaps: bool) -> int:
    """Return an update's number of prompts: the largest that the recipe, a full batch or generating ahead needs."""
    samples_per_prompt = config.raft.samples_per_prompt
    recipe_prompts = recipe.SAMPLES_PER_UPDATE // samples_per_prompt
    batch_prompts = gpu_engines * config.in_flight // samples_per_prompt  # what all engines generate at once
    if overlaps:
        full_batch_prompts = int(MIN_OVERLAP_BATCHES * batch_prompts)
        overlap_prompts = PREFERRED_OVERLAP_BATCHES * batch_prompts
    else:
        full_batch_prompts = batch_prompts
        overlap_prompts = 0

    # Cap each of these sizes, so that a cycle keeps enough updates.
    cycle_prompts = config.raft.count_cycle_prompts(prompts)
    for_recipe = min(recipe_prompts, cycle_prompts // MIN_UPDATES_FOR_RECIPE)
    for_full_batch = min(full_batch_prompts, cycle_prompts // MIN_UPDATES_FOR_FULL_BATCH)
    for_overlap = min(overlap_prompts, cycle_prompts // MIN_UPDATES_FOR_OVERLAP)
    return max(DEFAULT_UPDATE_SIZE, for_recipe, for_full_batch, for_overlap)


def keep_update_size(config: RaftConfig, folder: RunFolder) -> RaftConfig:
    """Return the config with the update size that the run began with, if it has begun.

    A restart plans for the memory that is free by then. The stored samples belong to updates of the first size.
    """
    if not folder.statistics["run"]["identity"]:
        return config
    return config.with_values({"raft.prompts_per_update": read_update_size(folder)})


def read_update_size(folder: RunFolder) -> UpdateSize:
    """Return the `raft.prompts_per_update` that a run began with."""
    identity = folder.statistics["run"]["identity"]
    size = identity.get("raft", {}).get("prompts_per_update")
    return size if isinstance(size, int) else "all"


def plan_sampling(tasks: TrainingTasks, cycle: int, history: Sequence[UpdateEntry]) -> CyclePlan:
    """Plan a cycle of the model's own samples, from the updates before it."""
    raft = tasks.config.raft
    adapts = raft.dynamic_sampling or raft.prefill_from_reference
    outcomes = _find_latest_outcomes(history) if adapts else {}
    prefills = _plan_prefills(tasks, outcomes) if raft.prefill_from_reference else {}

    ids = tasks.choose(cycle)
    if raft.update_size:
        ids = tasks.shuffle(cycle, ids)
    counts = allocate_samples(ids, raft.samples_per_prompt, outcomes if raft.dynamic_sampling else {}, cycle)

    if not raft.update_size:
        return CyclePlan([counts], prefills)
    return CyclePlan(split_evenly(counts, raft.update_size * raft.samples_per_prompt), prefills)


def list_updates(cycle: int, plan: CyclePlan) -> list[Update]:
    return [
        Update(
            cycle,
            number,
            is_last=number == len(plan.groups),
            counts=group,
            prefills={id_: plan.prefills[id_] for id_ in group if plan.prefills.get(id_)},
        )
        for number, group in enumerate(plan.groups, 1)
    ]


def _plan_prefills(tasks: TrainingTasks, outcomes: Mapping[str, PromptOutcome]) -> dict[str, str]:
    """Give an unsolved prompt half of its reference, and halve a prefill each time that a sample passes with it."""
    max_new_tokens = tasks.config.generation.max_new_tokens
    prefills = {}
    for id_, outcome in outcomes.items():
        task = tasks.by_id[id_]
        if not get_form(task).gap:
            lines = outcome.prefill.count("\n") // 2 if outcome.solved else None
            prefills[id_] = make_prefill(task, max_new_tokens, lines)
    return prefills


def _find_latest_outcomes(history: Sequence[UpdateEntry]) -> dict[str, PromptOutcome]:
    outcomes: dict[str, PromptOutcome] = {}
    for row in history:
        for id_, samples in row["prompts"].items():
            outcomes[id_] = PromptOutcome(samples, solved=0, prefill=row["openings"].get(id_, ""))
        for id_, solved in row["solved"].items():  # a paused answer ends in a later update than its prompt's
            outcomes[id_] = outcomes[id_]._replace(solved=outcomes[id_].solved + solved)
    return outcomes


def allocate_samples(
    ids: Sequence[str], samples: int, outcomes: Mapping[str, PromptOutcome], cycle: int
) -> dict[str, int]:
    """Decide each prompt's number of samples, within a total of `samples` for each prompt.

    A prompt without an outcome gets `samples`. The result keeps the order of `ids`.
    """

    def is_due(id_: str) -> bool:
        outcome = outcomes.get(id_)
        if outcome is None or outcome.is_solved_sometimes:
            return True
        if outcome.solved and outcome.prefill:  # it has yet to be solved with less help
            return True

        # The offset spreads the prompts' turns evenly over the cycles.
        period = ALWAYS_SOLVED_PERIOD if outcome.solved else NEVER_SOLVED_PERIOD
        return (derive_seed(0, id_) + cycle) % period == 0

    due = [id_ for id_ in ids if is_due(id_)] or ids  # a cycle is never empty
    counts = dict.fromkeys(due, samples)

    # Share the skipped prompts' samples evenly among the prompts that are solved sometimes.
    sometimes_solved = [id_ for id_ in due if id_ in outcomes and outcomes[id_].is_solved_sometimes]
    spare_samples = samples * (len(ids) - len(due))
    extras = _divide_evenly(spare_samples, parts=len(sometimes_solved))
    for id_, extra in zip(sometimes_solved, extras, strict=True):
        counts[id_] = min(samples + extra, MAX_SAMPLES_FACTOR * samples)
    return counts


def _divide_evenly(total: int, parts: int) -> list[int]:
    """Divide `total` into whole shares that differ by at most 1: 10 in 4 parts is [2, 3, 2, 3]."""
    if not parts:
        return []
    boundaries = [index * total // parts for index in range(parts + 1)]
    return [end - start for start, end in pairwise(boundaries)]


def split_evenly(counts: Mapping[str, int], samples: int) -> list[dict[str, int]]:
    """Split the prompts into groups of nearly equal size, each with about `samples` samples."""
    total = sum(counts.values())
    group_count = math.ceil(total / samples)

    groups: list[dict[str, int]] = []
    samples_so_far = 0
    for id_, count in counts.items():
        # Of `group_count` equal slices of all samples, this is the one in which the prompt's samples begin.
        group_index = samples_so_far * group_count // total
        if group_index == len(groups):
            groups.append({})
        groups[-1][id_] = count
        samples_so_far += count
    return groups


def make_prefill(task: Task, max_new_tokens: int, lines: int | None = None) -> str:
    """Return an opening fence and the first `lines` of the reference (None: half of them), but never its last line.

    The result is empty if the reference cannot begin a program: it is indented, as a function's body is, or has fences.
    Such prefills follow POPE (arXiv:2601.18779).
    """
    code = [line.rstrip() for line in (task.reference or "").splitlines() if line.strip()]
    if not code or task.images:
        return ""
    if code[0].startswith((" ", "\t")) or any("```" in line for line in code):
        return ""

    if lines is None:
        lines = math.ceil(len(code) / 2)
    language = str(task.language).strip().lower() if task.names_language else ""
    fence = f"```{language}"

    prefill = fence
    for line in code[:-1][:lines]:
        longer = f"{prefill}\n{line}"
        if len(longer.encode()) > MAX_BYTES_PER_TOKEN * max_new_tokens:
            break
        prefill = longer
    return "" if prefill == fence else prefill
