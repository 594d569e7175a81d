"""Writes an mcp.json for the fake MCP server, and calls its tools as a job does."""

from __future__ import annotations

import json
import sys
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.core.records import ToolCall
from haloforge.generators.episodes import open_local_tools
from tests.support import fake_mcp_server


def make_entry(*arguments, **keys):
    return {"command": sys.executable, "args": [fake_mcp_server.__file__, *arguments], **keys}


def write_servers(path="mcp.json", **entries):
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(json.dumps({"mcpServers": entries}))


def open_tools(path="mcp.json", **settings):
    return open_local_tools(RaftConfig(episodes={"tools": path, **settings}))


def make_call(name, text=""):
    return ToolCall(name, json.dumps({"text": text}))
