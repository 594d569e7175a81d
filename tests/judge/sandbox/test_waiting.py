"""Waiting for a CPU never counts against a program, and no program gains by starving itself."""

import subprocess
import sys

import pytest

from haloforge.core.errors import SandboxFault
from haloforge.judge import sandbox
from haloforge.judge.kinds.project.workspace import Workspace
from haloforge.judge.sandbox import Flavour, Limits, sandboxes, waiting, zygotes
from tests.support.crowding import STARVE, WORK, busy_core

PYTHON, _ = zygotes.find_interpreter()


def run(code: str, limits: Limits) -> sandbox.Outcome:
    with sandbox.box({}, limits) as box:
        return box.run([PYTHON, "-I", "-S", "-c", code])


def test_a_run_may_wait_for_a_cpu_far_beyond_its_wall_limit():
    with busy_core():
        outcome = run(f"{STARVE}{WORK}os._exit(0)", Limits(cpu_s=2, wall_s=0.1))
    assert outcome.ok


@pytest.mark.long
def test_a_job_in_a_project_may_wait_for_a_cpu_and_may_not_sleep():
    workspace = Workspace(sandbox.level(), {}, (), ())

    def run_job(code: str) -> str:
        command = [PYTHON, "-I", "-S", "-c", code]
        return workspace.call("run", command, ".", {}, 0.25, [], limit_s=0.25)["ending"]

    try:
        with busy_core():
            assert run_job(STARVE + 6 * WORK) == ""
        assert run_job("import time; time.sleep(99)") == "timeout"
        assert run_job("while True: pass") == "timeout"
    finally:
        workspace.close()


@pytest.mark.parametrize(
    "code",
    [
        "import threading; lock = threading.Lock(); lock.acquire(); lock.acquire()",
        # The parent of vfork is blocked in the kernel, as if it waited for a disk.
        "import os; os.mkfifo('p'); os.posix_spawn('/bin/true', ['t'], {}, file_actions=[(0, 0, 'p', 0, 0)])",
        # No process lives long enough for its CPU time to be seen.
        "import os, signal\nsignal.signal(signal.SIGCHLD, signal.SIG_IGN)\nwhile True:\n"
        " if not os.fork(): sum(range(99999)); os._exit(0)\n try: os.wait()\n except OSError: pass",
    ],
    ids=["deadlock", "blocked", "short children"],
)
def test_a_run_that_uses_no_measurable_cpu_time_still_ends(code, monkeypatch):
    monkeypatch.setattr(sandboxes, "raise_if_crowded", lambda _: pytest.fail("process 1 did not end the run"))
    assert run(code, Limits(cpu_s=5, wall_s=0.1)).ended_by == "wall_limit"


def test_when_the_wait_runs_out_the_program_is_blamed_only_if_a_cpu_was_to_be_had(monkeypatch):
    monkeypatch.setattr(sandboxes, "_compute_longest_wait_s", lambda _: 0.2)
    limits = Limits(cpu_s=60)

    monkeypatch.setattr(waiting, "_measure_cpu_share", lambda: 0.5)
    assert run("while True: pass", limits).ended_by == "wall_limit"

    monkeypatch.setattr(waiting, "_measure_cpu_share", lambda: 0.01)
    with pytest.raises(SandboxFault, match="overloaded: a process gets 1% of a CPU"):
        run("while True: pass", limits)


@pytest.mark.parametrize(
    ("code", "replies"),
    [(STARVE + WORK, True), ("import time; time.sleep(99)", False), ("while True: pass", False)],
    ids=["starves", "sleeps", "spins"],
)
def test_a_reply_is_awaited_while_its_process_only_lacks_a_cpu(code, replies):
    command = [sys.executable, "-I", "-S", "-c", f"{code}\nprint(flush=True)"]
    with busy_core(), subprocess.Popen(command, stdout=subprocess.PIPE, start_new_session=True) as child:
        ready = waiting.wait_for_reply([child.stdout.fileno()], child.pid, limit_s=0.4)
        child.kill()
    assert bool(ready) == replies


def test_a_zygote_that_hangs_in_an_import_is_not_said_to_have_ended(tmp_path, monkeypatch):
    (tmp_path / "hangs.py").write_text("import time; time.sleep(99)")
    level = sandbox.level()
    monkeypatch.setattr(zygotes, "START_TIMEOUT_S", 0.2)
    with pytest.raises(SandboxFault, match=r"did not answer within 0\.2 s"):
        zygotes.Zygote(level, flavour=Flavour(("hangs",), (str(tmp_path / "hangs.py"),)))
