"""The arms of the experiment. A run starts them in the order of ARMS, so a short one loses the last."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace
from typing import Literal

from haloforge.config import recipe

Loss = Literal["cross-entropy", "forward KL", "reverse KL"]
Pool = Literal["greedy", "builtin", "wide", "own"]
"""The general answers that an arm trains on.

greedy: the base's greedy answers to the built-in tasks, which haloforge replays.
builtin, wide: the base's samples for the built-in tasks, or for the wider prompts of tasks.py.
own: the arm's own samples for the wider prompts.
"""

LIBRARY_ROWS = 8
"""The library's rows in a step. That is twice haloforge's batch, so that twice as many arms fit into a run."""


@dataclass(frozen=True)
class Arm:
    recipe: str
    """Arms that differ only in their seed share this name, and the report pools them."""
    seed: int = 1
    epochs: int = 3
    """Passes over the library's tasks. With 0, the base model answers."""
    rank: int = 16
    rate: float = 6e-4
    decays: bool = True
    """Whether the rate falls to 0. Otherwise it is constant and the weights are averaged, as in haloforge's runs."""
    batch: int = LIBRARY_ROWS
    """The rows in a step, the general ones included."""
    general_rows: float = 0
    """The mean number of general rows in a step."""
    pool: Pool | None = None
    loss: Loss = "cross-entropy"
    """The loss on the general rows. Cross-entropy is one mean over them and the library's rows."""
    weight: float = 1.0
    """The weight of a KL divergence, beside 1 for the library's cross-entropy."""
    continues: str | None = None
    """The name of the arm whose adapter this one starts from."""
    shows_examples: bool = False
    """Whether the nearest solved tasks precede each of the library's tasks."""
    is_sampled: bool = False
    """Whether sampled pass rates are measured too."""

    @property
    def name(self) -> str:
        return self.recipe if self.seed == 1 else f"{self.recipe}-seed{self.seed}"

    def count_steps(self, library_tasks: int) -> int:
        # The control has no rows of the library, and takes as many steps as an arm that has.
        library_rows = self.batch - self.general_rows or LIBRARY_ROWS
        return math.ceil(self.epochs * library_tasks / library_rows)


def vary(arm: Arm, name: str, **changes: object) -> Arm:
    return replace(arm, recipe=name, is_sampled=False, **changes)  # type: ignore[arg-type]


def reseed(arm: Arm, seed: int) -> Arm:
    return vary(arm, arm.recipe, seed=seed)


BASE = Arm("base", epochs=0, is_sampled=True)
SFT = Arm("sft", is_sampled=True)
REPLAY = Arm(
    "replay",
    rate=recipe.LEARNING_RATES["lora"],
    decays=False,
    batch=recipe.SAMPLES_PER_STEP,
    general_rows=0.2 * recipe.SAMPLES_PER_STEP,
    pool="greedy",
    is_sampled=True,
)
"""The SFT epochs of a default run, without its choice among checkpoints."""
KL = Arm("kl4-wide", batch=12, general_rows=4, pool="wide", loss="forward KL", weight=4, is_sampled=True)
LIGHT_KL = vary(KL, "kl1-wide", weight=1)
EQUAL_REPLAY = Arm("replay-equal", batch=14, general_rows=6, pool="greedy")
"""Replay with the KL's schedule and about its cost: the base's pass over four rows pays for two more."""

ARMS = (
    BASE,
    REPLAY,
    KL,
    SFT,
    EQUAL_REPLAY,
    # What does a change of the weights cost that teaches nothing?
    Arm("own-answers", epochs=1, general_rows=LIBRARY_ROWS, pool="greedy", is_sampled=True),
    LIGHT_KL,
    Arm("examples", epochs=0, shows_examples=True),
    reseed(REPLAY, 2),
    reseed(KL, 2),
    vary(KL, "kl4-builtin", pool="builtin"),
    # The engine's rounding depends on what else is in a batch, so even the same weights win and lose tasks.
    vary(BASE, "base-again"),
    reseed(REPLAY, 3),
    reseed(KL, 3),
    Arm(
        "repair",
        epochs=1,
        rate=3e-4,
        batch=16,
        general_rows=8,
        pool="own",
        loss="reverse KL",
        weight=3,
        continues="sft",
    ),
    vary(KL, "kl4-wide-6-epochs", epochs=6),
    vary(KL, "kl4-wide-constant", rate=3e-4, decays=False),
    vary(KL, "kl4-wide-rank4", rank=4),
    vary(KL, "kl4-wide-1-epoch", epochs=1),
    # The KL's samples with replay's loss: is it the loss that helps, or the data?
    vary(EQUAL_REPLAY, "replay-wide", pool="wide"),
    vary(LIGHT_KL, "kl1-builtin", pool="builtin"),
    reseed(EQUAL_REPLAY, 2),
    # These need no samples, so they are trained while the engine starts.
    vary(SFT, "sft-rank4", rank=4),
    vary(SFT, "sft-1-epoch", epochs=1),
    vary(SFT, "sft-low-rate", rate=2e-4),
)
