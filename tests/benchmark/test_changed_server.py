"""A benchmark of a fake model with a fake MCP server, repeated after changes of that server."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from tests.support.chat_service import make_completion
from tests.support.cli import app
from tests.support.mcp_files import make_entry, write_servers


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.long
def test_a_benchmark_measures_again_after_a_change_of_the_server_but_not_of_its_log(service):
    def answer(asked):
        if asked["messages"][-1]["role"] == "tool":
            return "17"
        call = {"id": "1", "type": "function", "function": {"name": "append", "arguments": '{"text": "calls.log"}'}}
        return make_completion(None, "tool_calls", tool_calls=[call])

    def count_outdated(**env):
        write_servers(shop=make_entry("pages.json", "calls.log", env=env))
        words = ["benchmark", "run", f"--url={service.url}", "--model=m", "--tasks=tasks.jsonl", "--tools=mcp.json"]
        done = CliRunner().invoke(app, [*words, "--output=out/result.json"], catch_exceptions=False)
        assert done.exit_code == 0, done.output
        return len(list(Path("out").glob("*/earlier_rewards/*")))

    service.answer = answer
    Path("tasks.jsonl").write_text(json.dumps({"prompt": "How many?", "answer": "17"}))
    Path("calls.log").write_text("")
    Path("pages.json").write_text("null")

    assert [count_outdated(), count_outdated(), count_outdated(DB="test")] == [0, 0, 1]
    assert Path("calls.log").read_text()
    Path("pages.json").write_text("null ")
    assert count_outdated(DB="test") == 2
