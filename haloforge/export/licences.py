"""Copies the base model's licence files, which must accompany an export."""

from __future__ import annotations

import logging
import re
import shutil
from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge.core.errors import HaloforgeError
from haloforge.core.hub import HUB_TIMEOUT_S, translate_hub_errors
from haloforge.model import hub

log = logging.getLogger("haloforge")

_LICENCE_FILE = re.compile(r"(licen[cs]e|notice|use_policy)[^/]*", re.IGNORECASE)


def copy_licences(base: Path, out: Path) -> None:
    """Copy the licence files from the base model's folder. If it has none, fetch them from the hub."""
    files = [file for file in base.iterdir() if file.is_file() and _LICENCE_FILE.fullmatch(file.name)]
    for file in files:
        shutil.copyfile(file, out / file.name)
    if files:
        return

    if name := hub.find_hub_id(base):
        try:
            with translate_hub_errors(name, "model", ""):
                _fetch_licences(name, base.name, out)
        except HaloforgeError:
            log.warning("the licence of %s could not be fetched: add it before you pass this model on", name)


def _fetch_licences(name: str, revision: str, out: Path) -> None:
    """Download the licence files outside the hub cache: a new file there would change the base model's fingerprint."""
    from huggingface_hub import HfApi, hf_hub_download

    model_info = HfApi().model_info(name, revision=revision, timeout=HUB_TIMEOUT_S)
    with TemporaryDirectory(prefix="haloforge-licence-") as scratch:
        files = (sibling.rfilename for sibling in model_info.siblings or ())
        for file in filter(_LICENCE_FILE.fullmatch, files):
            shutil.copyfile(hf_hub_download(name, file, revision=revision, cache_dir=scratch), out / file)
