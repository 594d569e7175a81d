"""`--config` for the commands that verify without a run: they take the config's languages, verifier and limits."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Any

import typer

VerifierConfig = Annotated[
    str | None, typer.Option("--config", help="YAML config file, for its languages, verifier and limits")
]


def choose_verifier(
    config_name: str | None, verifier: str | None = None, settings: Mapping[str, Any] | None = None
) -> tuple[str, dict[str, Any]]:
    """Return the verifier's name and its arguments, as `Judge` takes them. Raises BadInput.

    Args:
        verifier, settings: what was typed, which overrides the config.
    """
    if config_name is None:
        return verifier or "auto", dict(settings or {})

    from haloforge import config as schema
    from haloforge.commands.config import best_fitting_schema
    from haloforge.evaluation.verifier_settings import build_language_arguments, build_verifier_arguments

    layer = schema.read_layer(schema.find_config(config_name))
    if best_fitting_schema(layer.values) is schema.SftConfig:
        arguments = build_language_arguments(schema.resolve(schema.SftConfig, [layer]).config)
        return verifier or "auto", arguments | dict(settings or {})

    typed = schema.ConfigLayer("--verifier", {"verifier.type": verifier} if verifier else {})
    config = schema.resolve(schema.RaftConfig, [layer, typed]).config
    defaults = build_verifier_arguments(schema.RaftConfig())
    arguments = {
        name: value
        for name, value in build_verifier_arguments(config).items()
        if name not in defaults or value != defaults[name]
    }
    return config.verifier.type, arguments | dict(settings or {})
