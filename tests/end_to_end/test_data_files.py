"""A run whose reward and environment read data files, on a machine where no sandbox can start."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from tests.support import without
from tests.support.tiny_models import build_model
from tests.support.whole_runs import statistics

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("tools")]

SOURCE = '''
class Store:
    def reset(self, **row):
        print("reset", file=open("{place}/store.log", "a"))
        return open("{place}/greeting.txt").read()

    def wait(self) -> str:
        """Wait."""
        return ""

def reward(completions, **columns):
    bonus = float(open("{place}/bonus.txt").read())
    return [bonus + len(messages[-1]["content"]) % 2 for messages in completions]
'''
TEMPLATE = (
    "{% for tool in tools or [] %}{{ tool.function.name[0] }}{% endfor %}"
    "{% for m in messages %}<|im_start|>{{ m.role }}\n{{ m.content }}"
    "{% for call in m.tool_calls or [] %}<tool_call>{{ call.function | tojson }}</tool_call>{% endfor %}<|im_end|>\n"
    "{% endfor %}{% if add_generation_prompt %}<|im_start|>assistant\n{% endif %}"
)
SETTINGS = ("generation.max_new_tokens=16", "verifiers.count=1", "evaluation.holdout=0.2", "evaluation.samples=0")


def test_a_run_measures_again_after_a_data_file_of_its_reward_or_environment_is_edited(tmp_path, home):
    (build_model(tmp_path / "model") / "chat_template.jinja").write_text(TEMPLATE)
    (tmp_path / "store.py").write_text(SOURCE.format(place=tmp_path))
    (tmp_path / "greeting.txt").write_text(" Hello.")
    (tmp_path / "bonus.txt").write_text("0")
    rows = [{"id": str(number), "prompt": [{"role": "user", "content": chr(97 + number) * 3}]} for number in range(10)]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))

    def train(*options):
        words = ["--model=model", "--tasks=tasks.jsonl", "--output=run", "--cycles=1", "--samples=4", *options]
        words += ["--environment=store.py:Store", "--verifier=store.py:reward", "--objective=grpo"]
        words += [f"--set={setting}" for setting in SETTINGS]
        command = [sys.executable, without.FILE, "namespaces,landlock", sys.executable, "-m", "haloforge.raft", *words]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
        assert done.returncode == 0, done.stderr
        return done.stderr

    train()
    assert "changed" not in train()

    (tmp_path / "bonus.txt").write_text("10")
    assert "the stored held-out answers are scored again" in train("--dry-run")
    (tmp_path / "greeting.txt").write_text(" Hey.")
    assert "a tool and the reward have changed" in train()

    assert statistics(tmp_path / "run")["cycles"][0]["eval"]["heldout"]["greedy"] >= 10
    assert "Hey." in (tmp_path / "run/cycle_0_eval_samples.jsonl").read_text()
    assert "Hello" in (tmp_path / "run/earlier_rewards/1/cycle_0_eval_samples.jsonl").read_text()
