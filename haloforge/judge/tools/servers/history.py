"""What one episode has done with an MCP server, which may keep a state for it and loses that when it restarts."""

from __future__ import annotations

from dataclasses import dataclass, field

from haloforge.core.records import ToolCall
from haloforge.judge.tools.results import ToolResult


@dataclass
class History:
    calls: list[tuple[ToolCall, ToolResult]] = field(default_factory=list)
    client: object = None
    """The start of the server that has seen these calls."""
    has_diverged: bool = False
    """They were repeated after a restart, and a result differed."""
