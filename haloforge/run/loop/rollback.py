"""Decides, before each RAFT update is trained, whether to roll back to the best checkpoint instead."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import takewhile

from haloforge.config import RaftConfig
from haloforge.core.errors import RunStopped
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Rollback, UpdateEntry, count_rollbacks, count_samples, has_reward_function
from haloforge.run.loop.checkpoints import Checkpoints
from haloforge.run.loop.collapse import Collapse, find_collapse
from haloforge.run.loop.cycle import Cycle


class RewardsCollapsed(RunStopped):
    """The rewards have collapsed, and no rollback is left."""


@dataclass(frozen=True)
class RollbackGuard:
    checkpoints: Checkpoints
    config: RaftConfig
    folder: RunFolder

    def decide(self, cycle: Cycle, entry: UpdateEntry) -> Rollback | None:
        """Roll back after a reward collapse or a validation regression, at most `raft.max_undos` times.

        Raises:
            RewardsCollapsed: no rollback is left. The best healthy checkpoint is selected.
        """
        if not cycle.source.rolls_back:
            return None

        # A rollback is stored before it is carried out, so a run that was interrupted in between finds it here.
        for stored in self.folder.statistics["rollbacks"]:
            if (stored["cycle"], stored["update"]) == (cycle.number, entry["update"]):
                return stored

        may_roll_back = count_rollbacks(cycle.source.history) < self.config.raft.max_undos
        samples = count_samples(self.folder.statistics, cycle.number, cycle.done)
        updates = [*self._list_comparable_updates(cycle, entry), entry]
        collapse = find_collapse([update["rewards"] for update in updates]) if entry["rewards"] else None
        if collapse is None:
            reason = self.checkpoints.find_regression(samples)
            return self._roll_back(cycle, entry, reason, samples) if reason and may_roll_back else None

        # The harm was done before the first bad samples were drawn, so distrust the checkpoints since then.
        suspect_updates = updates[-collapse.updates - cycle.staleness : -1]
        healthy_before = samples - sum(sum(update["prompts"].values()) for update in suspect_updates)
        if may_roll_back:
            return self._roll_back(cycle, entry, self._describe(collapse), healthy_before)

        # No rollback is left: keep the best healthy checkpoint, and stop.
        self.folder.statistics["run"]["broken_by"] = f"{self._describe(collapse)}, and no rollback is left"
        self.checkpoints.select_healthy(healthy_before)
        raise RewardsCollapsed(
            f"the training has broken the model: in update {entry['update']} of cycle {cycle.number}, "
            f"{self._describe(collapse)}; lower training.learning_rate. {self.checkpoints.describe_selected()}"
        )

    def _roll_back(self, cycle: Cycle, entry: UpdateEntry, reason: str, healthy_before: int) -> Rollback:
        best = self.checkpoints.roll_back(healthy_before)
        rollback: Rollback = {
            "cycle": cycle.number,
            "update": entry["update"],
            "reason": reason,
            "to_cycle": best.cycle,
            "to_update": best.update,
        }
        self.folder.statistics["rollbacks"].append(rollback)
        self.checkpoints.store()
        return rollback

    def _list_comparable_updates(self, cycle: Cycle, newest: UpdateEntry) -> list[UpdateEntry]:
        """List the updates since the last rollback that used the same sampling settings and reward as the newest."""
        earlier = cycle.source.history if self.config.cycles_sample_alike else cycle.done
        updates = list(takewhile(lambda update: "undone" not in update, reversed(earlier)))[::-1]
        if len(updates) < len(earlier):
            del updates[: cycle.staleness]  # these were sampled ahead, from the abandoned weights

        # The run raises the temperature by itself, which lowers the rewards of an unchanged model.
        updates = [update for update in updates if _get_temperature(update) == _get_temperature(newest)]
        updates = [update for update in updates if update.get("reward_changes") == newest.get("reward_changes")]
        return [update for update in updates if update["rewards"]]

    def _describe(self, collapse: Collapse) -> str:
        if has_reward_function(self.folder.statistics):
            return f"the mean reward has fallen from {collapse.before:.3g} to {collapse.after:.3g}"
        return f"the pass rate has fallen from {collapse.before:.0%} to {collapse.after:.0%}"


def _get_temperature(update: UpdateEntry) -> float | None:
    """Return the temperature that the run chose for an update. None: the config's."""
    return update["decided"].get("temperature")
