"""Notices that training has harmed the model: its endless answers jump, or its passes collapse.

Updates without a passing sample prove nothing, because each update has other prompts, which may just be hard. So the
guard rechecks: it samples the prompts of the last successful updates again, under the same conditions. It is a collapse
only if none of these samples passes.

The recheck takes every prompt of those updates, not only the solved ones, which were partly lucky. Then a model that
has not changed fails it with a probability of at most (1 + RECHECK_FACTOR) ** -EARLIER_PASSES, about one in a million,
whatever its pass rates are. Prompts that were solved come first, so a healthy model usually needs one.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import dropwhile, takewhile
from pathlib import Path
from typing import Any, NamedTuple

from haloforge.core.errors import RunStopped
from haloforge.core.records import UNDECIDED, SampleRequest
from haloforge.engine.seeds import derive_seed
from haloforge.run.folders.run import RECHECK_FILES, UpdateEntry
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.training_prompts import TrainingPrompts
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout.rows import RolloutRows
from haloforge.run.rollout.sampling import RolloutRunner
from haloforge.run.rollout.verified import is_solved

FAILED_UPDATES = 2
"""A recheck needs at least this many updates in a row without a passing sample."""
MISSED_PASSES = 4
"""The updates without a pass must be large enough that the earlier pass rate would have given this many."""
EARLIER_PASSES = 10
"""The recheck goes back over as many updates as it takes to include this many passing samples."""
RECHECK_FACTOR = 3
"""Each prompt gets this many times the samples that it had then."""
COMPARED_UPDATES, MIN_ROOM_LEFT = 4, 0.8
MIN_JUMP, MIN_JUMP_ERRORS = 0.3, 3.3
"""Endless answers have jumped if their share exceeds that of the updates before by this much, and by this many standard
errors. A prompt's samples count as one, because they often fail alike. Paused answers count too, or the jump would show
an update late; their share varies by more than 15 points in healthy runs."""


class Harm(NamedTuple):
    sign: str
    weights_before: Path | None
    """The last weights that are known to be healthy. None: the base model."""


class _Attempt(NamedTuple):
    """How one prompt fared in an earlier update."""

    cycle: int
    prompt_id: str
    samples: int
    solved: int
    prefill: str | None
    temperature: float | None


@dataclass
class CollapseGuard:
    prompts: TrainingPrompts
    runner: RolloutRunner
    weights: WeightSync
    enabled: bool
    _cleared: tuple[int, int] | None = None
    """The cycle and the count of trained updates that identify the last weights to pass a recheck."""

    async def find_harm(self, cycle: Cycle, entry: UpdateEntry) -> Harm | None:
        """Look for harm that an update's samples show. Raises RunStopped for a collapse that may not be undone."""
        if not self.enabled or cycle.is_of_references:
            return None
        if any("undone" in one for one in cycle.done[len(cycle.done) - cycle.staleness :]):
            return None  # these samples too came from the weights that were undone
        raft = self.prompts.config.raft
        can_undo = raft.update_size is not None and cycle.policy.count_undos() < raft.max_undos
        if can_undo and (sign := _find_jump(cycle.policy.list_updates(), entry, cycle.staleness)):
            return Harm(sign, self._find_sampled_weights(cycle, len(cycle.done)))
        since_undo = takewhile(lambda one: "undone" not in one, reversed([*cycle.done, entry]))
        failed = list(takewhile(lambda one: not one["solved"], since_undo))
        if not (sign := await self._find_collapse(cycle, failed)):
            return None
        last_good = entry["update"] - len(failed)
        if can_undo:
            return Harm(sign, self._find_sampled_weights(cycle, last_good))
        fallback = f". {cycle.describe_fallback(cycle.find_sampled_adapter(last_good))}" if last_good else ""
        raise RunStopped(
            f"the training has broken the model: after update {entry['update']} of cycle {cycle.number}, {sign}; lower "
            f"training.learning_rate{fallback}"
        )

    def _find_sampled_weights(self, cycle: Cycle, update: int) -> Path | None:
        """The adapter that an update sampled, or else the last cycle's average, which a bad step barely moves."""
        adapter = cycle.find_sampled_adapter(update)
        return adapter if adapter and adapter.exists() else self.weights.get_delivered(cycle.number - 1)

    async def _find_collapse(self, cycle: Cycle, failed: Sequence[UpdateEntry]) -> str | None:
        """Describe the collapse, if the newest weights fail every prompt of the last successful updates."""
        version = (cycle.number, len(cycle.trained))
        if len(failed) < FAILED_UPDATES or version == self._cleared:
            return None
        attempts = _list_recent_attempts(cycle.policy.history)
        solved, samples = sum(one.solved for one in attempts), sum(one.samples for one in attempts)
        if solved < EARLIER_PASSES or _count_samples(failed) * solved / samples < MISSED_PASSES:
            return None
        if await self._recheck(cycle, attempts):
            self._cleared = version
            return None
        return f"none of {RECHECK_FACTOR * samples} samples passes on prompts where {solved} of {samples} passed before"

    async def _recheck(self, cycle: Cycle, attempts: Sequence[_Attempt]) -> bool:
        """Whether the model may be healthy: a new sample passes, or the verifier cannot decide a solved prompt."""
        prompts, were_solved = self.prompts.by_id, {attempt.prompt_id for attempt in attempts if attempt.solved}
        with closing(RolloutRows(*(self.prompts.folder.rows(cycle.number, name) for name in RECHECK_FILES))) as rows:
            async with self.weights.pin(cycle.newest_adapter, cycle.number):
                for power in range(len(attempts).bit_length()):  # 1, 2, 4, … prompts at a time
                    batch = attempts[2**power - 1 : 2 ** (power + 1) - 1]
                    requests = [request for attempt in batch for request in self._make_requests(cycle, attempt)]
                    cycle.stage.total = (cycle.stage.total or 0) + sum(one.id not in rows.results for one in requests)
                    for one in (await self.runner.fill(rows, requests, prompts, cycle.stage)).verified:
                        undecided = one.result.status in UNDECIDED and one.sample.prompt_id in were_solved
                        if undecided or is_solved(one, prompts[one.sample.prompt_id]):
                            return True
        return False

    def _make_requests(self, cycle: Cycle, attempt: _Attempt) -> Iterator[SampleRequest]:
        """Repeat an attempt's requests with new seeds. Their ids name the weights, so a resumed run reuses them."""
        counts = {attempt.prompt_id: RECHECK_FACTOR * attempt.samples}
        prefills = {attempt.prompt_id: attempt.prefill} if attempt.prefill else {}
        for request in self.prompts.make_requests(attempt.cycle, counts, prefills):
            id_ = f"{cycle.number}/recheck-{len(cycle.trained)}/{request.id}"
            seed, temperature = derive_seed(request.seed, id_), attempt.temperature or request.temperature
            yield replace(request, id=id_, cycle=cycle.number, seed=seed, temperature=temperature)


def _list_recent_attempts(history: Sequence[tuple[int, UpdateEntry]]) -> list[_Attempt]:
    """List the prompts of the newest updates, back to EARLIER_PASSES passing samples, the most solved first."""
    attempts: list[_Attempt] = []
    for cycle, row in dropwhile(lambda update: not update[1]["solved"], reversed(history)):
        prefills = row.get("openings", {})
        temperature = row.get("decided", {}).get("temperature")
        attempts += [
            _Attempt(cycle, id_, count, row["solved"].get(id_, 0), prefills.get(id_), temperature)
            for id_, count in row["prompts"].items()
        ]
        if sum(attempt.solved for attempt in attempts) >= EARLIER_PASSES:
            break
    return sorted(attempts, key=lambda attempt: -attempt.solved)


def _find_jump(earlier: Sequence[UpdateEntry], entry: UpdateEntry, staleness: int) -> str | None:
    """Describe a jump of endless answers, if the weights have been trained since the update before was sampled."""
    cause = earlier[-1 - staleness] if len(earlier) > staleness else None
    healthy = [one for one in earlier if "unended" in one and "undone" not in one][-COMPARED_UPDATES:]
    compared = [one for one in healthy if _was_sampled_alike(one["decided"], entry["decided"])]
    if not (cause and cause["report"] and compared) or "undone" in cause:
        return None
    before, now, pooled = map(_measure_unended_share, (compared, [entry], [*compared, entry]))
    prompts_before = sum(len(one["prompts"]) for one in compared)
    standard_error = math.sqrt(pooled * (1 - pooled) * (1 / len(entry["prompts"]) + 1 / prompts_before))
    has_jumped = now - before > max(MIN_JUMP, MIN_JUMP_ERRORS * standard_error)
    return f"{now:.0%} of the answers do not end, against {before:.0%} before" if has_jumped else None


def _measure_unended_share(updates: Sequence[UpdateEntry]) -> float:
    return sum(one["unended"] for one in updates) / _count_samples(updates)


def _was_sampled_alike(before: Mapping[str, Any], now: Mapping[str, Any]) -> bool:
    """Exploration, a higher temperature or much less room for an answer would explain more answers that do not end."""
    room_before, room_now = (one["budget"] or one["max_tokens"] or math.inf for one in (before, now))
    is_as_random = all(before.get(name) == now.get(name) for name in ("exploration_scale", "temperature"))
    return is_as_random and room_now >= MIN_ROOM_LEFT * room_before


def _count_samples(updates: Sequence[UpdateEntry]) -> int:
    return sum(sum(one["prompts"].values()) for one in updates)
