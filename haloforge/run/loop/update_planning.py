"""Divides a cycle into updates: the prompts of each, their numbers of samples, and their prefills.

With dynamic sampling, prompts that were always or never solved come back less often. They teach the model nothing
new, so their samples go to the prompts that are solved sometimes.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path
from typing import Literal, NamedTuple

from haloforge.config import RaftConfig, recipe
from haloforge.config.idle import ON_POLICY_KEYS, warn_of_no_effect
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.engine.seeds import derive_seed
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import UpdateEntry
from haloforge.run.loop.training_prompts import TrainingPrompts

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

MAX_UPDATE_REFERENCES = 256
"""The most reference solutions in an SFT update. Validation runs only between updates, and must see harm early."""
ALWAYS_SOLVED_PERIOD = 4
"""A prompt that is always solved is sampled once in this many cycles."""
NEVER_SOLVED_PERIOD = 3
"""A prompt that is never solved is sampled once in this many cycles."""
MAX_BYTES_PER_TOKEN = 1.5
"""Limits a prefill to this many bytes times `max_new_tokens`. For typical code, that is about half of the tokens."""
MAX_SAMPLES_FACTOR = 3
"""A prompt gets at most this many times `raft.samples_per_prompt`."""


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
    control_count: int | None
    """In a control run, the number of samples that the real run kept in this update."""
    is_beyond_real_run: bool = False
    """In a control run, whether the real run has ended before this update. The control then ends there too."""
    is_sft: bool = False
    """Whether the references take the place of samples."""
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
    control_of: Path | None,
    gpu_engines: int = 0,
    overlaps: bool = False,
) -> RaftConfig:
    """Return the config with `raft.prompts_per_update: auto` resolved. A control run copies the real run's size.

    Args:
        prompts: the number of training prompts.
        sync_restarts: each weight sync restarts the engine.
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

    if size == "auto" and control_of:
        size = read_update_size(control_of)
    if size == "auto":
        is_one_update = sync_restarts or config.raft.whole_cycle_setting or prompts <= DEFAULT_UPDATE_SIZE
        size = "all" if is_one_update else _count_update_prompts(config, prompts, gpu_engines, overlaps)

    if size == "all" and was_auto:
        warn_of_no_effect(config, keys=ON_POLICY_KEYS, reason="here, where a cycle is one update")
    if size != "all" and config.training.warmup_ratio:
        reason = "with on-policy updates, which have training.warmup_steps"
        warn_of_no_effect(config, keys="training.warmup_ratio", reason=reason)
    return config.with_values({"raft.prompts_per_update": size})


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
    if "identity" not in folder.statistics["run"]:
        return config
    return config.with_values({"raft.prompts_per_update": read_update_size(folder.path)})


def read_update_size(folder: Path) -> int | Literal["all"]:
    """Read `raft.prompts_per_update` from a run folder."""
    identity = RunFolder.read(folder).statistics["run"].get("identity", {})
    size = identity.get("raft", {}).get("prompts_per_update")
    return size if isinstance(size, int) else "all"


def plan_updates(
    prompts: TrainingPrompts, cycle: int, history: Sequence[UpdateEntry], control_of: Path | None
) -> list[Update]:
    """Plan a cycle. A control run copies the real run's prompts, prefills and numbers of kept samples."""
    raft = prompts.config.raft
    adapts = raft.dynamic_sampling or raft.prefill_from_reference
    outcomes = _find_latest_outcomes(history) if adapts else {}

    plan = _CyclePlan(_divide_cycle(prompts, cycle, outcomes), _plan_prefills(prompts, outcomes))
    if control_of:
        plan = _follow_run(prompts, cycle, control_of, plan)
    prefills = plan.prefills if raft.prefill_from_reference else {}

    return [
        Update(
            cycle,
            number,
            is_last=number == len(plan.groups),
            counts=group,
            prefills={id_: prefills[id_] for id_ in group if prefills.get(id_)},
            control_count=plan.kept_counts[number - 1] if number <= len(plan.kept_counts) else None,
            is_beyond_real_run=plan.is_open and number > len(plan.kept_counts),
            is_sft=cycle in prompts.folder.reference_cycles,
        )
        for number, group in enumerate(plan.groups, 1)
    ]


class _CyclePlan(NamedTuple):
    groups: list[dict[str, int]]
    """For each update, the number of samples by prompt id."""
    prefills: dict[str, str]
    kept_counts: Sequence[int] = ()
    """In a control run, how many samples the real run kept in each update."""
    is_open: bool = False
    """In a control run, whether the real run has ended within this cycle, after the updates of `kept_counts`."""


def _divide_cycle(prompts: TrainingPrompts, cycle: int, outcomes: Mapping[str, PromptOutcome]) -> list[dict[str, int]]:
    raft = prompts.config.raft
    is_sft = cycle in prompts.folder.reference_cycles
    ids = prompts.shuffle(cycle) if raft.update_size else prompts.choose(cycle)
    samples = 1 if is_sft else raft.samples_per_prompt
    counts = allocate_samples(ids, samples, outcomes if raft.dynamic_sampling else {}, cycle)
    if not raft.update_size:
        return [counts]

    samples_per_update = raft.update_size * raft.samples_per_prompt
    if is_sft:
        return _split_references(counts, samples_per_update, prompts.folder.read_updates([cycle]))
    return split_evenly(counts, samples_per_update)


def _follow_run(prompts: TrainingPrompts, cycle: int, control_of: Path, own: _CyclePlan) -> _CyclePlan:
    """Copy a control run's plan from the real run. If that has no updates in this cycle, use the `own` groups."""
    run = RunFolder.read(control_of)
    updates = run.read_updates([cycle])
    is_open = run.has_begun(cycle) and "trained" not in run.cycle(cycle)
    if is_open and not updates:
        if cycle == 1:
            raise BadInput(f"{control_of} (raft.control_of) has not finished an update: continue that run first")
        return own._replace(is_open=True)

    prefills = {id_: text for update in updates for id_, text in update.get("openings", {}).items()}
    if not prompts.config.raft.update_size:
        kept_count = sum(1 for _ in run.rows(cycle, "kept").read())
        return _CyclePlan(own.groups, prefills, [kept_count])
    if not updates:
        return _CyclePlan(own.groups, prefills)

    groups = [update["prompts"] for update in updates]
    _require_prompts(prompts, groups, control_of)
    followed = _CyclePlan(groups, prefills, [update["kept"] for update in updates])
    return _add_rest_of_cycle(followed, own) if is_open else followed


def _add_rest_of_cycle(followed: _CyclePlan, own: _CyclePlan) -> _CyclePlan:
    """Append the updates that the real run has yet to do.

    The control stops before them. It plans them because an update's place in its cycle affects sampling and training.
    """
    sampled_ids = {id_ for group in followed.groups for id_ in group}
    rest = [{id_: count for id_, count in group.items() if id_ not in sampled_ids} for group in own.groups]
    rest_prefills = {id_: text for id_, text in own.prefills.items() if id_ not in sampled_ids}

    groups = [*followed.groups, *filter(None, rest)]
    return _CyclePlan(groups, followed.prefills | rest_prefills, followed.kept_counts, is_open=True)


def _split_references(counts: Mapping[str, int], size: int, done: Sequence[UpdateEntry]) -> list[dict[str, int]]:
    """Split an SFT epoch into updates. Finished updates that an earlier release split differently are kept."""
    size = min(size, MAX_UPDATE_REFERENCES)
    groups = split_evenly(counts, size)
    finished = [update["prompts"] for update in done]
    if finished == groups[: len(finished)]:
        return groups

    trained_ids = {id_ for group in finished for id_ in group}
    remaining_ids = [id_ for id_ in counts if id_ not in trained_ids]
    offsets = range(0, len(remaining_ids), size)
    remaining_groups = [dict.fromkeys(remaining_ids[offset : offset + size], 1) for offset in offsets]
    return finished + remaining_groups


def _require_prompts(prompts: TrainingPrompts, groups: Sequence[Mapping[str, int]], control_of: Path) -> None:
    unknown = [id_ for group in groups for id_ in group if id_ not in prompts.by_id]
    if unknown:
        raise BadInput(
            f"{control_of} (raft.control_of) was trained on prompts that this run does not have, such as "
            f"{unknown[0]!r}: give both the same prompts"
        )


def _plan_prefills(prompts: TrainingPrompts, outcomes: Mapping[str, PromptOutcome]) -> dict[str, str]:
    """Give an unsolved prompt half of its reference, and halve a prefill each time that a sample passes with it."""
    max_new_tokens = prompts.config.generation.max_new_tokens
    prefills = {}
    for id_, outcome in outcomes.items():
        prompt = prompts.by_id[id_]
        if not prompt.form.gap:
            lines = outcome.prefill.count("\n") // 2 if outcome.solved else None
            prefills[id_] = make_prefill(prompt, max_new_tokens, lines)
    return prefills


def _find_latest_outcomes(history: Sequence[UpdateEntry]) -> dict[str, PromptOutcome]:
    outcomes: dict[str, PromptOutcome] = {}
    for row in history:
        for id_, samples in row["prompts"].items():
            outcomes[id_] = PromptOutcome(samples, solved=0, prefill=row.get("openings", {}).get(id_, ""))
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


def make_prefill(prompt: Task, max_new_tokens: int, lines: int | None = None) -> str:
    """Return an opening fence and the first `lines` of the reference (None: half of them), but never its last line.

    The result is empty if the reference cannot begin a program: it is indented, as a function's body is, or has fences.
    Such prefills follow POPE (arXiv:2601.18779).
    """
    code = [line.rstrip() for line in (prompt.reference or "").splitlines() if line.strip()]
    if not code or prompt.images:
        return ""
    if code[0].startswith((" ", "\t")) or any("```" in line for line in code):
        return ""

    if lines is None:
        lines = math.ceil(len(code) / 2)
    language = str(prompt.language).strip().lower() if prompt.names_language else ""
    fence = f"```{language}"

    prefill = fence
    for line in code[:-1][:lines]:
        longer = f"{prefill}\n{line}"
        if len(longer.encode()) > MAX_BYTES_PER_TOKEN * max_new_tokens:
            break
        prefill = longer
    return "" if prefill == fence else prefill
