"""One tools file in whole jobs: SFT on episodes, `raft train`, `benchmark run`, and TRL's own trainer."""

from __future__ import annotations

import json
import re
import runpy
import sys

import pytest

from benchmarks.browser import CHROMIUM, open_browser
from haloforge.judge.tools.schemas import describe_tool
from haloforge.page.serving import serve_page
from tests.support.mcp_files import write_servers
from tests.support.paths import ROOT
from tests.support.tiny_models import build_model
from tests.support.whole_runs import command, finish, nothing_left, statistics

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("tools")]

SOURCE = '''
def count(article: str) -> int:
    """Count an article.

    Args:
        article: Its name.
    """
    return 17

class Store:
    def reset(self, **row):
        self.is_open = False

    def unlock(self) -> str:
        """Unlock the store."""
        self.is_open = True
        return "open"

def _reward(completions, environments, **columns):
    return [
        float(messages[-1]["content"] == messages[-2]["content"]) - store.is_open if len(messages) > 1 else 0.0
        for messages, store in zip(completions, environments)
    ]
'''
CRASHING_SERVER = """
import os, pathlib
from tests.support import fake_mcp_server as fake

def call(self, name, text):
    with open("calls.txt", "a") as file:
        file.write(".")
    if pathlib.Path("calls.txt").stat().st_size == 5:
        os._exit(1)
    return {"content": [{"type": "text", "text": "17"}]}

fake.NAMES = ("count",)
fake.FakeServer.call = call
fake.main()
"""
"""An MCP server with the tool `count`, which dies at the fifth call that any of its starts gets."""
TEMPLATE = (
    "{% for tool in tools or [] %}{{ tool.function.name[0] if loop.first }}{% endfor %}"
    "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}"
    "{% for call in m.tool_calls or [] %}<tool_call>{{ call.function | tojson }}</tool_call>{% endfor %}<|im_end|>\n"
    "{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)
"""Shows one letter of the tools, because a tiny model needs short prompts."""
ARTICLES = ("bolts", "nails", "nuts", "pins", "rods", "saws", "taps", "keys", "cogs", "hooks")
SETTINGS = [f"--set={setting}" for setting in ("generation.max_new_tokens=96", "verifiers.count=1")]


def write_rows(file, rows):
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))


def ask(article):
    return [{"role": "user", "content": f"How many {article}?"}]


@pytest.fixture(scope="module")
def place(tmp_path_factory):
    """A base that `sft train` has taught to call the tool, and then to repeat its result only half of the time."""
    place = tmp_path_factory.mktemp("tools")
    (place / "store.py").write_text(SOURCE)
    (build_model(place / "random", intermediate=160, spread=0.02) / "chat_template.jinja").write_text(TEMPLATE)

    schema = describe_tool(runpy.run_path(str(place / "store.py"))["count"])
    call = {"role": "assistant", "tool_calls": [{"function": {"name": "count", "arguments": {"article": "a"}}}]}
    episodes = [
        [*ask(article), call, {"role": "tool", "content": "17"}, {"role": "assistant", "content": answer}]
        for article in ARTICLES[:4]
        for answer in ("17", "19")
    ]
    write_rows(place / "episodes.jsonl", [{"messages": messages, "tools": [schema]} for messages in episodes])
    write_rows(place / "tasks.jsonl", [{"id": name, "prompt": ask(name), "answer": "17"} for name in ARTICLES])

    settings = (
        "method=full", "training.bf16=false", "training.batch_size=8", "training.gradient_accumulation_steps=1",
        "training.learning_rate=5e-3", "data.validation_split=0", "training.save_steps=1000",
    )  # fmt: skip
    words = ["--model=random", "--data=episodes.jsonl", "--output=sft", "--epochs=120"]
    finish(command(place, *words, *(f"--set={setting}" for setting in settings), module="haloforge.sft"))
    return place


def read_samples(file):
    return [json.loads(line) for line in file.read_text().splitlines()]


@pytest.fixture(scope="module")
def said(place):
    """What the training of the folder `run` has printed."""
    words = ["--model=sft/final_model", "--tasks=tasks.jsonl", "--output=run", "--cycles=2", "--samples=4"]
    words += ["--tools=store.py", "--environment=store.py:Store", "--verifier=store.py:_reward", "--objective=grpo"]
    return finish(command(place, *words, *SETTINGS, "--set=evaluation.holdout=0.2", "--set=evaluation.samples=0"))


def test_a_run_trains_on_episodes_with_an_environment_and_a_reward_function(place, said):
    assert "tool calls per episode" in said

    first = statistics(place / "run")["cycles"][1]
    assert first["calls_per_episode"] > 0.5
    assert 0 < first["mean_reward"] < 1
    assert first["trained"]
    samples = read_samples(place / "run/cycle_1_samples.jsonl")
    assert any({"role": "tool", "name": "count", "content": "17"} in row["episode"]["messages"] for row in samples)
    assert nothing_left(place)


@pytest.mark.skipif(not CHROMIUM, reason="needs chromium on PATH")
def test_the_page_shows_the_episodes_of_a_run_as_its_files_have_them(place, said):
    samples = [row for file in (place / "run").glob("cycle_[12]_samples.jsonl") for row in read_samples(file)]
    failing = [row for row in samples if row["episode"]["failures"]]
    sound = next(row for row in samples if row["episode"]["calls"] == 1 and row not in failing)

    with open_browser() as browser, serve_page(place / "run", linger=False) as address:
        page = browser.new_page()
        errors = []
        page.on("pageerror", lambda error: errors.append(error))

        def list_steps(row):
            page.goto("about:blank")
            page.goto(f"{address}#chosen={row['prompt_id']}&cycle={row['cycle']}&sample={row['index']}")
            page.wait_for_selector("#detail .program")
            return page.locator("#detail h4").all_inner_texts()

        assert list_steps(sound)[:2] == ["Call 1: count", "Result of call 1: count"]
        assert page.locator("#detail h4.bad").count() == 0
        assert "damaged" not in page.inner_text("#warnings")
        for row in failing[:5]:
            steps = list_steps(row)
            assert sum(step.startswith("Failure") for step in steps) == sum(row["episode"]["failures"].values())
            assert not any("unknown" in step for step in steps)

        page.select_option("[name=group]", "training")
        page.check("[name=failedCall]")
        page.locator("#count", has_text=re.compile(f"^{len(failing)} samples?$")).wait_for()
        assert errors == []


def test_a_crash_of_an_mcp_server_fails_no_call_of_a_run(place):
    (place / "server.py").write_text(CRASHING_SERVER)
    write_servers(
        place / "mcp.json", store={"command": sys.executable, "args": ["server.py"], "env": {"PYTHONPATH": str(ROOT)}}
    )
    words = ["--model=sft/final_model", "--tasks=tasks.jsonl", "--output=with-mcp", "--cycles=1", "--samples=4"]
    finish(command(place, *words, "--tools=mcp.json", *SETTINGS, "--set=evaluation.holdout=0"))

    assert (place / "calls.txt").stat().st_size > 5
    samples = read_samples(place / "with-mcp/cycle_1_samples.jsonl")
    assert {failure for row in samples for failure in row["episode"]["failures"]} <= {"malformed"}
    assert statistics(place / "with-mcp")["cycles"][1]["trained"]
    assert nothing_left(place)


def test_a_benchmark_judges_the_last_message(place):
    words = ["benchmark", "run", "--model=sft/final_model", "--tasks=tasks.jsonl", "--samples=2", "--output=r.json"]
    finish(command(place, *words, "--tools=store.py", *SETTINGS, module="haloforge"))
    assert json.loads((place / "r.json").read_text())["episodes"]["calls_per_episode"] > 0.5

    verdicts = read_samples(place / "r.samples/verified.jsonl")
    passed_by_answer = {row["completion"]: row["success"] for row in verdicts}
    assert (passed_by_answer["17"], passed_by_answer["19"]) == (True, False)
    assert nothing_left(place)


def test_the_same_file_trains_in_trl(place, monkeypatch):
    from datasets import Dataset
    from transformers import AutoTokenizer
    from trl import GRPOConfig, GRPOTrainer

    monkeypatch.setenv("TRL_EXPERIMENTAL_SILENCE", "1")
    own = runpy.run_path(str(place / "store.py"))
    tokenizer = AutoTokenizer.from_pretrained(place / "sft/final_model", eos_token="<|im_end|>")
    calls = {"open": "<tool_call>", "close": "</tool_call>", "repeats": True, "content": "json"}
    calls["transform"] = {"type": "function", "function": "{content}"}
    tokenizer.response_template = {
        "defaults": {"role": "assistant"},
        "start_anchor": "<|im_start|>assistant\n",
        "fields": {"tool_calls": calls, "content": {"content": "text"}},
    }
    settings = GRPOConfig(
        output_dir=str(place / "trl"), max_steps=2, per_device_train_batch_size=8, num_generations=4, temperature=0.7,
        max_completion_length=96, logging_steps=1, save_strategy="no", report_to="none", use_cpu=True, bf16=False,
    )  # fmt: skip
    trainer = GRPOTrainer(
        str(place / "sft/final_model"),
        reward_funcs=own["_reward"],
        args=settings,
        train_dataset=Dataset.from_list([{"prompt": ask(article)} for article in ARTICLES]),
        processing_class=tokenizer,
        tools=[own["count"]],
        environment_factory=own["Store"],
    )
    trainer.train()

    steps = [row for row in trainer.state.log_history if "reward" in row]
    assert len(steps) == 2
    assert all(row["tools/call_frequency"] > 0.5 for row in steps)
    assert 0 < sum(row["reward"] for row in steps) < 2
