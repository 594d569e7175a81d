"""A RAFT run's schedule of learning rate and temperature.

A run changes only the values that its user has left unset, and a stored config cannot tell which those were. So the
schedule is resolved once, when the run begins, and stored with it.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from haloforge.config import recipe
from haloforge.config.raft import RaftConfig, fill_defaults
from haloforge.config.reading import flatten

MIN_DECAYED_LEARNING_RATE = 1e-6
SCHEDULE_KEYS = (
    "method",
    "raft.refine",
    "raft.adaptive",
    "raft.prompts_per_update",
    "raft.exploration_scale",
    "training.learning_rate",
    "training.refining_rate",
    "generation.temperature",
    "generation.temperature_start",
    "generation.max_new_tokens",
)
"""The settings that a schedule follows from."""


@dataclass(frozen=True)
class Schedule:
    learning_rate: float
    refining_rate: float
    """The rate after SFT epochs that were kept, and with advantages."""
    lowers_rate: bool
    """Whether `refining_rate` also applies after RAFT's first samples, and from the start of an initial adapter."""
    refining_temperature: float | None
    """The temperature after RAFT's first samples. None: the config's stays."""
    shortens_last_answers: bool
    """Whether a cycle's last answers may be truncated before `generation.max_new_tokens`."""


def resolve_schedule(config: RaftConfig) -> Schedule:
    """Return a new run's schedule. A value that the user has set stays, also if it equals the default."""
    training = config.training
    generation = config.generation

    is_rate_set = "learning_rate" in training.model_fields_set
    refining_share = 1.0 if is_rate_set else recipe.REFINING_SHARE
    # Whoever sets a refining rate wants it used, whatever the first rate is.
    may_lower_rate = bool(training.refining_rate) or not is_rate_set
    may_raise_temperature = "temperature" not in generation.model_fields_set and generation.temperature_start is None
    return Schedule(
        learning_rate=training.learning_rate,
        refining_rate=training.refining_rate or refining_share * training.learning_rate,
        lowers_rate=config.raft.refines and may_lower_rate,
        refining_temperature=recipe.REFINING_TEMPERATURE if config.raft.refines and may_raise_temperature else None,
        shortens_last_answers="max_new_tokens" not in generation.model_fields_set,
    )


def read_schedule_settings(identity: Mapping[str, Any]) -> dict[str, Any]:
    """Return the values of SCHEDULE_KEYS in a run's identity."""
    settings = flatten(fill_defaults(identity))
    return {key: settings[key] for key in SCHEDULE_KEYS}


def decay_rate(rate: float, decay: float, cycle: int) -> float:
    """Return the rate in this cycle, from 1. The floor limits the decay, and never raises a rate that was set lower."""
    return max(min(rate, MIN_DECAYED_LEARNING_RATE), rate * decay ** (cycle - 1))


def describe_schedule(schedule: Schedule, config: RaftConfig, may_use_sft: bool, starts_refining: bool) -> list[str]:
    """Say which rates and temperatures the run uses, each with the key that changes it.

    Args:
        may_use_sft: the run may begin with SFT on references.
        starts_refining: its own samples are trained on at the refining rate from the first step.
    """
    first_rate = f"{schedule.learning_rate:g} (training.learning_rate)"
    refining_rate = f"{schedule.refining_rate:g} (training.refining_rate)"
    later = f"after {recipe.FIRST_SAMPLES} samples"

    has_two_rates = schedule.refining_rate != schedule.learning_rate
    may_change = has_two_rates and not starts_refining

    rates = refining_rate if has_two_rates and starts_refining else first_rate
    if may_change and schedule.lowers_rate:
        rates += f", and {later} {refining_rate}"
    if may_change and may_use_sft:
        rates += f"; if the run goes on from SFT, {refining_rate} throughout"
    if config.raft.lr_decay != 1:
        rates += f"; times {config.raft.lr_decay:g} after each cycle (raft.lr_decay)"

    lines = [f"learning rate of SFT: {first_rate}"] if may_use_sft else []
    lines.append(f"learning rate of {config.raft.objective}: {rates}")

    generation = config.generation
    temperatures = f"{generation.temperature:g} (generation.temperature)"
    if generation.temperature_start and generation.temperature_end:
        temperatures = (
            f"from {generation.temperature_start:g} (generation.temperature_start) to {generation.temperature_end:g} "
            "(generation.temperature_end)"
        )
    if schedule.refining_temperature:
        temperatures += f", and {later} {schedule.refining_temperature:g} (raft.refine)"
    return [*lines, f"temperature: {temperatures}"]
