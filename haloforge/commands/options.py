"""Options that several commands have."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Mapping
from typing import Annotated, Any

import typer

from haloforge.core.errors import BadInput

AsJson = Annotated[bool, typer.Option("--json", help="print JSON")]
Base = Annotated[str | None, typer.Option(help="base model of an adapter, in place of the 4-bit copy that it records")]
Debug = Annotated[bool, typer.Option("--debug", help="print tracebacks and debug logs")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="check everything and print what would run, but start nothing")]
Quiet = Annotated[bool, typer.Option("--quiet", help="print only warnings, errors and the result")]
Set = Annotated[list[str] | None, typer.Option("--set", help="set any key: lora.r=32")]
SkipBad = Annotated[bool, typer.Option("--skip-bad", help="leave out rows that cannot be read or verified")]


def collect_sources(names: list[str] | None) -> str | list[str] | None:
    """Return the setting for a repeatable option that names tasks or rows."""
    return names[0] if names and len(names) == 1 else names or None


def collect_settings(
    flags: Mapping[str, Any], assignments: Iterable[str] | None, option: str = "--set", example: str = "lora.r=32"
) -> dict[str, Any]:
    """Return the settings of the command line by key: the flags that are not None, and each `option key=value`.

    Raises:
        BadInput: one value would replace another. Only a number or a switch may be assigned again, which is how a
            script overrides its own presets.
    """
    from haloforge.config import parse_setting

    settings = {key: value for key, value in flags.items() if value is not None}
    flag_keys = set(settings)

    for text in assignments or ():
        key, value = parse_setting(text, option, example)
        for earlier_key, earlier in settings.items():
            if not _replaces(key, value, earlier_key, earlier):
                continue
            if earlier_key in flag_keys:
                raise BadInput(f"{key} is given by {option} and by an option of its own; leave one of them out")
            if not isinstance(earlier, int | float):
                raise BadInput(
                    f"{option} gives {earlier_key} twice; give it once. If it takes several values, write them as one "
                    "list, [a, b]"
                )
            logging.getLogger("haloforge").warning("%s %s replaces the earlier %s=%s", option, text, key, earlier)
        settings[key] = value
    return settings


def _replaces(key: str, value: Any, earlier_key: str, earlier: Any) -> bool:
    """Whether a value takes the place of an earlier one, also as its block or as a short form such as `model=x`."""
    if earlier_key == key:
        return earlier != value
    if earlier_key.startswith(f"{key}.") and isinstance(value, dict):
        return True

    leaves = _list_leaves(key, value)
    return any(leaves.get(leaf, given) != given for leaf, given in _list_leaves(earlier_key, earlier).items())


def _list_leaves(key: str, value: Any) -> dict[str, Any]:
    from haloforge.config.blocks import expand_short_form

    block = expand_short_form(key, value)
    return {f"{key}.{name}": inner for name, inner in block.items()} if isinstance(block, dict) else {key: value}
