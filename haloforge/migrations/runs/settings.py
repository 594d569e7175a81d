"""Brings a run's settings from format 1 to format 2: its config, its identity, and what it derived from them."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.sealing import seal_secrets
from haloforge.migrations.format import Files, Record
from haloforge.migrations.settings import upgrade_stored_settings

CONFIG_FILE = "resolved_config.yaml"
SPARE_CONFIG_FILE = ".resolved_config.yaml.spare"
DEFAULTS_FILE = Path(__file__).with_name("defaults.yaml")

EARLIER_VALUES = {
    "raft.prompts_per_update": "all",
    "raft.adaptive": False,
    "raft.refine": False,
    "raft.references": False,
    "raft.min_prompts": 1,
    "raft.max_undos": 0,
    "training.warmup_steps": 0,
    "training.keep_optimizer": False,
    "training.average_steps": 0,
    "generation.project_form": "quoted",
    "generation.stop_repetition": False,
    "generation.tell_language": False,
    "replay.own_answers": False,
}
"""How runs behaved before each of these keys existed, where that differs from a later default."""
DEMO_VALUES = {"raft.samples_per_prompt": 4, "training.learning_rate": 1e-3}
"""The values of demo.yaml in 0.1 that have since changed."""
FIRST_HOLDOUT = 0.05
"""The first releases stored this default, also beside named sets."""
LEARNING_RATES = {"lora": 2e-4, "qlora": 2e-4, "dora": 2e-4, "sparse": 2e-5, "full": 2e-5}
REFINING_SHARE = 0.25
MAPPING_KEYS = ("verifier.args", "hardware.env", "evaluation.prompts")
UNRECORDED = "unrecorded"
"""Takes the place of a digest that the release did not store. It equals none, so that part counts as changed."""
_PICKLED = re.compile(r".*\.inputs/\w*_(?P<digest>[0-9a-f]{8})\.py:(?:Verifier|VALUE)")


def upgrade_config(files: Files) -> Record:
    """Upgrade resolved_config.yaml, and return its settings by dotted key. A folder without one has none."""
    # judge/ imports this package where only the standard library is installed.
    import yaml

    from haloforge.core.strict_yaml import format_yaml

    text = files.read(CONFIG_FILE)
    spare = files.read(SPARE_CONFIG_FILE)
    if spare.startswith(text.rstrip(b"\0")):  # a power failure has cut the file short
        text = spare
    if not (text and files.exists(CONFIG_FILE)):
        return {}

    try:
        stored = yaml.safe_load(text)
    except yaml.YAMLError:
        stored = None
    if not isinstance(stored, dict):
        raise BadInput(f"{files.folder / CONFIG_FILE} is not the settings of a haloforge run; move it away")

    config = _upgrade_settings(stored)
    config["evaluation"] = {"forgetting": False} | config.get("evaluation", {})  # an identity has no such block
    for name in filter(files.exists, (SPARE_CONFIG_FILE, CONFIG_FILE)):
        files.write(name, format_yaml(config))
    return _flatten(config)


def upgrade_run(run: Record, config: Record) -> None:
    """Upgrade the identity in `run` of the statistics, and add what later releases stored beside it."""
    run.setdefault("trainers_form", bool(run["identity"].get("verifier", {}).get("args", {}).get("trl_form")))
    identity = _upgrade_settings(run["identity"])
    reward_digest = identity.pop("reward_digest", "").removesuffix("-trl")
    run["identity"] = seal_secrets(identity)

    if "provenance" not in run:
        run["provenance"] = _recover_provenance(identity, reward_digest)
    for part in ("prompts", "tasks"):  # format 2 hashes them differently, so the excerpts must tell what has changed
        run["provenance"].pop(part, None)
    if "schedule" not in run:
        run["schedule"] = _recover_schedule(_flatten(identity))
    if "set_keys" not in run:
        run["set_keys"] = _recover_set_keys(config)

    demo_keys = [key for key, value in DEMO_VALUES.items() if config.get(key) == value]
    if demo_keys and str(config.get("prompts")).startswith("builtin:"):
        run["kept_despite"] = {"demo.yaml": demo_keys}


def _upgrade_settings(stored: Record) -> Record:
    settings = upgrade_stored_settings(stored)
    for path, value in EARLIER_VALUES.items():
        block, key = path.split(".")
        settings[block] = {key: value} | settings.get(block, {})
    return settings


def _recover_provenance(identity: Record, reward_digest: str) -> Record:
    """Return the part of the record that releases up to 0.6 knew: the code of the user's own reward."""
    provenance: Record = {"judge": UNRECORDED}
    if "episodes" in identity:
        provenance["tools"] = {"code": UNRECORDED}

    verifier = identity.get("verifier", {})
    kind = verifier.get("type", "")
    pickled = _PICKLED.fullmatch(kind)
    code = reward_digest or (pickled and pickled["digest"])
    if code or _names_users_own(kind, verifier):
        provenance["reward"] = seal_secrets({"code": code or kind, "args": verifier.get("args", {})})
    return provenance


def _names_users_own(kind: str, arguments: Record) -> bool:
    stages = [stage for stage in arguments.get("stages") or () if isinstance(stage, dict)]
    has_own_stage = any(
        _names_users_own(str(stage.get("type") or stage.get("class")), stage.get("args") or {}) for stage in stages
    )
    return ":" in kind or "." in kind or has_own_stage


def _recover_schedule(identity: Record) -> Record:
    """Return the schedule of a run up to 0.5, in which only a value that differed from the default was the user's."""
    defaults = _read_defaults(identity)
    settings = defaults | identity
    changed = {key for key in defaults if settings[key] != defaults[key]}

    has_small_updates = settings["raft.prompts_per_update"] != "all" and not settings["raft.exploration_scale"]
    refines = settings["raft.refine"] and settings["raft.adaptive"] and has_small_updates
    may_lower_rate = "training.refining_rate" in changed or "training.learning_rate" not in changed
    may_raise_temperature = not changed & {"generation.temperature", "generation.temperature_start"}

    rate = settings["training.learning_rate"]
    return {
        "learning_rate": rate,
        "refining_rate": settings["training.refining_rate"] or REFINING_SHARE * rate,
        "lowers_rate": refines and may_lower_rate,
        "refining_temperature": 1.0 if refines and may_raise_temperature else None,
        "shortens_last_answers": "generation.max_new_tokens" not in changed,
    }


def _recover_set_keys(config: Record) -> list[str]:
    """List the settings that the user must have set, of a release that stored only the whole config."""
    defaults = _read_defaults(config)
    implied: dict[str, Any] = EARLIER_VALUES | {"evaluation.forgetting": False}
    if config.get("evaluation.prompts"):
        implied["evaluation.holdout"] = FIRST_HOLDOUT

    changed = {key: value for key, value in config.items() if (key, value) not in defaults.items()}
    chosen_by_the_run = {"model.chat_template_date", "lora.target_modules"}
    return sorted({key for key in changed if (key, changed[key]) not in implied.items()} - chosen_by_the_run)


def _read_defaults(settings: Record) -> Record:
    """Return the defaults of 0.6 for the method that these settings have."""
    import yaml

    defaults = _flatten(yaml.safe_load(DEFAULTS_FILE.read_bytes()))
    return defaults | {"training.learning_rate": LEARNING_RATES[settings.get("method", "lora")]}


def _flatten(settings: Record, prefix: str = "") -> Record:
    leaves: Record = {}
    for name, value in settings.items():
        key = f"{prefix}{name}"
        if isinstance(value, dict) and value and key not in MAPPING_KEYS:
            leaves |= _flatten(value, f"{key}.")
        else:
            leaves[key] = value
    return leaves
