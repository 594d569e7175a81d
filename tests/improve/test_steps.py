"""The steps of `improve`, in real child processes."""

from __future__ import annotations

import signal
from functools import partial

import pytest

from haloforge.config.deadline import Deadline
from haloforge.core.texts import read_text
from haloforge.improve.steps import StepFailed, Steps
from haloforge.jobs import restarts
from haloforge.processes import children


def test_a_failed_step_gives_its_own_reason_and_exit_code_and_runs_again(tmp_path):
    file, steps = tmp_path / "tasks.jsonl", Steps(tmp_path / "steps.json")
    with pytest.raises(StepFailed, match=r"the step 'read' failed: .*tasks.jsonl") as raised:
        steps.run("read", partial(read_text, file, "input"), None)
    assert (raised.value.exit_code, list(steps.failures)) == (2, ["read"])

    file.touch()
    steps.run("read", partial(read_text, file, "input"), None)
    assert (steps.failures, Steps(tmp_path / "steps.json").is_done("read")) == ({}, True)


@pytest.mark.parametrize(("is_run", "reason"), [(False, "killed by signal 9"), (True, "failed 3 times .* signal 9")])
def test_a_killed_step_fails_and_a_killed_run_is_restarted_first(tmp_path, monkeypatch, is_run, reason):
    monkeypatch.setattr(restarts, "CLEANUP_S", 0)
    work = partial(signal.raise_signal, signal.SIGKILL)
    with pytest.raises(StepFailed, match=reason):
        Steps(tmp_path / "steps.json").run("train", work, None, tmp_path if is_run else None)


def test_a_step_that_outlasts_its_limit_is_ended_and_later_ones_do_not_start(tmp_path, monkeypatch):
    monkeypatch.setattr(children, "POLL_S", 0.05)
    steps, limit = Steps(tmp_path / "steps.json"), Deadline.after(0.2)
    for name, work in (("endless", signal.pause), ("quick", print)):
        with pytest.raises(StepFailed, match="its time was up"):
            steps.run(name, work, limit, tmp_path)
