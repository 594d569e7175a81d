"""Options that several commands have."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Annotated, Any

import typer

AsJson = Annotated[bool, typer.Option("--json", help="print JSON")]
Debug = Annotated[bool, typer.Option("--debug", help="print tracebacks and debug logs")]
DryRun = Annotated[bool, typer.Option("--dry-run", help="check everything and print what would run, but start nothing")]
Quiet = Annotated[bool, typer.Option("--quiet", help="print only warnings, errors and the result")]
Set = Annotated[list[str] | None, typer.Option("--set", help="set any key: lora.r=32")]
SkipBad = Annotated[bool, typer.Option("--skip-bad", help="leave out rows that cannot be read or verified")]


def collect_settings(flags: Mapping[str, Any], set_: Iterable[str] | None) -> dict[str, Any]:
    """Return the settings given on the command line, by config key. `--set` overrides flags; None means not given."""
    from haloforge.config import parse_setting

    from_flags = {key: value for key, value in flags.items() if value is not None}
    from_set = dict(map(parse_setting, set_ or ()))
    return from_flags | from_set
