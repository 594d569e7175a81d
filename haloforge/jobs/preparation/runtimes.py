"""Finds the languages and the Python environment of the run that trained a model, for measuring that model."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.run.folders.output import CONFIG_FILE, OutputFolder


def inherit_runtimes(config: RaftConfig, models: Iterable[str]) -> RaftConfig:
    """Add the languages and the environment that the models' runs have stored. The config's own come first.

    Args:
        models: folders of runs or of their checkpoints. Any other name brings nothing.
    """
    languages: dict[str, Any] = {}
    python = config.verifier.python
    for folder in filter(None, map(_find_run_folder, models)):
        stored = OutputFolder(folder).read_config() or {}
        languages |= stored.get("languages", {})
        stored_python = stored.get("verifier", {}).get("python")
        if stored_python and Path(stored_python).exists():  # the run may come from another machine
            python = python or stored_python

    languages = RaftConfig(languages=languages).languages | config.languages
    return config.with_values({"languages": languages, "verifier.python": python})


def _find_run_folder(model: str) -> Path | None:
    try:
        folder = paths.find_input(model, "model", _is_model_or_cycle)
    except BadInput:
        return None
    return next((run for run in (folder, folder.parent) if (run / CONFIG_FILE).is_file()), None)


def _is_model_or_cycle(path: Path) -> bool:
    return path.is_dir() or Path(f"{path}_final").is_dir()
