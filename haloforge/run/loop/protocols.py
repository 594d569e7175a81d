"""What the loop needs of a generator and a trainer. The verifier's protocol is in haloforge.evaluation.grading.

actors/ implements all three with Ray, and the unit tests with fakes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Literal, Protocol

from haloforge.core.records import TrainingExample
from haloforge.engine.sync_check import ExactReport, MergedModel
from haloforge.generators import base
from haloforge.trainer.plan import CyclePart

UPDATE_REPORT_FILE = "update_report.json"
"""The file in an adapter's folder that describes the training that produced it."""


class Generator(base.Generator, Protocol):
    """Generates and scores tokens with the base model, or with the adapter that was loaded last.

    If it takes turns with the trainer on one GPU, `sleep` frees the memory and `wake` reloads the same weights.
    Otherwise both do nothing.
    """

    async def score(
        self, sequences: Sequence[TrainingExample], adapter: Literal["current", "none"] = "current"
    ) -> list[tuple[float, ...]]: ...
    async def load_adapter(self, folder: Path, cycle: int) -> None: ...
    async def inspect_adapter(self) -> ExactReport | MergedModel: ...
    async def drop_previous(self) -> None: ...
    async def unload_adapter(self) -> None: ...
    async def sleep(self) -> None: ...
    async def wake(self) -> None: ...


class Trainer(Protocol):
    """Trains an adapter or a full model. It holds the current weights, and the previous ones from the cycle's start.

    `update` writes the new weights and a report into a folder. With a `part` it also saves the optimizer state and the
    weight average, which the next update continues. Without examples it saves the current weights unchanged.
    `write_random_adapter` switches to random weights and writes them.
    `sleep` and `wake` work as the generator's do; the trainer starts asleep.
    """

    async def restore(self, current: Path | None, previous: Path | None) -> None: ...
    async def update(
        self,
        examples: Sequence[TrainingExample],
        learning_rate: float,
        seed: int,
        cycle: int,
        into: Path,
        on_log: Callable[[Mapping[str, float]], None],
        part: CyclePart | None = None,
    ) -> None: ...
    async def score(
        self, sequences: Sequence[TrainingExample], adapter: Literal["current", "served", "previous", "none"]
    ) -> Scores: ...
    async def write_random_adapter(self, into: Path) -> None: ...
    async def sleep(self) -> None: ...
    async def wake(self) -> None: ...


class Scores(Protocol):
    """The trainer's log-probabilities of some tokens and their rounding error, in nats."""

    @property
    def logprobs(self) -> Sequence[tuple[float, ...]]: ...
    @property
    def rounding(self) -> float: ...
