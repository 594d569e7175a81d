"""`--config` for the commands that read or verify tasks without a run. They take from it what concerns them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING, Annotated, Any

import typer

from haloforge.commands.columns import parse_columns
from haloforge.core import paths

if TYPE_CHECKING:
    from haloforge.config import RaftConfig

VerifierConfig = Annotated[
    str | None, typer.Option("--config", help="YAML config file, for its languages, verifier and limits")
]
PythonEnvironment = Annotated[
    str | None,
    typer.Option(
        "--python",
        metavar="ENV",
        help="virtual or conda environment, or project with one, in which Python answers run",
        callback=lambda name: name and paths.locate_python(name),
    ),
]
TasksConfig = Annotated[str | None, typer.Option("--config", help="YAML config file, for its columns")]


def choose_verifier(
    config_name: str | None, verifier: str | None = None, settings: Mapping[str, Any] | None = None
) -> tuple[str, dict[str, Any]]:
    """Return the verifier's name and its arguments, as `Judge` takes them. Raises BadInput.

    Args:
        verifier, settings: what was typed, which overrides the config.
    """
    if config_name is None:
        return verifier or "auto", dict(settings or {})

    from haloforge.config import RaftConfig
    from haloforge.evaluation.verifier_settings import build_verifier_arguments

    config = _read_config(config_name)
    if verifier:
        config = config.with_values({"verifier.type": verifier})

    # Defaults are left out, so that a config without such settings gives the same stored verdicts as none.
    defaults = build_verifier_arguments(RaftConfig())
    arguments = {
        name: value
        for name, value in build_verifier_arguments(config).items()
        if name not in defaults or value != defaults[name]
    }
    return config.verifier.type, arguments | dict(settings or {})


def choose_columns(config_name: str | None, typed: list[str] | None) -> dict[str, str]:
    """Return the config's mapping of columns, overridden by each `--column`. Raises BadInput."""
    configured = _read_config(config_name).columns if config_name else {}
    return configured | parse_columns(typed)


def _read_config(name: str) -> RaftConfig:
    """Read a config of `raft train`, or what one of `sft train` says about tasks."""
    from haloforge import config as schema
    from haloforge.commands.config import best_fitting_schema

    layer = schema.read_layer(schema.find_config(name))
    config = schema.resolve(best_fitting_schema(layer.values), [layer]).config
    if isinstance(config, schema.RaftConfig):
        return config
    return schema.RaftConfig().with_values({"languages": config.languages, "columns": config.data.columns})
