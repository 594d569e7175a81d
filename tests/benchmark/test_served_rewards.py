"""What a reward function gets of a served model's reply."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from haloforge.benchmark.results import read_result
from tests.support.chat_service import Raw, serve_chat
from tests.support.cli import app

pytestmark = pytest.mark.usefixtures("home")


def test_a_reward_gets_the_thought_that_the_server_has_split_off(tmp_path, monkeypatch):
    (tmp_path / "tasks.jsonl").write_text(json.dumps({"id": "a", "prompt": "2+2?"}))
    (tmp_path / "own.py").write_text(
        "def reward(solution_str, **_):\n    return solution_str == '<think>easy</think>4'\n"
    )
    message = {"content": "4", "reasoning_content": "easy"}

    with serve_chat(monkeypatch) as service:
        service.routes["/v1/chat/completions"] = lambda _: Raw(200, {"choices": [{"message": message}]})
        inputs = (f"--tasks={tmp_path}/tasks.jsonl", f"--verifier={tmp_path}/own.py:reward")
        words = ["benchmark", "run", f"--url={service.url}", "--model=m", *inputs, f"--output={tmp_path}/result.json"]
        assert CliRunner().invoke(app, words).exit_code == 0
    assert read_result(tmp_path / "result.json")["greedy"] == 1
