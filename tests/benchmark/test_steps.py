"""Commands as the steps of a longer one, in real child processes."""

from __future__ import annotations

import sys

import pytest

from haloforge.benchmark import steps as module
from haloforge.benchmark.steps import StepFailed, Steps
from haloforge.config.deadline import Deadline
from haloforge.progress.terminal import ERROR_FILE_VARIABLE


def test_a_failed_step_gives_its_commands_own_reason_and_exit_code_and_runs_again(tmp_path):
    tasks, steps = tmp_path / "tasks.jsonl", Steps(tmp_path)
    with pytest.raises(StepFailed, match=r"the step 'split' failed: input '.*tasks.jsonl' not found") as raised:
        steps.run("split", "data", "split", tasks)
    assert (raised.value.exit_code, list(steps.failures)) == (2, ["split"])
    tasks.write_text('{"prompt": "add two numbers", "completion": "a + b"}\n')
    steps.run("split", "data", "split", tasks)
    assert (steps.failures, Steps(tmp_path).is_done("split")) == ({}, True)


def test_a_step_that_is_killed_after_it_has_failed_keeps_its_reason(monkeypatch):
    monkeypatch.setattr(module, "HALOFORGE", (sys.executable, "-c"))
    says = f"import os; print('no disk', end='', file=open(os.environ['{ERROR_FILE_VARIABLE}'], 'w'), flush=True)"
    with pytest.raises(StepFailed, match="failed: no disk"):
        Steps().run("train", f"{says}; os.kill(os.getpid(), 9)")


def test_a_step_that_outlasts_its_limit_is_ended_and_later_ones_do_not_start(tmp_path, monkeypatch):
    monkeypatch.setattr(module, "HALOFORGE", (sys.executable, "-c"))
    steps = Steps()
    with steps.limit_time(Deadline.after(1)):
        for name, code in (("endless", "import signal; signal.pause()"), ("quick", "pass")):
            with pytest.raises(StepFailed, match="its time was up"):
                steps.run(name, code)
    steps.run("quick", "pass")
    assert list(steps.failures) == ["endless"]
