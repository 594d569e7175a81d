"""What must be equal for a fair comparison of two runs. `benchmark compare` and the page name what is not."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from haloforge.judge.api.provenance import Provenance


def select_test_settings(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the settings of a run's config that its test scores depend on, under a benchmark result's names."""
    generation = config.get("generation", {})
    settings = {key: generation[key] for key in ("max_new_tokens", "system_prompt") if key in generation}
    if "type" in config.get("verifier", {}):
        settings["verifier"] = config["verifier"]["type"]
    return settings


def list_differing_conditions(first: Provenance, second: Provenance) -> list[str]:
    """Return the parts in which two records differ, without those that settings name more exactly."""
    compared_parts = ["tools", "judge"]
    if first.reward and second.reward:
        compared_parts += ["reward", "packages"]
    return [part for part in first.list_differing_parts(second) if part in compared_parts]
