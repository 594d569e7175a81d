"""An mcp.json as assistants write it. No server is started."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tools.json_files import read_tool_file
from tests.support.mcp_files import write_servers

ENTRIES = {"shop": {"command": "serve"}}


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_entry(path="mcp.json", **keys):
    write_servers(path, shop=keys if "serverUrl" in keys else {"command": "serve", **keys})
    return read_tool_file(path).servers[0]


def read_document(document):
    Path("mcp.json").write_text(document if isinstance(document, str) else json.dumps(document))
    return read_tool_file("mcp.json")


@pytest.mark.parametrize(
    "document",
    [
        {"mcpServers": ENTRIES, "globalShortcut": "Alt+Space"},
        {"servers": ENTRIES, "inputs": [{"id": "unused"}]},
        {"mcp": {"servers": ENTRIES, "inputs": [{"id": "unused"}]}, "python.languageServer": "None"},
        {"mcp.servers": ENTRIES},
        {"mcpServers": ENTRIES | {"off": {"enabled": False, "oauth": {}}, "too": {"disabled": True, "url": "${X}"}}},
        '// ours\n{"servers": {"shop": {"command": "serve", /* "args": [], */ "env": {"URL": "a://b",},},},}',
    ],
)
def test_servers_are_found_where_assistants_keep_them(document):
    assert [(server.name, server.command) for server in read_document(document).servers] == [("shop", "serve")]


@pytest.mark.parametrize(
    ("document", "words"),
    [
        ({"mcpServers": ENTRIES, "mcp": {"excluded": ["shop"]}}, 'cannot obey "mcp.excluded"'),
        ({"mcpServers": ENTRIES, "excludeTools": ["pay"]}, 'cannot obey "excludeTools"'),
        ({"mcpServers": ENTRIES, "disabledMcpServers": ["shop"]}, 'cannot obey "disabledMcpServers"'),
        (ENTRIES, 'servers under "mcpServers"'),
        ('{"servers": {"key": "my-secret",\n"a" "b"}}', "is not JSON: line 2"),
    ],
)
def test_a_file_that_cannot_be_obeyed_is_refused_without_its_values(document, words):
    with pytest.raises(BadInput, match=words) as refusal:
        read_document(document)
    assert "my-secret" not in str(refusal.value)


@pytest.mark.parametrize(
    ("keys", "words"),
    [
        ({"sandboxEnabled": True}, 'cannot obey "sandboxEnabled"'),
        ({"isActive": False}, 'cannot obey "isActive"'),
        ({"keys": {}}, 'cannot obey "keys"'),
        ({"excludeTools": ["a"], "disabledTools": ["b"]}, '"excludeTools" and "disabledTools" mean the same'),
        ({"type": "ws"}, "type: Input should be"),
        ({"timeout": 3000}, "timeout: 3000 may be seconds or milliseconds"),
        ({"envFile": "absent.env"}, "envFile file .*absent.env"),
        ({"url": "http://127.0.0.1"}, 'both "command" and "url"'),
    ],
)
def test_a_key_that_is_not_obeyed_is_refused_by_its_name(keys, words):
    with pytest.raises(BadInput, match=words):
        read_entry(**keys)


def test_keys_that_change_nothing_are_passed_over():
    idle = {"description": "Costs ${PRICE}.", "autoApprove": ["pay"], "sandboxEnabled": False, "cwd": None, "//": "x"}
    assert read_entry(**idle) == read_entry()


def test_other_assistants_names_and_units_are_understood():
    assert read_entry(serverUrl="http://127.0.0.1/mcp").url == "http://127.0.0.1/mcp"
    assert [read_entry(timeout=timeout).timeout_s for timeout in (60, 60_000)] == [60, 60]


@pytest.mark.parametrize(
    ("keys", "offered"),
    [
        ({"disabledTools": ["pay"]}, ["get_a", "get_b"]),
        ({"includeTools": ["get_*"], "excludeTools": ["get_b"]}, ["get_a"]),
        ({"tools": ["*"]}, ["get_a", "get_b", "pay"]),
        ({"enabledTools": []}, []),
    ],
)
def test_tools_are_chosen_by_name_or_pattern(keys, offered):
    assert list(filter(read_entry(**keys).offers, ["get_a", "get_b", "pay"])) == offered


def test_paths_begin_at_the_project_and_env_wins_over_its_file(tmp_path, monkeypatch):
    monkeypatch.setenv("REGION", "north")
    Path("shop").mkdir()
    Path("shop/.env").write_text('# test\nexport DB="a b"\nMODE=file\nGONE=1\nPRICE=${x}\n')
    env = {"MODE": "$REGION", "GONE": None, "DEBUG": True, "WORD": "pa$sword"}

    server = read_entry("shop/.vscode/mcp.json", envFile=".env", env=env, args=["${workspaceFolder}${/}x", "$REGION"])

    assert server.cwd == str(tmp_path / "shop")
    assert server.args == [str(tmp_path / "shop/x"), "$REGION"]
    assert server.env == env | {"DB": "a b", "MODE": "north", "DEBUG": "true", "PRICE": "${x}"}
