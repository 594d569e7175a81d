"""Tells whether a server still has the model that gave the stored answers. A name can be given to another model."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from haloforge.benchmark.results import is_same_model
from haloforge.core.records import SampleRequest
from haloforge.generators.base import Generator, NoAnswer
from haloforge.model.server.client import MAX_LISTED_MODELS, Client

log = logging.getLogger("haloforge")

MAX_PROBES = 5
"""How many stored greedy answers are asked for again, if the server's listing does not identify its model."""
CLOCK_TICK_S = 1.1


async def identify_model(client: Client) -> tuple[dict[str, Any], list[str]]:
    """Return the record's `model`, and the models that the server lists if the requested one is not among them.

    Some servers answer to any name with the model that they have loaded.
    """
    address = client.address
    models = await client.list_models()
    served: dict[str, Any] = {"host": "localhost" if address.is_local else address.host, "model": client.model}
    names = [Path(str(model["id"])).name for model in models]
    if len(models) == 1 and models[0].get("owned_by") == "llamacpp":
        served |= {"file": names[0], "bytes": (models[0].get("meta") or {}).get("size")}

    is_listed = any(is_same_model(client.model, name) for name in names)
    listed_models = [] if is_listed else names[:MAX_LISTED_MODELS]
    if listed_models:
        log.warning(
            "this server does not list %s; %s may answer in its place", client.model, " or ".join(listed_models)
        )
    return {"served": served, "listing": _read_listing(models, client.model)}, listed_models


async def compare_listings(client: Client, stored: Mapping[str, Any], current: Mapping[str, Any]) -> bool | None:
    """Return whether two values of the record's `model` stand for one model. None: they do not tell."""
    if stored.get("served") != current["served"]:
        return False

    before = stored.get("listing", {})
    now = current["listing"]
    is_equal = {key: before[key] == now[key] for key in before.keys() & now.keys()}
    if "digest" in is_equal:
        return is_equal["digest"]
    if not is_equal.get("root", True):
        return False
    if "created" not in is_equal:
        return None
    if is_equal["created"]:
        return True

    # Ollama gives the time at which the model was made, but vLLM and llama.cpp give the time of the request.
    await asyncio.sleep(CLOCK_TICK_S)
    later = _read_listing(await client.list_models(), client.model)
    return False if later.get("created") == now["created"] else None


async def gives_other_answers(generator: Generator, answered: Sequence[tuple[SampleRequest, str]]) -> bool:
    """Whether the model contradicts its stored greedy answers, of which a few are tried.

    Not every server repeats a greedy answer exactly. So a new answer counts only if it is given twice.
    """
    step = max(1, len(answered) // MAX_PROBES)
    for request, stored_text in answered[::step][:MAX_PROBES]:
        with suppress(NoAnswer):
            text = (await generator.sample(request)).text
            if text != stored_text and text == (await generator.sample(request)).text:
                return True
    return False


def _read_listing(models: Sequence[Mapping[str, Any]], name: str) -> dict[str, Any]:
    """Return what a server's list says about the model that answers to this name."""
    named = [model for model in models if model["id"] in (name, f"{name}:latest")]
    candidates = named or models
    if len(candidates) != 1:
        return {}
    return {key: candidates[0][key] for key in ("digest", "created", "root") if candidates[0].get(key)}
