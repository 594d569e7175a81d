"""The demo's folders under HALOFORGE_HOME. Each is named by the digest of its recipe, and so needs no number."""

from __future__ import annotations

from typing import Any

EARLIER_RECIPES: dict[str, list[dict[str, Any]]] = {"c": [{"steps": 1600, "prompts_per_kind": 20}]}
"""By language, what differed from today's recipe. A run that began with such a recipe goes on with it."""
