"""What a run does at this moment, in the words of `haloforge status`."""

from __future__ import annotations

from dataclasses import dataclass, field

from haloforge.run.folders.stopping import can_stop_here, format_stop_command
from haloforge.run.reports.report import has_given_up
from haloforge.run.reports.status import RunStatus

MAX_WARNINGS = 10


@dataclass(frozen=True)
class Now:
    """What static/now.js shows."""

    state: str
    """The state from `haloforge status`, or `waiting` or `unreadable`."""
    headline: str
    lines: list[str] = field(default_factory=list)
    share: float = 0.0
    """How much of the stage is done."""
    warnings: list[str] = field(default_factory=list)
    """The run's warnings, newest first."""
    can_stop: bool = False
    command: tuple[str, str] | None = None
    """A suggested command, as (purpose, command line)."""


def describe_status(status: RunStatus) -> Now:
    told, lines, stage = status.describe(), status.progress_lines, status.stage
    share = stage["done"] / stage["total"] if stage and stage["total"] else 0.0
    facts = {"machines": ", ".join(told["machines"]), "dashboard": told["dashboard"], "model": told["model"]}
    lines.append(" · ".join(f"{name}: {value}" for name, value in facts.items() if value))
    warnings = told["warnings"][::-1]
    if len(warnings) > MAX_WARNINGS:
        warnings[MAX_WARNINGS:] = [f"{len(warnings) - MAX_WARNINGS} earlier warnings are in {told['log']}"]
    can_stop = can_stop_here(status.folder)
    return Now(status.state, status.headline, [*filter(None, lines)], share, warnings, can_stop, _suggest(status))


def _suggest(status: RunStatus) -> tuple[str, str] | None:
    if status.holder and (line := format_stop_command(status.holder)):
        return "To stop it", line
    if status.state == "stopped" and not has_given_up(status.statistics):
        return "To continue", status.launch.format_raft("--output", status.folder.absolute())
    return None
