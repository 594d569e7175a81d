"""A trained model's folder, whose record is prompt_format.json. It is never written: its files make its digest."""

from __future__ import annotations

import hashlib
import json
import logging
import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from haloforge.migrations.format import Files, Record

log = logging.getLogger("haloforge")

_TRAINED_MODEL = re.compile(r"final_model|checkpoint-\d+|cycle_\d+_\w+")


def to_2(record: Record, files: Files) -> None:
    """Give the model both its records. Up to 0.6.0, each was written only if it had something to say, or not at all."""
    if not files.exists("prompt_format.json"):
        record |= {"system_prompt": None, "chat_template_kwargs": {}} | _read_settings_of_training(files.folder)
    record.setdefault("texts_only", False)
    record.setdefault("tells_language", _was_told_language(files))

    if files.exists("adapter_config.json") and not files.exists("project_form.json"):
        files.write("project_form.json", json.dumps({"project_form": "quoted"}))  # the only form up to 0.2.0


def _was_told_language(files: Files) -> bool:
    """Up to 0.6.0, training named a task's language only with `generation.tell_language`.

    A published model has no such habit, so it gets the hint.
    """
    import yaml

    with suppress(OSError, yaml.YAMLError, KeyError, TypeError):  # an SFT, or a model that has left its run
        if _TRAINED_MODEL.fullmatch(files.folder.name):
            settings = yaml.safe_load(files.folder.with_name("resolved_config.yaml").read_bytes())
            return bool(settings["generation"]["tell_language"])

    signs = ("adapter_config.json", "project_form.json", "prompt_format.json")
    return not (any(map(files.exists, signs)) or _TRAINED_MODEL.fullmatch(files.folder.name))


def _read_settings_of_training(model: Path) -> Record:
    """Up to 0.4.0, only the settings in the output folder above the model had its system prompt and variables."""
    import yaml

    if _TRAINED_MODEL.fullmatch(model.name):
        with suppress(OSError, yaml.YAMLError, KeyError, TypeError, AttributeError):  # another trainer's folder
            settings = yaml.safe_load(model.with_name("resolved_config.yaml").read_bytes())
            block = settings if "system_prompt" in settings else settings["generation"]
            variables = settings["model"].get("chat_template_kwargs", {})
            return {"system_prompt": block["system_prompt"], "chat_template_kwargs": variables}
    return {}


def accept_digest_by_sizes(stored: str | None, folders: Sequence[Path]) -> bool:
    """Whether `stored` is the digest that releases up to 0.3.0 had for this model. If so, warn of its weakness.

    This cannot be a step: only the command that goes on knows where the model is.
    """
    if not re.fullmatch(r"\w{16}( \w{16})?", stored or "") or stored != " ".join(map(fingerprint_by_sizes, folders)):
        return False

    log.warning(
        "this output was begun by a release that knew weights only by their size: if those of %s are not the ones "
        "that it began with, begin anew",
        folders[-1],
    )
    return True


def fingerprint_by_sizes(folder: Path) -> str:
    """Hash the content of JSON files, and the names and sizes of all others."""
    digest = hashlib.sha256()
    for file in sorted(filter(Path.is_file, folder.iterdir())):
        content = file.read_bytes() if file.suffix == ".json" else f"{file.stat().st_size}\0".encode()
        digest.update(f"{file.name}\0".encode() + content)
    return digest.hexdigest()[:16]
