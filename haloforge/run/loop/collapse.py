"""Stops a run whose training has broken the model.

Updates without a passing sample prove nothing, because each update has other prompts, which may just be hard. So the
guard rechecks: it samples the prompts of the last successful updates again, under the same conditions. The run stops
only if none of these samples passes.

The recheck takes every prompt of those updates, not only the solved ones, which were partly lucky. Then a model that
has not changed fails it with a probability of at most (1 + RECHECK_FACTOR) ** -EARLIER_PASSES, about one in a million,
whatever its pass rates are. Prompts that were solved come first, so a healthy model usually needs one.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import closing
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import NamedTuple

from haloforge.core.errors import RunStopped
from haloforge.core.records import UNDECIDED, SampleRequest
from haloforge.engine.seeds import derive_seed
from haloforge.run.folders.run import RECHECK_FILES, RunFolder
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.rollouts import RolloutRunner
from haloforge.run.loop.training_prompts import TrainingPrompts
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout.rows import RolloutRows
from haloforge.run.rollout.verified import is_solved

FAILED_UPDATES = 2
"""A recheck needs at least this many updates in a row without a passing sample."""
MISSED_PASSES = 4
"""Those updates must be large enough that the earlier pass rate would have given this many passing samples."""
EARLIER_PASSES = 10
"""The recheck goes back over as many updates as it takes to include this many passing samples."""
RECHECK_FACTOR = 3
"""Each prompt gets this many times the samples that it had then."""


class _Attempt(NamedTuple):
    """How one prompt fared in an earlier update."""

    cycle: int
    prompt_id: str
    samples: int
    solved: int
    prefill: str | None


@dataclass
class CollapseGuard:
    prompts: TrainingPrompts
    runner: RolloutRunner
    weights: WeightSync
    folder: RunFolder
    enabled: bool
    _cleared: tuple[int, int] | None = None
    """The cycle and the count of trained updates that identify the last weights to pass a recheck."""

    async def check(self, cycle: Cycle) -> None:
        """Raise RunStopped if the newest weights fail every prompt of the last successful updates."""
        failed = list(takewhile(lambda entry: not entry["solved"], reversed(cycle.done)))
        version = (cycle.number, len(cycle.trained))
        if not self.enabled or len(failed) < FAILED_UPDATES or version == self._cleared:
            return
        attempts = self._list_recent_attempts(cycle.number)
        solved, samples = sum(one.solved for one in attempts), sum(one.samples for one in attempts)
        failed_samples = sum(sum(entry["prompts"].values()) for entry in failed)
        if solved < EARLIER_PASSES or failed_samples * solved / samples < MISSED_PASSES:
            return
        if await self._recheck(cycle, attempts):
            self._cleared = version
            return
        last_good = len(cycle.done) - len(failed)
        fallback = f". {cycle.describe_fallback(cycle.find_sampled_adapter(last_good))}" if last_good else ""
        raise RunStopped(
            f"the training has broken the model: after update {len(cycle.done)} of cycle {cycle.number}, none of "
            f"{RECHECK_FACTOR * samples} samples passes on prompts where {solved} of {samples} passed before; lower "
            f"training.learning_rate{fallback}"
        )

    def _list_recent_attempts(self, cycle: int) -> list[_Attempt]:
        """List the prompts of the newest updates, back to EARLIER_PASSES passing samples, the most solved first."""
        attempts: list[_Attempt] = []
        updates = (
            (n, row) for n in range(cycle, 0, -1) for row in reversed(list(self.folder.rows(n, "updates").read()))
        )
        for number, row in updates:
            if attempts or row["solved"]:
                prefills = row.get("openings", {})
                attempts += [
                    _Attempt(number, id_, count, row["solved"].get(id_, 0), prefills.get(id_))
                    for id_, count in row["prompts"].items()
                ]
            if sum(attempt.solved for attempt in attempts) >= EARLIER_PASSES:
                break
        return sorted(attempts, key=lambda attempt: -attempt.solved)

    async def _recheck(self, cycle: Cycle, attempts: Sequence[_Attempt]) -> bool:
        """Whether the model may be healthy: a new sample passes, or the verifier cannot decide a solved prompt."""
        prompts, were_solved = self.prompts.by_id, {attempt.prompt_id for attempt in attempts if attempt.solved}
        with closing(RolloutRows(*(self.folder.rows(cycle.number, name) for name in RECHECK_FILES))) as rows:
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
            yield replace(request, id=id_, cycle=cycle.number, seed=derive_seed(request.seed, id_))
