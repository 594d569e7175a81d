"""Which changes of an MCP server outdate a stored result."""

from __future__ import annotations

from pathlib import Path

import pytest

from haloforge.judge.provenance.data_files import DataFiles
from haloforge.judge.provenance.watching import record_data_files
from haloforge.judge.tools.json_files import read_tool_file
from haloforge.judge.tools.served_tools import digest_servers
from haloforge.judge.tools.servers.dependencies import ServerFiles
from tests.support.mcp_files import write_servers


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)


def test_a_renewed_key_and_a_moved_project_change_nothing_but_a_variable_does():
    def digest(path, **env):
        write_servers(path, shop={"command": "serve", "args": ["${workspaceFolder}/a.py"], "env": env})
        return digest_servers([path])

    first = digest("mcp.json", DB="test", SHOP_TOKEN="the-first-key")
    assert digest("moved/mcp.json", SHOP_TOKEN="another-key", DB="test") == first
    assert digest("mcp.json", DB="live", SHOP_TOKEN="the-first-key") != first


@pytest.mark.parametrize(
    ("arguments", "counted"),
    [
        (["--directory", "app", "run", "server.py"], ["app/rates.py", "app/server.py"]),
        (["-m", "shop", "--db=sqlite:///stock.db"], ["shop/__init__.py", "shop/__main__.py", "stock.db"]),
        (["-c", "node web/index.js"], ["web/index.js", "web/lib/index.js"]),
    ],
)
def test_the_files_that_a_server_is_given_count_with_their_imports(tmp_path, arguments, counted):
    contents = {"app/server.py": "import rates", "web/index.js": "const lib = require('./lib')"}
    for name in (*contents, "app/rates.py", "app/other.py", "web/lib/index.js", *counted):
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(contents.get(name, ""))
    write_servers(shop={"command": "absent", "args": arguments})

    files = DataFiles()
    with record_data_files(files, save=lambda: None):
        ServerFiles(read_tool_file("mcp.json").servers[0]).announce()
    assert sorted(files.digests["tools"]) == [str(tmp_path / name) for name in counted]
