"""A fake MCP server that hangs, crashes, forgets its clients or is busy, behind the real client."""

from __future__ import annotations

import asyncio
import itertools
from pathlib import Path

import pytest

from haloforge.core.errors import RunStopped
from haloforge.core.records import Task, Turn
from haloforge.generators.episodes import Attempt, ModelTurn, play_unspoiled
from haloforge.judge.tools.served_tools import list_tools
from haloforge.judge.tools.servers import connection, http
from tests.support.fake_mcp_server import FakeServer, serve_http
from tests.support.mcp_files import make_call, make_entry, open_tools, write_servers

TASK = Task("", "")


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for module in (connection, http):
        monkeypatch.setattr(module, "WAITS_S", (0.01, 0.01, 0.01, 0.5))
    write_servers(shop=make_entry())


@pytest.fixture
def web():
    with serve_http() as server:
        write_servers(shop={"url": f"{server.url}/mcp"})
        yield server


def call(session, name, text=""):
    return asyncio.run(session.call(make_call(name, text)))


def call_at_once(names, **settings):
    async def call_all(tools):
        return await asyncio.gather(*(tools.open(TASK).call(make_call(name, "42")) for name in names))

    with open_tools(**settings) as tools:
        return [result.failure or result.text for result in asyncio.run(call_all(tools))]


def test_a_crash_fails_only_the_call_that_causes_it():
    assert call_at_once(["slow", "crash", "slow", "echo"]) == ["42", "error", "42", "42"]


@pytest.mark.long
def test_a_hung_server_fails_only_the_call_that_hangs_it():
    assert call_at_once(["block", "echo", "echo"], timeout_s=1) == ["timeout", "42", "42"]


def test_an_episode_keeps_its_state_when_another_crashes_the_server():
    with open_tools() as tools:
        session = tools.open(TASK)
        call(session, "select", "stock")
        assert call(tools.open(TASK), "crash").failure == "error"
        assert call(session, "select").text == "stock"


class FakePlayer:
    """Opens a handle, reads from it, and answers with the result."""

    def __init__(self, between):
        self.between = between
        self.results = []

    def begin(self, observation):
        pass

    async def take_turn(self):
        if len(self.results) == 2:
            return ModelTurn(Turn("assistant", self.results[-1].text), "stop")
        if self.results:
            self.between()
        attempt = Attempt(make_call("read", self.results[0].text) if self.results else make_call("open"))
        return ModelTurn(Turn("assistant", "", (attempt.call,)), "stop", [attempt])

    def add_results(self, results):
        self.results += results
        return True


def test_an_episode_whose_state_cannot_be_restored_is_played_again(web):
    def restart_once():
        if web.session == "first":
            web.session = "second"
            web.fake = FakeServer()

    task = TASK.with_schemas(tuple(f'{{"function": {{"name": "{name}"}}}}' for name in ("open", "read")))
    with open_tools() as tools:
        _, played = asyncio.run(play_unspoiled(lambda: FakePlayer(restart_once), tools, task, 8))
    assert (played.answer, played.episode.failures) == (web.fake.handle, {})


@pytest.mark.parametrize("status", [404, 400])
def test_a_server_that_has_forgotten_its_client_gets_a_new_handshake(web, status):
    web.status_for_strangers = status
    with open_tools() as tools:
        assert call(tools.open(TASK), "echo", "1").text == "1"
        web.session = "second"
        assert call(tools.open(TASK), "echo", "2").text == "2"


@pytest.mark.parametrize("status", [429, 503])
def test_a_busy_server_is_asked_again_also_during_the_handshake(web, status):
    statuses = itertools.cycle([status, status, None])
    web.refuse = lambda _: next(statuses)
    assert call_at_once(["echo"] * 3) == ["42"] * 3


@pytest.mark.parametrize(("status", "words"), [(429, "is busy"), (404, "has forgotten"), (401, "refuses calls")])
def test_a_lasting_fault_that_no_call_can_cause_stops_the_job(web, status, words):
    web.refuse = lambda request: status if request["method"] == "tools/call" else None
    with pytest.raises(RunStopped, match=f"shop {words}.*: HTTP {status}"):
        call_at_once(["echo", "echo"])


def test_a_status_that_one_call_always_gets_counts_against_it(web):
    web.refuse = lambda request: 500 if request.get("params", {}).get("name") == "slow" else None
    assert call_at_once(["slow", "echo"]) == ["error", "42"]


def test_a_server_that_cannot_be_started_again_stops_the_job():
    Path("pages.json").write_text("null")
    write_servers(shop=make_entry("pages.json"))
    list_tools(["mcp.json"])
    with open_tools() as tools:
        call(tools.open(TASK), "echo")
        Path("pages.json").unlink()
        with pytest.raises(RunStopped, match="shop did not start"):
            call(tools.open(TASK), "crash")
