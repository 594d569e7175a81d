"""`Stage` counts what a run is doing, and `ProgressListener` is the interface for showing it.

The loop updates a `Stage` in place. Listeners are called when it begins and ends, and read its counts on each `tick`.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

from haloforge.core.records import SCORED

ENGINE_START = "start engine"
"""The stage in which a run with `placement: restart` starts its engine again."""


@dataclass
class Stage:
    """A part of a run that takes a while. `done` of `total` counts verified samples or answers, or optimizer steps."""

    name: str
    cycle: int | None = None
    cycles: int | None = None
    """The total number of cycles in the run."""
    update: int | None = None
    updates: int | None = None
    """The current update and the total number of updates, in the stage that samples a cycle."""
    unit: str = "samples"
    total: int | None = None
    """None if the total is unknown or there is nothing to count."""
    done: int = 0
    cached: int = 0
    """The part of `reached` that was already in the run folder when the stage began. Rates leave it out."""
    trained: int | None = None
    """The samples that have been trained on, in a stage whose time is nearly all training."""
    generated: int = 0
    """The number of samples generated, including those already in the run folder."""
    tokens: int = 0
    """The number of tokens generated since the stage began."""
    solved: int = 0
    compiled: int = 0
    """How many of `solved` have only compiled, because their tasks have no tests."""
    reward_sum: float = 0.0
    """The sum over the samples that a reward function has scored."""
    found: int | None = None
    """The number of tasks that mining has written."""
    limit: int | None = None
    """The stage ends early when `found` reaches this."""
    statuses: Counter[str] = field(default_factory=Counter)
    """The number of verdicts of each status, including those already in the run folder."""
    in_flight: int = 0
    """The number of requests that are running in the engine."""
    waiting: int = 0
    """The number of finished samples that have no verdict yet."""
    loss: float | None = None
    clock: Callable[[], float] = time.monotonic

    def __post_init__(self) -> None:
        self.started = self.clock()
        self.ended: float | None = None
        self._found_before = self.found or 0
        self._first_row: tuple[float, int] | None = None
        """The values of `seconds` and `done` when the first training log row arrived."""
        self._last_row_s: float | None = None

    @property
    def seconds(self) -> float:
        """The time since the stage began, or its duration once it has ended."""
        return (self.clock() if self.ended is None else self.ended) - self.started

    @property
    def reached(self) -> int:
        """The count that rates and time estimates use: `trained` if it is set, otherwise `done`."""
        return self.done if self.trained is None else self.trained

    @property
    def rate(self) -> float | None:
        """Units per second since the stage began; None before the first."""
        new_units = self.reached - self.cached
        seconds = self.seconds
        return new_units / seconds if new_units > 0 and seconds > 0 else None

    @property
    def eta_s(self) -> float | None:
        """The estimated seconds until the stage ends, or None if it is too early to tell.

        The first of many concurrent requests takes as long as all of them, and the first training step includes loading
        the model, so neither gives an estimate.
        """
        start_s, start_count = self._first_row or (0.0, self.cached)
        # training steps are counted only when a log row arrives
        measured_s = self.seconds if self._last_row_s is None else self._last_row_s
        new_units = self.reached - start_count
        seconds = measured_s - start_s
        if self.total is None or new_units < max(1, self.in_flight + self.waiting) or seconds <= 0:
            return None

        left_s = (self.total - self.reached) * seconds / new_units - (self.seconds - measured_s)
        if self.limit and self.found and self.found > self._found_before:
            left_s = min(left_s, (self.limit - self.found) * seconds / (self.found - self._found_before))
        return max(0.0, left_s)

    def take_row(self, row: Mapping[str, float]) -> None:
        """Update the counts from a training log row, which may have `step`, `steps` (the total) and `train_loss`."""
        self.done = int(row.get("step", self.done))
        self.total = int(row["steps"]) if "steps" in row else self.total
        self._last_row_s = self.seconds
        self._first_row = self._first_row or (self._last_row_s, self.done)
        self.loss = row.get("train_loss", self.loss)

    def record(self) -> dict[str, Any]:
        """The stage as JSON: its counts, rates in units per second, and times in seconds."""
        record: dict[str, Any] = {
            "name": self.name,
            "cycle": self.cycle,
            "cycles": self.cycles,
            "unit": self.unit,
            "total": self.total,
            "done": self.done,
            "cached": self.cached,
            "drawn": self.generated,
            "solved": self.solved,
        }
        if self.compiled:
            record["compiled"] = self.compiled
        if self.statuses[SCORED]:
            record["mean_reward"] = self.reward_sum / self.statuses[SCORED]
        if self.found is not None:
            record["found"] = self.found
        if self.trained is not None:
            record["trained"] = self.trained

        return record | {
            "statuses": dict(sorted(self.statuses.items())),
            "in_flight": self.in_flight,
            "waiting": self.waiting,
            "loss": self.loss,
            "rate": self.rate,
            "tokens_per_s": self.tokens / self.seconds if self.tokens and self.seconds > 0 else None,
            "seconds": self.seconds,
            "eta_s": self.eta_s,
        }


class ProgressListener:
    """Base class for progress listeners. Every hook does nothing."""

    def begin(self, stage: Stage) -> None:
        """A stage begins; its counts change in place from now on."""

    def tick(self) -> None:
        """Called about twice a second, and whenever there may be something new to see."""

    def end(self, stage: Stage) -> None:
        """The stage has ended. Not called if an error ended it."""

    def row(self, cycle: int, row: Mapping[str, float]) -> None:
        """A training log row has arrived: step, epoch, and either train_loss with learning_rate, or eval_loss."""

    def trained(self, cycle: int, rows: list[dict[str, float]]) -> None:
        """A cycle's training is stored, and `rows` are all of its log rows. Called again after a resume."""

    def cycle(self, entry: Mapping[str, Any]) -> None:
        """A cycle is complete: its entry in raft_statistics.json; called again after a resume."""

    def close(self, how: str) -> None:
        """The run ended; `how` is "finished" or the reason why it stopped. This is the last call."""

    @contextmanager
    def during(self, stage: Stage) -> Iterator[Stage]:
        self.begin(stage)
        try:
            yield stage
        finally:
            stage.ended = stage.clock()
        self.end(stage)


class ListenerGroup(ProgressListener):
    """Passes every call on to several listeners."""

    def __init__(self, *members: ProgressListener) -> None:
        self._members = list(members)

    def add(self, member: ProgressListener) -> None:
        self._members.append(member)

    def begin(self, stage: Stage) -> None:
        for member in self._members:
            member.begin(stage)

    def tick(self) -> None:
        for member in self._members:
            member.tick()

    def end(self, stage: Stage) -> None:
        for member in self._members:
            member.end(stage)

    def row(self, cycle: int, row: Mapping[str, float]) -> None:
        for member in self._members:
            member.row(cycle, row)

    def trained(self, cycle: int, rows: list[dict[str, float]]) -> None:
        for member in self._members:
            member.trained(cycle, rows)

    def cycle(self, entry: Mapping[str, Any]) -> None:
        for member in self._members:
            member.cycle(entry)

    def close(self, how: str) -> None:
        for member in self._members:
            member.close(how)
