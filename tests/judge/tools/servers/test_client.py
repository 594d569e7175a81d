"""The lists and results of a fake MCP server, through the real client."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.tools.served_tools import list_tools
from tests.support.fake_mcp_server import describe, serve_http
from tests.support.mcp_files import make_call, make_entry, open_tools, write_servers

KEY = "plain-words-as-a-key"


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)


def list_names(pages, **keys):
    Path("pages.json").write_text(json.dumps(pages))
    write_servers(shop=make_entry("pages.json", **keys))
    return [tool.name for tool in list_tools(["mcp.json"])]


def call_all(*calls, path="mcp.json", **settings):
    with open_tools(path, **settings) as tools:
        session = tools.open(Task("", ""))
        return [asyncio.run(session.call(call)).text for call in calls]


def test_an_empty_cursor_leads_to_the_next_page():
    assert list_names({"first": {"tools": [describe("a")], "nextCursor": ""}, "": {"tools": [describe("b")]}}) == [
        *"ab"
    ]


def test_a_list_that_starts_again_has_ended():
    page = {"tools": [describe("a")], "nextCursor": ""}
    assert list_names({"first": page, "": page}) == ["a"]


def test_too_many_tools_are_refused_unless_some_are_chosen():
    pages = {"first": {"tools": [describe(f"t{number}") for number in range(1001)]}}
    with pytest.raises(BadInput, match="has more than 1000 tools"):
        list_names(pages)
    assert list_names(pages, includeTools=["t7"]) == ["t7"]


def test_a_chosen_tool_must_exist():
    with pytest.raises(BadInput, match="has no tool serach to include; it has search"):
        list_names({"first": {"tools": [describe("search")]}}, includeTools=["serach"])


def test_an_invalid_list_is_refused_with_the_place_of_its_fault():
    with pytest.raises(BadInput, match=r"shop lists its tools in a form that MCP does not allow: tools\.0\.outputS"):
        list_names({"first": {"tools": [describe("a", outputSchema={"type": "array"})]}})


def test_tools_of_the_same_name_get_their_servers_names_and_reach_their_own_servers():
    entries = {"sales": make_entry(env={"DB": "one"}, includeTools=["variable", "echo"])}
    entries["old stock"] = make_entry(env={"DB": "two"}, includeTools=["variable"])
    write_servers(**entries)

    assert [tool.name for tool in list_tools(["mcp.json"])] == ["echo", "sales__variable", "old_stock__variable"]
    assert call_all(make_call("sales__variable", "DB"), make_call("old_stock__variable", "DB")) == ["one", "two"]


def test_long_and_foreign_names_of_servers_give_distinct_names_that_model_servers_accept():
    write_servers(**{name: make_entry(includeTools=["echo"]) for name in ("销售", "库存", "x" * 70, "x" * 71)})
    names = {tool.name for tool in list_tools(["mcp.json"])}
    assert len(names) == 4
    assert all(name.isascii() and len(name) <= 64 for name in names)


def test_the_variables_of_an_env_file_reach_the_server_and_its_keys_do_not_come_back():
    write_servers("shop/.vscode/mcp.json", shop=make_entry(envFile=".env"))
    Path("shop/.env").write_text(f"DEPOT=north\nSHOP_TOKEN={KEY}\n")
    calls = (make_call("variable", "DEPOT"), make_call("variable", "SHOP_TOKEN"))
    assert call_all(*calls, path="shop/.vscode/mcp.json") == ["north", "[hidden]"]


def test_a_key_is_hidden_before_a_long_result_is_cut():
    write_servers(shop=make_entry(env={"SHOP_TOKEN": KEY}))
    texts = call_all(make_call("echo", f"a {KEY} " + "b " * 100_000), max_result_characters=10)
    assert texts == ["a [hidden]\n[200001 more characters]"]


def test_results_arrive_whole_and_nothing_twice():
    def text(words):
        return {"type": "text", "text": words}

    file = {"type": "resource", "resource": {"uri": "repo://a.py", "text": "x = 1"}}
    encoded = {"type": "resource", "resource": {"uri": "repo://b", "blob": "eSA9IDI="}}
    link = {"type": "resource_link", "uri": "repo://c.py", "name": "c.py"}
    results = {
        "[resource repo://a.py]\nx = 1\n[resource repo://b]\ny = 2": {"content": [file, encoded]},
        "[link repo://c.py] c.py": {"content": [link]},
        'Found 2 rows\n{"rows": [1, 2]}': {"content": [text("Found 2 rows")], "structuredContent": {"rows": [1, 2]}},
        '{"a":1,"b":2}': {"content": [text('{"a":1,"b":2}')], "structuredContent": {"a": 1, "b": 2}},
        "x\n2": {"content": [text("x"), text("2")], "structuredContent": {"result": ["x", 2]}},
        "": {"content": []},
    }
    write_servers(shop=make_entry())
    assert call_all(*(make_call("give", json.dumps(result)) for result in results.values())) == list(results)


def test_stray_lines_get_one_warning(caplog):
    write_servers(talker=make_entry())
    assert call_all(make_call("noise", "1"), make_call("noise", "2")) == ["1", "2"]
    warnings = [record.getMessage() for record in caplog.records if record.levelname in ("WARNING", "ERROR")]
    assert warnings == ["the MCP server talker prints lines that are no messages; they are skipped"]


def test_an_address_without_a_type_may_speak_sse():
    with serve_http() as server:
        write_servers(shop={"url": f"{server.url}/sse", "includeTools": ["echo"]})
        assert [tool.name for tool in list_tools(["mcp.json"])] == ["echo"]


def test_a_refused_handshake_names_its_status():
    with serve_http() as server:
        server.refuse = lambda _: 401
        write_servers(shop={"url": f"{server.url}/mcp"})
        with pytest.raises(BadInput, match="did not start: HTTP 401 Unauthorized"):
            list_tools(["mcp.json"])
