"""Finds the languages of the run that trained a model, so that measuring the model needs no `--config`."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.run.folders.output import CONFIG_FILE, OutputFolder


def inherit_languages(config: RaftConfig, models: Iterable[str]) -> RaftConfig:
    """Add the languages that the models' runs have stored. One that the config defines itself stays as it is.

    Args:
        models: folders of runs or of their checkpoints. Any other name brings no language.
    """
    stored: dict[str, Any] = {}
    for model in models:
        if folder := _find_run_folder(model):
            stored |= (OutputFolder(folder).read_config() or {}).get("languages", {})
    return config.with_values({"languages": RaftConfig(languages=stored).languages | config.languages})


def _find_run_folder(model: str) -> Path | None:
    try:
        folder = paths.find_input(model, "model", _is_model_or_cycle)
    except BadInput:
        return None
    return next((run for run in (folder, folder.parent) if (run / CONFIG_FILE).is_file()), None)


def _is_model_or_cycle(path: Path) -> bool:
    return path.is_dir() or Path(f"{path}_final").is_dir()
