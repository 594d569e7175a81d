"""Benchmark results, and the folders with their samples."""

from __future__ import annotations

from typing import Any

from haloforge.migrations.fixed_examples import NEAREST_EXAMPLES
from haloforge.migrations.format import Files, Record
from haloforge.migrations.settings import upgrade_stored_settings

_UNRECORDED = "unrecorded"
_FORM_KEYS = ("model", "seed", "generation", "ends_on_token", "form", "generous", "request", "chat_template_kwargs")
_EARLIER_SETTINGS: dict[str, dict[str, Any]] = {
    "model": {
        "name": None,
        "trust_remote_code": False,
        "attn_implementation": None,
        "chat_template": None,
        "chat_template_kwargs": {},
        "max_pixels": 1003520,
    },
    "generation": {
        "temperature_start": None,
        "temperature_end": None,
        "stop": [],
        "top_p": 1.0,
        "system_prompt": None,
        "max_model_len": None,
        "dtype": "auto",
        "project_form": "quoted",
        "stop_repetition": False,
    },
}
"""How the own engine sampled before each of these settings existed."""


def result_to_2(result: Record, _: Files) -> None:
    """Add what later releases record. A result of another program has only sums, and gets nothing."""
    if not result.get("problems"):
        return

    for problem in result["problems"].values():
        problem.setdefault("family", "")
        problem.setdefault("group", "")

    settings = result.setdefault("settings", {})
    if settings.get("thinking_tokens"):  # 0.2 stored the limit that such replies did not have
        settings["max_new_tokens"] = settings["thinking_tokens"]
    if "dtype" in settings and "functions" in result:
        settings.setdefault("project_form", "quoted")

    tools = {"code": _UNRECORDED} if "episodes" in result else {}
    result.setdefault("provenance", {"judge": _UNRECORDED, "tools": tools})


def samples_to_2(record: Record, files: Files) -> None:
    """Turn the identity of a samples folder into a provenance, and record the form that its prompts have."""
    if "prompt_digests" not in record:
        _convert_identity(record, files)
    record["prompts"] = _UNRECORDED  # format 1 hashed them in another way
    record["hidden_fields"] = ["language", "system", "context", "choices", "values", NEAREST_EXAMPLES]

    if "start" in record["model"]:
        form = upgrade_stored_settings(record["prompt_form"])
        # Before models had a prompt format of their own, they were asked in their base's.
        form["inherits_format"] = "chat_template" in form["model"]
        form["ends_on_token"] = bool(form.get("ends_on_token"))
        form["generation"].pop("tell_language", None)
        for block, settings in _EARLIER_SETTINGS.items():
            form[block] = settings | form[block]
        record["prompt_form"] = form


def _convert_identity(record: Record, files: Files) -> None:
    """Releases up to 0.6 recorded neither the judge nor the code of tools, and knew the tasks only as a whole."""
    identity = dict(record)
    form = {key: identity[key] for key in _FORM_KEYS if key in identity}
    if "served" in identity:
        requests = files.read_rows("requests.jsonl")
        # 0.2 allowed a chat its long limit only once it saw the model reasoning.
        form.setdefault("generous", any(row["thinks"] for row in requests))

        # A stored answer lacks the thought, which a reward function gets.
        verdicts = files.read_rows("verified.jsonl")
        may_be_scored = not verdicts or any(row["status"] == "scored" for row in verdicts)
        if may_be_scored and any(row.get("thought") for row in requests):
            form["thoughts"] = _UNRECORDED

    record.clear()
    record |= {
        "model": {key: identity[key] for key in ("start", "served") if key in identity},
        "prompt_form": form,
        "tools": {"code": _UNRECORDED} if "episodes" in identity else {},
        "tasks": identity.get("tasks", _UNRECORDED) + identity.get("tools_digest", ""),
        "judge": _UNRECORDED,
        "prompt_digests": {},
        "former_identity": identity,
    }


def adopt_tasks(stored: Record, current: Record, tasks_digest: str) -> Record:
    """Finish `samples_to_2` once the tasks have been imported: return the stored provenance, comparable with today's.

    If the tasks are the same, so are their prompts. If the judge is unknown, all verdicts are outdated anyway.

    Args:
        tasks_digest: of the imported tasks as a whole, followed by that of their tools' schemas.
    """
    has_same_tasks = stored["tasks"] in (tasks_digest, current["tasks"])
    parts = ["prompts"] if stored["prompts"] == _UNRECORDED and has_same_tasks else []
    if stored["judge"] == _UNRECORDED:
        parts += ["tasks", "reward", "packages"]
    return stored | {part: current[part] for part in parts}
