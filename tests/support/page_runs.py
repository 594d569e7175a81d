"""Run folders for the tests of the page: the real loop on fakes, with answers that a test chooses."""

from __future__ import annotations

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import replace

from haloforge.config import RaftConfig
from haloforge.core.records import COMPILE_ERROR, COMPILED, VIOLATION, VerifyResult
from haloforge.jobs.preparation.run_store import RunInputs, store_inputs
from haloforge.run.folders.statistics import make_split
from tests.support.fake_runs import TRAINED, Following, make_run, make_small, play, validate_on
from tests.support.fakes import CutOff, FakeGenerator, FakeVerifier, prompt

COMPILER_WORDS = "main.c:1:5: error: 'b' undeclared"
NASTY = (
    '</script><script>window.ran = 1</script><img src="x" onerror="window.ran = 2"> a\u202eb \x1b[31m $title عدد 👩‍💻'
)
LEARNS = ({0}, set(range(12)), set(range(1, 10)))
"""The held-out tasks that are solved at the start and after each cycle: the last cycle does not solve the most."""
_HARNESS = """
import pathlib, signal, sys
from haloforge.core.files import FileLock, name_this_process
signal.signal(signal.SIGINT, lambda *_: sys.exit(130))
lock = FileLock(pathlib.Path(sys.argv[1], ".lock"))
lock.write(name_this_process())
print(flush=True)
sys.stdin.read()
"""


class FakeCompiler(FakeVerifier):
    """All but `good …` does not compile, or is a violation."""

    async def verify(self, sample, prompt):
        if sample.text.startswith("good"):
            result = await super().verify(sample, prompt)
            return result if prompt.has_checks else replace(result, status=COMPILED)
        status = VIOLATION if sample.text.startswith("cheat") else COMPILE_ERROR
        return VerifyResult(False, 0.0, "does not compile", COMPILER_WORDS, status=status, code=sample.text)


class FakeLimitedGenerator(FakeGenerator):
    """Answers to the task `b` are cut off."""

    async def sample(self, request):
        sample = await super().sample(request)
        return replace(sample, finish_reason="length") if request.task.id == "b" else sample


def make_held_out(count=12, checks=True):
    tasks = {f"h/{n}": prompt(f"h/{n}", checks) for n in range(count)}
    if tasks:
        tasks["h/3"] = replace(tasks["h/3"], language="rust", metadata={"kind": "sums"})
    return tasks


def store_tasks(folder):
    """Store the tasks of `play_run` in its folder, as the job does."""
    store_inputs(folder, RaftConfig(), {}, RunInputs(TRAINED, {"seen": make_held_out()}, [], []))
    return folder


def play_run(path, solved=LEARNS, held_out=12, checks=True, cut_after=None, validates=False):
    """Each cycle has 4 samples of 10 tasks, of which `a` cheats, and 3 samples of each held-out task."""

    def answer(request, _):
        id_ = request.task.id
        if id_.startswith("h/"):
            return "good" if int(id_[2:]) in solved[request.cycle] else f"bad {NASTY} {'x' * 200}"
        return "cheat" if id_ == "a" else "good"

    tasks = make_held_out(held_out, checks)
    generator = FakeLimitedGenerator(answer)
    generator.fail_after = cut_after
    run = make_run(
        path, generator, FakeCompiler(), held_out={"seen": tasks} if tasks else {}, num_cycles=len(solved) - 1
    )
    if validates:
        run.folder.statistics["run"]["split"] = make_split() | {"validation_set": "seen"}
        validate_on(run, tasks.values())
    run.folder.write_config(run.config.model_dump(mode="json"))
    with suppress(CutOff), ThreadPoolExecutor() as other:  # Playwright keeps an event loop in this thread
        other.submit(play, run).result()
    return path


def play_peaking_run(path):
    """Two cycles of four updates. The model is best after its first update, and that checkpoint is selected."""
    models = {}

    def answer(request, _):
        if request.for_training:
            return "good" if request.index else "bad"
        model = models.setdefault(generator.adapter, len(models))  # numbered in the order of their first measurement
        name, _, number = request.task.id.partition("/")
        solved = {0: 1, 1: 9}.get(model, 2) if name == "h" else {0: 1, 1: 12}.get(model, 9)
        return "good" if int(number) < solved else "bad"

    generator = Following(answer)
    run = make_small(path, generator, FakeCompiler(), held_out={"seen": make_held_out()})
    validate_on(run, [prompt(f"v/{n}") for n in range(12)], interval=24)
    with ThreadPoolExecutor() as other:  # Playwright keeps an event loop in this thread
        other.submit(play, run).result()
    return path


@contextmanager
def start_fake_driver(folder):
    """A process that holds the folder's lock, and exits with 130 at Ctrl-C."""
    with subprocess.Popen(
        [sys.executable, "-c", _HARNESS, folder], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as driver:
        driver.stdout.readline()
        yield driver
