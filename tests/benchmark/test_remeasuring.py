"""A served benchmark is measured again after a change, and only then."""

from __future__ import annotations

import itertools
import json
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge import migrations
from haloforge.benchmark import served_model
from haloforge.benchmark.comparing import compare_results, list_differing_settings
from haloforge.core.errors import BadInput
from tests.support.chat_service import Raw, make_completion
from tests.support.cli import app

TOOL = '''
def count(article: str) -> int:
    """Count an article.

    Args:
        article: Its name.
    """
    print(article, file=open("calls.log", "a"))
    return int(open("stock.txt").read()) + {}
'''


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch, service):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(served_model, "CLOCK_TICK_S", 0.0)
    write_tasks("ABCD")
    list_model(service, lambda: {"created": 1700000000})
    service.answer = lambda _: "17"


def write_tasks(articles, answer="17"):
    rows = [
        {"id": str(number), "prompt": f"How many {name}?", "answer": answer} for number, name in enumerate(articles)
    ]
    Path("tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


def list_model(service, describe):
    service.routes["/v1/models"] = lambda _: Raw(200, {"data": [{"id": "m", **describe()}]})


def measure(service, *options, name="result", exit_code=0):
    """Return the result, and how many requests for tasks it took."""
    service.asked.clear()
    words = ["benchmark", "run", f"--url={service.url}", "--model=m", "--tasks=tasks.jsonl", f"--output={name}.json"]
    done = CliRunner().invoke(app, [*words, *options], catch_exceptions=False)
    assert done.exit_code == exit_code, done.output
    file = Path(f"{name}.json")
    result = json.loads(file.read_text()) if file.exists() else None
    return result, sum("How many" in json.dumps(request) for request in service.asked)


def score(service, *options):
    result, requests = measure(service, *options)
    return result["greedy"], requests


@pytest.mark.long
@pytest.mark.parametrize("key", ["created", "digest", "root"])
def test_a_model_that_the_server_describes_otherwise_is_measured_again_and_nothing_is_lost(service, key):
    list_model(service, lambda: {"created": 1, key: 5})
    measure(service)
    assert score(service) == (1, 0)
    samples = Path("result.samples/samples.jsonl").read_text()

    list_model(service, lambda: {"created": 1, key: 6})
    service.answer = lambda _: "0"
    assert score(service) == (0, 4)
    assert Path("result.samples/earlier_rewards/1/samples.jsonl").read_text() == samples
    assert json.loads(Path("result.samples/earlier_rewards/1/result.json").read_text())["greedy"] == 1


@pytest.mark.long
@pytest.mark.parametrize("has_clock", [True, False])
def test_a_model_that_the_server_does_not_identify_is_recognised_by_its_answers(service, has_clock):
    clock = itertools.count(1)
    list_model(service, lambda: {"created": next(clock)} if has_clock else {})
    measure(service)
    assert score(service)[0] == 1

    words = itertools.count()
    service.answer = lambda _: f"Greedy decoding is not exact here ({next(words)}). Answer: 17"
    measure(service)
    assert not Path("result.samples/earlier_rewards").exists()

    service.answer = lambda request: "0" if "D?" in json.dumps(request) else "17"
    assert score(service)[0] == 0.75


@pytest.mark.long
def test_only_the_tasks_whose_prompts_have_changed_are_asked_again(service):
    measure(service)
    write_tasks("ABCD", answer="18")
    assert score(service) == (0, 0)
    write_tasks("ABXDE")
    assert score(service) == (1, 2)
    assert score(service, "--limit=2") == (1, 0)


@pytest.mark.long
def test_episodes_are_played_again_after_an_edit_of_a_tool_or_its_data_and_differ_from_plain_answers(service):
    def answer(request):
        last = request["messages"][-1]
        if last["role"] == "tool" or "tools" not in request:
            return f"Answer: {last['content']}"
        call = {"id": "1", "type": "function", "function": {"name": "count", "arguments": '{"article": "A"}'}}
        return make_completion(None, "tool_calls", tool_calls=[call])

    service.answer = answer
    write_tasks("A")
    tools = f"--tools={Path.cwd()}/stocked.py"
    for added, stock, expected in ((0, 0, (0, 2)), (0, 0, (0, 0)), (0, 17, (1, 2)), (100, 17, (0, 2))):
        Path("stocked.py").write_text(TOOL.format(added))
        Path("stock.txt").write_text(str(stock))
        assert score(service, tools) == expected

    with_tools, _ = measure(service, tools)
    plain, _ = measure(service, name="plain")
    assert list_differing_settings(plain, with_tools) == ["tools"]
    del plain["provenance"], plain["schema"]  # as an earlier release wrote it
    plain = migrations.BENCHMARK_RESULT.upgrade(plain, Path("plain.json"))
    assert list_differing_settings(plain, with_tools) == ["tools", "judge"]


@pytest.mark.long
def test_results_whose_reward_has_read_other_data_are_not_compared(service):
    Path("graded.py").write_text("def reward(completion):\n    return float(open('score.txt').read())\n")
    results = []
    for name in ("0", "1"):
        Path("score.txt").write_text(name)
        results.append(measure(service, f"--verifier={Path.cwd()}/graded.py:reward", name=name)[0])
    with pytest.raises(BadInput, match="different rewards"):
        compare_results(*results)


def test_a_server_that_refuses_most_tasks_gives_no_result_and_its_answers_are_kept(service):
    service.answer = lambda request: "17" if "A?" in json.dumps(request) else (400, "reasoning_content is missing")
    assert measure(service, exit_code=3)[0] is None
    service.answer = lambda _: "17"
    assert score(service) == (1, 3)
