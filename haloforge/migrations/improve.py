"""The formats of an `improve` folder, whose record is request.json.

In format 1, up to release 0.6, the command split the tasks itself: the run got train.jsonl, and never saw the test
tasks. Such a folder keeps that split and its results. From 0.2 to 0.3, SFT was a step of its own before the run.
"""

from __future__ import annotations

import json
from typing import Any

from haloforge.core.escapes import format_json
from haloforge.migrations.format import Files, Record
from haloforge.migrations.settings import upgrade_stored_settings

SETTINGS_FILE = "settings.yaml"
FORMER_SETTINGS_FILE = "settings-1.yaml"
"""The settings as format 1 had them. A repeated step begins from these."""
TESTS_KEY = "way to run the tests"
RENAMED_REQUEST_KEYS = {
    "raft.focus": "raft.dynamic_sampling",
    "raft.open_with_reference": "raft.prefill_from_reference",
    "generation.help": "generation.few_shot",
    "generation.help_cycles": "generation.few_shot_cycles",
}


def to_2(request: Record, files: Files) -> None:
    steps = _read_json(files, "steps.json")
    run = _read_json(files, "run/raft_statistics.json")

    if TESTS_KEY in request:
        request[TESTS_KEY] = _name_test_options(request[TESTS_KEY])
    for former, current in RENAMED_REQUEST_KEYS.items():
        if former in request:
            request[current] = request.pop(former)
    if files.exists(SETTINGS_FILE):
        _upgrade_settings(request, files, steps, has_run=bool(run))
    _upgrade_choice(files, steps, run)

    # A folder that went on after a failure of its training said so in provisional.json.
    if {"measure ordinary-after", "export"} & steps.keys() and not files.exists("provisional.json"):
        files.write("steps.json", _format({"train": 0.0} | steps))

    # The first exports always searched for the smallest file.
    if export := _read_json(files, "export/export.json"):
        files.write("export/export.json", _format({"quantize": "smallest"} | export))


def _name_test_options(words: list[str]) -> Record:
    """Return the flags of `data mine`, each followed by its value, by name."""
    options: Record = {}
    for flag, value in zip(words[::2], words[1::2], strict=True):
        name = flag.removeprefix("--").replace("-", "_")
        options[name] = [*options.get(name, []), value] if name == "env" else value
    return options


def _upgrade_settings(request: Record, files: Files, steps: Record, has_run: bool) -> None:
    import yaml  # judge/ imports the migrations, and needs only the standard library

    from haloforge.core.strict_yaml import format_yaml

    if not files.exists(FORMER_SETTINGS_FILE):
        files.write(FORMER_SETTINGS_FILE, files.read(SETTINGS_FILE).decode())
    settings = yaml.safe_load(files.read(FORMER_SETTINGS_FILE))
    base = settings.get("sft_checkpoint") or settings["model"]["name"]

    # The run goes on from the separate SFT if it began there, or if that passed. An unfinished SFT stays unused, and
    # the run trains on the references itself.
    if files.exists("raft.yaml"):
        settings = yaml.safe_load(files.read("raft.yaml"))
    elif not has_run and _has_fine_tuning_passed(files, steps):
        settings["sft_checkpoint"] = settings["output_dir"].removesuffix("run") + "sft"
        settings["model"] = settings.get("model", {}) | {"name": None}
    if settings.get("sft_checkpoint") not in (None, base):
        request["base"] = base

    settings = upgrade_stored_settings(settings)
    _set_default(settings, "generation", "project_form", "quoted")  # as the starting model was measured
    _set_default(settings, "raft", "num_cycles", None)  # the first releases gave the run a number of their own
    _set_default(settings, "evaluation", "forgetting", True)
    has_collected_replay = "measure replay" in steps
    _set_default(settings, "replay", "own_answers", not (has_run or has_collected_replay))
    if has_collected_replay and not has_run and files.read("replay.jsonl"):
        _set_default(settings, "replay", "file", settings["output_dir"].removesuffix("run") + "replay.jsonl")
    files.write(SETTINGS_FILE, format_yaml(settings))


def _has_fine_tuning_passed(files: Files, steps: Record) -> bool:
    before = _read_json(files, "validation-before.json").get("greedy") or 0
    after = _read_json(files, "validation-fine-tuned.json").get("greedy")
    return "fine-tune" in steps and (after is None or after >= before)


def _upgrade_choice(files: Files, steps: Record, run: Record) -> None:
    """Name the chosen model by its folder. Before 0.2 no choice was stored, and an export was of the run's model."""
    stored = _read_json(files, "choice.json")
    if "checkpoint" in stored:
        return

    choice = stored.get("choice")
    if not stored and "export" in steps:
        choice = {"stage": "run" if run.get("best_cycle") else "sft"}
    if choice is None:
        if stored:  # the choice was interrupted
            files.write("choice.json", "{}\n")
        return

    stage = choice["stage"]
    percent = choice.get("percent", 100)
    if stage == "sft" and percent == 100 and files.exists("fine-tuned.json"):
        _report_fine_tuned(files)

    upgraded = {
        "checkpoint": [run.get("best_cycle") or 0, run.get("run", {}).get("best_update")],
        "model": stage if percent == 100 else f"{stage}-{percent}",
        "percent": percent,
        "regression": ", ".join(choice.get("harms", {}).values()),
    }
    files.write("choice.json", _format(upgraded))


def _report_fine_tuned(files: Files) -> None:
    """Make the result of the chosen SFT the trained model's. That of the run's last cycle stays under another name."""
    for ending in (".json", ".samples/identity.json", ".samples/samples.jsonl", ".samples/verified.jsonl"):
        last_cycle = files.read(f"after{ending}").decode()
        fine_tuned = files.read(f"fine-tuned{ending}").decode()
        if last_cycle and last_cycle != fine_tuned:
            files.write(f"last-cycle{ending}", last_cycle)
        if fine_tuned:
            files.write(f"after{ending}", fine_tuned)


def _set_default(settings: Record, block: str, key: str, value: Any) -> None:
    settings[block] = {key: value} | settings.get(block, {})


def _read_json(files: Files, name: str) -> Record:
    record: Record = json.loads(files.read(name) or "{}")
    return record


def _format(record: Record) -> str:
    return format_json(record, indent=1) + "\n"
