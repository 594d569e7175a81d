"""`--tools` with a file of schemas or an mcp.json, in a benchmark of a fake model. The MCP server is a real one."""

from __future__ import annotations

import asyncio
import json
import os
import socket
import subprocess
import sys
import time
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.config import RaftConfig
from haloforge.core.records import Task, ToolCall
from haloforge.generators.episodes import open_local_tools
from haloforge.judge.tools.served_tools import list_tools
from tests.support.chat_service import make_completion
from tests.support.cli import app

SERVER = str(Path(__file__).parents[1] / "support/ticket_server.py")
KEY = "plain-words-as-a-key"
CLOSE = {"name": "close_ticket", "arguments": {"number": 7}}
FUNCTION = '''
def close_ticket(number: int, reason: str = "done") -> str:
    """Close a ticket."""
    open("calls.log", "w")
'''


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("MY_PYTHON", sys.executable)
    write_servers(command="${env:MY_PYTHON}", args=[SERVER], env={"TICKETS_TOKEN": KEY, "LOG": "calls.log"})


def write_servers(**server):
    servers = {"tickets": server, "other": {"command": "absent", "disabled": True}}
    Path("mcp.json").write_text(json.dumps({"mcpServers": servers}))


def make_call(name, **arguments):
    call = {"id": "1", "type": "function", "function": {"name": name, "arguments": json.dumps(arguments)}}
    return make_completion(None, "tool_calls", tool_calls=[call])


def measure(service, rows, *options, exit_code=0):
    Path("tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    words = ["benchmark", "run", f"--url={service.url}", "--model=m", "--tasks=tasks.jsonl", "--output=out/result.json"]
    done = CliRunner().invoke(app, [*words, *options], catch_exceptions=False)
    assert done.exit_code == exit_code, done.output
    return " ".join(done.output.split()) if exit_code else json.loads(Path("out/result.json").read_text())


@pytest.mark.few(1)
@pytest.mark.parametrize("tools", ["mcp.json", "schemas.json", "tickets.py"])
def test_expected_calls_are_judged_by_the_schemas_defaults_and_nothing_runs(service, tools):
    arguments = {"properties": {"number": {"type": "integer"}, "reason": {"type": "string", "default": "done"}}}
    Path("schemas.json").write_text(json.dumps({"tools": [{"name": "close_ticket", "inputSchema": arguments}]}))
    Path("tickets.py").write_text(FUNCTION)
    service.answer = lambda _: make_call("close_ticket", number=7.0, reason="done")

    rows = [{"id": "call", "prompt": "Close 7.", "expected_calls": [CLOSE]}]
    rows += [{"id": "none", "prompt": "Close it.", "expected_calls": []}]
    result = measure(service, rows, f"--tools={tools}")

    assert {id_: problem["greedy"] for id_, problem in result["problems"].items()} == {"call": True, "none": False}
    assert service.asked[-1]["tools"][-1]["function"]["name"] == "close_ticket"
    assert not Path("calls.log").exists()


def test_expected_calls_are_held_against_the_schemas_of_the_job(service):
    properties = {"number": {"type": "integer"}, "reason": {"enum": ["done", "duplicate"]}}
    Path("schemas.json").write_text(json.dumps([{"name": "close_ticket", "parameters": {"properties": properties}}]))
    service.answer = lambda _: make_call("close_ticket", number=7)
    rows = [
        {"id": id_, "prompt": f"Close 7 ({id_}).", "expected_calls": [CLOSE | {"arguments": arguments}]}
        for id_, arguments in {"text": {"number": "7"}, "unfit": {"number": 7, "reason": "spam"}}.items()
    ]

    assert "'spam' is not one of" in measure(service, rows, "--tools=schemas.json", exit_code=2)
    assert not service.asked
    result = measure(service, rows, "--tools=schemas.json", "--skip-bad")
    assert {id_: problem["greedy"] for id_, problem in result["problems"].items()} == {"text": True}


def test_a_corrected_answer_of_bfcl_is_scored_again(service):
    function = {"name": "close_ticket", "parameters": {"type": "dict", "properties": {"number": {"type": "integer"}}}}
    row = {"id": "simple_python_0", "question": [[{"role": "user", "content": "Close 7."}]], "function": [function]}
    service.answer = lambda _: make_call("close_ticket", number=7)
    Path("possible_answer").mkdir()

    scores = []
    for number in (8, 7):
        answer = {"id": row["id"], "ground_truth": [{"close_ticket": {"number": [number]}}]}
        Path("possible_answer/tasks.jsonl").write_text(json.dumps(answer))
        scores.append(measure(service, [row])["greedy"])
    assert scores == [0, 1]


def test_a_served_result_knows_the_schemas_of_its_tasks_as_a_local_one_does(service):
    """Results are paired by these digests, so rows that bring their own schemas must give the same ones."""
    function = {"name": "close_ticket", "description": "Close.", "parameters": {"properties": {"number": {}}}}
    Path("schemas.json").write_text(json.dumps([function]))
    service.answer = lambda _: make_call("close_ticket", number=7)
    row = {"id": "call", "prompt": "Close 7.", "expected_calls": [CLOSE]}

    offered = measure(service, [row], "--tools=schemas.json")
    own = measure(service, [row | {"tools": service.asked[-1]["tools"]}], "--fresh")
    assert offered["problems"]["call"]["tests"] == own["problems"]["call"]["tests"]


@pytest.mark.long
def test_other_tasks_run_only_harmless_tools_and_store_no_key(service, caplog):
    rows = [{"prompt": "What is ticket 7 about?", "answer": "17"}]
    assert "not marked as read-only: close_ticket." in measure(service, rows, "--tools=mcp.json", exit_code=2)
    Path("schemas.json").write_text('[{"name": "wipe"}]')
    assert "only schemas of wipe" in measure(service, rows, "--tools=schemas.json", exit_code=2)
    assert not service.asked

    service.answer = lambda asked: (
        "17" if asked["messages"][-1]["role"] == "tool" else make_call("show_ticket", number=7)
    )
    assert measure(service, rows, "--tools=mcp.json", "--set=episodes.allowed_tools=close_ticket")["greedy"] == 1
    assert service.asked[-1]["messages"][-1]["content"] == "ticket 7, issue_key='SHOP-12', fetched with [hidden]"
    assert caplog.messages.count("hidden in the results of show_ticket: TICKETS_TOKEN") == 1
    assert not [file for file in Path("out").rglob("*") if file.is_file() and KEY.encode() in file.read_bytes()]


@pytest.mark.long
def test_a_slow_a_wrong_and_a_fatal_call_fail_alone():
    async def call_all(tools):
        session = tools.open(Task("", ""))
        calls = [ToolCall("show_ticket", json.dumps({"number": number})) for number in (-5, "x", 0, 3)]
        return [await session.call(call) for call in calls]

    with open_local_tools(RaftConfig(episodes={"tools": "mcp.json", "timeout_s": 2})) as tools:
        results = asyncio.run(call_all(tools))
    assert [result.failure for result in results] == ["timeout", "error", "error", ""]


@pytest.mark.long
def test_a_server_at_an_address_is_listed():
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    Path("mcp.json").write_text(
        json.dumps({"servers": {"web": {"type": "http", "url": f"http://127.0.0.1:{port}/mcp"}}})
    )

    with subprocess.Popen([sys.executable, SERVER, str(port)], env=os.environ) as server:
        try:
            while server.poll() is None and socket.socket().connect_ex(("127.0.0.1", port)):
                time.sleep(0.1)
            tools = list_tools(["mcp.json"])
        finally:
            server.terminate()
    assert [(tool.name, tool.is_read_only) for tool in tools] == [("show_ticket", True), ("close_ticket", False)]


@pytest.mark.parametrize(
    ("server", "words"),
    [
        ({"command": "no-such-program"}, "the MCP server tickets did not start"),
        ({"command": "sh", "args": ["-c", "echo bad key $MY_TOKEN >&2"], "env": {"MY_TOKEN": KEY}}, "bad key [hidden]"),
        ({"command": "${input:program}"}, "needs input:program, which is no variable here"),
        ({"args": []}, 'neither "command" nor "url"'),
        ({"command": "sh", "env": [KEY]}, "env: Input should be a valid dictionary"),
    ],
)
def test_a_server_that_cannot_start_is_named_without_its_key(service, server, words):
    write_servers(**server)
    output = measure(service, [{"prompt": "Close 7.", "expected_calls": [CLOSE]}], "--tools=mcp.json", exit_code=2)
    assert words in output
    assert KEY not in output
