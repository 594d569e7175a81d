"""`benchmark run --url` with tools and environments, from the command line and from Python."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from pydantic import BaseModel
from typer.testing import CliRunner

from haloforge import evaluate_model
from tests.support.chat_service import make_completion
from tests.support.cli import app

pytestmark = pytest.mark.xdist_group("training")

SOURCE = '''
from os.path import join

def count(article: str) -> str:
    """Count an article.

    Args:
        article: Its name.
    """
    return "1717<|im_end|>" if article == "bolts" else _fail()

def _fail():
    raise KeyError("unknown")

def _undescribed(article):
    return 1

class _Store:
    def reset(self, stock, **row):
        self.stock = stock
        return " Hurry."

    def take(self, number: int) -> int:
        """Take some.

        Args:
            number: How many.
        """
        self.stock -= number
        return self.stock

class _ScoredStore(_Store):
    def get_reward(self):
        return self.stock

def _find(customer: int) -> list:
    """List a customer's orders."""
    return [(customer, "bolts"), (customer, "nuts")]

def _count_orders(completions, **columns):
    return [messages[1]["content"].count((7, "nuts")) + 10 * len(messages[1]["content"]) for messages in completions]

def _reward(completions, environments, **columns):
    return [100 * len(messages) + 10 * store.stock for messages, store in zip(completions, environments)]
'''


@pytest.fixture(autouse=True)
def place(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "store.py").write_text(SOURCE)
    (tmp_path / "tasks.jsonl").write_text(json.dumps({"id": "a", "prompt": "How many?", "answer": "1717", "stock": 5}))


def lay_out(service, *calls):
    """The model makes these calls, one a turn, and then answers."""

    def answer(request):
        turn = sum(message["role"] == "assistant" for message in request["messages"])
        if "tools" not in request or turn == len(calls):
            return make_completion("1717", tokens=10)
        name, arguments = calls[turn]
        call = {"id": f"id{turn}", "type": "function", "function": {"name": name, "arguments": arguments}}
        return make_completion(None, "tool_calls", tokens=10, tool_calls=[call])

    service.answer = answer


def run(service, *options, exit_code=0):
    words = ["benchmark", "run", f"--url={service.url}", "--model=m", "--tasks=tasks.jsonl", "--output=r.json"]
    done = CliRunner().invoke(app, [*words, *options], catch_exceptions=False)
    assert done.exit_code == exit_code, done.output
    return " ".join(done.output.split())


def read_result():
    with open("r.json") as file:
        return json.load(file)


@pytest.mark.long
def test_a_comparison_warns_of_tools_on_one_side_and_its_page_has_the_calls(service):
    lay_out(service, ("count", '{"article": "nuts"}'))
    run(service, "--tools=store.py")
    Path("r.json").rename("tools.json")
    Path("r.samples").rename("tools.samples")
    service.answer = lambda _: make_completion("3", tokens=10)
    run(service)

    said = CliRunner().invoke(app, ["benchmark", "compare", "tools.json", "r.json"]).output
    assert "not measured alike. The results differ in tools" in said
    assert '<h4>Failure of call 1: count</h4><pre class="message">' in Path("compare.html").read_text()


def test_results_and_failures_go_back_as_messages_and_are_counted(service):
    lay_out(service, ("count", "{bolts"), ("count", '{"article": "nuts"}'), ("count", '{"article": "bolts"}'))
    said = run(service, "--tools=store.py", "--tools=python")
    assert "3.00 tool calls per episode, 67% of them failed (error: 1, malformed: 1)" in said
    assert read_result()["greedy"] == 1

    request = service.asked[-1]
    assert [tool["function"]["name"] for tool in request["tools"]] == ["python", "count"]
    malformed, failed, found = request["messages"][2::2]
    assert "expected a JSON object" in malformed["content"]
    assert (failed["tool_call_id"], "unknown" in failed["content"]) == ("id1", True)
    assert found["content"] == "1717<\u200b|im_end|>"

    stored = Path("r.samples/requests.jsonl").read_text()
    run(service, "--tools=store.py", "--tools=python")
    assert Path("r.samples/requests.jsonl").read_text() == stored

    run(service, "--tools=store.py")
    assert [tool["function"]["name"] for tool in service.asked[-1]["tools"]] == ["count"]
    assert Path("r.samples/requests.jsonl").read_text() != stored


@pytest.mark.long
@pytest.mark.parametrize(
    ("options", "score"),
    [
        (["--environment=store.py:_Store"], 1),
        (["--environment=store.py:_ScoredStore"], 3),
        (["--environment=store.py:_Store", "--verifier=store.py:_reward"], 330),
        (["--environment=store.py:_ScoredStore", "--verifier=store.py:_reward"], 333),
    ],
)
def test_an_environment_is_scored_by_itself_by_a_reward_function_or_by_a_verifier(service, options, score):
    lay_out(service, ("take", '{"number": 2}'))
    run(service, *options)
    assert service.asked[-1]["messages"][0]["content"] == "How many? Hurry."
    assert read_result()["greedy"] == score


def test_a_reward_gets_a_list_as_in_trl_and_the_server_gets_only_what_its_protocol_knows(service):
    lay_out(service, ("_find", '{"customer": "7"}'))
    run(service, "--tools=store.py:_find", "--verifier=store.py:_count_orders")
    assert read_result()["greedy"] == 21

    request = service.asked[-1]
    assert request["messages"][-1]["content"] == "[(7, 'bolts'), (7, 'nuts')]"
    assert request["tools"][0]["function"].keys() == {"name", "description", "parameters"}


def reply_with(service, *messages):
    """The model writes these messages, one a turn, and then answers."""

    def answer(request):
        turn = sum(message["role"] == "assistant" for message in request["messages"])
        if "tools" not in request or turn == len(messages):
            return make_completion("1717", tokens=10)
        fields = dict(messages[turn])
        return make_completion(fields.pop("content"), tokens=10, **fields)

    service.answer = answer


def test_a_server_gets_its_own_message_back_and_only_a_broken_call_is_repaired(service):
    function = {"name": "count", "arguments": '{"article":"bolts"}'}
    call = {"id": "a", "type": "function", "function": function, "extra_content": {"signature": "c2ln"}}
    broken = call | {"id": "b", "function": function | {"arguments": "{bolts"}}
    message = {"role": "assistant", "content": None, "reasoning_content": "I count.", "tool_calls": [call, broken]}
    reply_with(service, message)
    run(service, "--tools=store.py")

    _, returned, *results = service.asked[-1]["messages"]
    repaired = broken | {"function": {"name": "unknown", "arguments": "{}"}}
    assert returned == message | {"tool_calls": [call, repaired]}
    assert [result["tool_call_id"] for result in results] == ["a", "b"]


def test_a_call_that_the_server_left_in_the_text_is_run_if_it_is_plain_json_and_else_counted(service):
    call = '```json\n{"name": "count", "arguments": {"article": "bolts"}}\n```'
    reply_with(service, *({"role": "assistant", "content": text} for text in (f"I will look.\n{call}", call)))
    assert "2.00 tool calls per episode, 50% of them failed (malformed: 1)" in run(service, "--tools=store.py")

    *_, returned, result = service.asked[-1]["messages"]
    assert (returned["content"], returned["tool_calls"][0]["function"]["name"]) == ("", "count")
    assert (result["tool_call_id"], result["content"][:4]) == (returned["tool_calls"][0]["id"], "1717")


@pytest.mark.parametrize(
    ("options", "words"),
    [
        (["--tools=pyton"], "a built-in tool: python, sql, run"),
        (["--tools=stor.py"], "stor.py"),
        (["--tools=store.py:_undescribed"], "needs type hints and a docstring"),
        (["--tools=store.py", "--tools=store.py:count"], "2 tools are called count"),
        (["--tools=sql"], '"database"'),
        (["--environment=store.py"], "expected file.py:Name"),
        (["--environment=store.py:_ScoredStore", "--verifier=math"], "cannot be added to the verdicts of math"),
    ],
)
def test_bad_tools_are_refused_before_any_request(service, options, words):
    assert words in run(service, *options, exit_code=2)
    assert service.asked == []


class Parcel(BaseModel):
    weight_kg: int


@pytest.mark.long
def test_python_takes_a_function_whose_hints_name_a_class(service):
    def weigh(parcel: Parcel) -> int:
        """Weigh a parcel."""
        return parcel.weight_kg

    lay_out(service, ("weigh", '{"parcel": {"weight_kg": 30}}'))
    evaluate_model("m", [{"prompt": "Weigh.", "answer": "30"}], url=service.url, tools=[weigh])
    assert "weight_kg" in json.dumps(service.asked[-1]["tools"])
    assert service.asked[-1]["messages"][-1]["content"] == "30"


@pytest.mark.long
def test_python_takes_functions_and_classes(service):
    step = 4

    def double(number: int) -> int:
        """Double a number.

        Args:
            number: The number.
        """
        return 2 * number

    class Walk:
        def reset(self, **row):
            self.place = 0

        def go(self) -> int:
            """Take a step."""
            self.place += step
            return self.place

        def get_reward(self):
            return self.place

    lay_out(service, ("double", '{"number": 21}'), ("go", "{}"))
    result = evaluate_model("m", [{"prompt": "Go."}], url=service.url, tools=[double], environment_factory=Walk)
    assert [message["content"] for message in service.asked[-1]["messages"][2::2]] == ["42", "4"]
    assert result.statistics["greedy"] == 4
