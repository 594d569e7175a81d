"""`haloforge sweep` in one process: the jobs and their loop are real, but the model is a fake."""

from __future__ import annotations

import json
import re
import shutil
from contextlib import asynccontextmanager

import pytest
from typer.testing import CliRunner

from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped, find_first_error
from haloforge.jobs import raft_setup
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.remeasuring import keep_provenance
from haloforge.run.loop.run import RaftRun
from haloforge.sweep import job
from tests.support.cli import app
from tests.support.fake_improve import TrustingVerifier, write_tasks
from tests.support.fake_runs import Following
from tests.support.fakes import CutOff, FakeTrainer
from tests.support.tiny_models import build_model

pytestmark = pytest.mark.xdist_group("sweep")

RATES = "--try=training.learning_rate=1e-5,2e-4,0.5"


class FakeSweep:
    """At the rate 2e-4 the model learns every held-out task, and at others none. At 0.5 its run fails."""

    def __init__(self, place, monkeypatch):
        self.folder = place / "out"
        self.tasks = write_tasks(place / "tasks.jsonl", 60)
        self.model = build_model(place / "model")
        self.started = []
        self.requests = {}
        self.interrupts = None
        self.learning_rates = {2e-4}

        monkeypatch.setattr(job, "call_in_child", self.call)
        monkeypatch.setattr(raft_setup, "set_up_run", self.set_up_run)
        monkeypatch.setenv("HF_HUB_OFFLINE", "1")

    def sweep(self, *options, exit_code=0):
        settings = ["raft.num_cycles=2", "raft.prompts_per_update=8", "evaluation.holdout=0.2"]
        settings += ["evaluation.validation_share=0.3", "raft.samples_per_prompt=2", "raft.min_prompts=1"]
        shared = [f"--model={self.model}", f"--tasks={self.tasks}", f"--output={self.folder}", "--hours=8"]
        done = CliRunner().invoke(app, ["sweep", *shared, *(f"--set={setting}" for setting in settings), *options])
        assert done.exit_code == exit_code, (done.output, done.exception)
        return done.output

    def call(self, function, *arguments, quiet):
        try:
            return function(*arguments)
        except ExceptionGroup as e:
            raise find_first_error(e) from None

    def list_asked(self, name, set_name):
        ids = RunFolder.read(self.folder / name).statistics["run"]["split"][set_name]
        return [request.cycle for request in self.requests[name] if request.task.id in ids]

    @asynccontextmanager
    async def set_up_run(self, config, prepared, folder, sheet, quiet, deadline, *_):
        name = folder.path.name
        self.started.append(name)
        if config.training.learning_rate == 0.5:
            raise RunStopped("the loss is not a number")

        def answer(request, _):
            if request.for_training and self.interrupts == name and request.cycle == 2:
                raise CutOff
            self.requests.setdefault(name, []).append(request)
            has_learnt = generator.adapter and config.training.learning_rate in self.learning_rates
            return "good" if request.for_training or has_learnt else "bad"

        generator = Following(answer)
        folder.load()
        folder.statistics["run"]["base"] = prepared.start.base_dir
        raft_setup._record_identity(folder, prepared.identity(config), config, prepared, {})
        provenance = prepared.describe(config)
        with keep_provenance(folder, provenance, prepared.find_changes(folder, provenance)):
            actors = (generator, TrustingVerifier(), FakeTrainer())
            yield RaftRun(
                *(config, folder, prepared.training, prepared.held_out, *actors),
                deadline=deadline,
                validation=prepared.validation,
            )


@pytest.fixture
def fake(tmp_path, monkeypatch, home):
    return FakeSweep(tmp_path, monkeypatch)


def test_the_best_by_validation_goes_on_and_only_it_is_tested(fake):
    output = fake.sweep(RATES)

    assert fake.started == ["1-1e-5", "2-2e-4", "3-0.5", "2-2e-4"]
    assert re.search(r"2-2e-4 .* 0% +100%\n1-1e-5 .* 0% +0% +-1.000 \[", output)
    assert "3-0.5: failed: the loss is not a number" in output
    assert "Winner: 2-2e-4, with training.learning_rate=2e-4. The others are significantly behind it" in output
    assert "Better: 100% of 12 held-out tasks" in output

    assert not fake.list_asked("1-1e-5", "test")
    assert 0 in fake.list_asked("1-1e-5", "validation")
    assert 0 not in fake.list_asked("2-2e-4", "validation"), "the starting model's answers are shared"

    # A loser is an ordinary run.
    loser = fake.folder / "1-1e-5"
    assert CliRunner().invoke(app, ["status", str(loser)]).exit_code == 0
    assert CliRunner().invoke(app, ["raft", "train", f"--output={loser}"]).exit_code == 0
    assert fake.list_asked("1-1e-5", "test")


@pytest.mark.long
def test_an_interrupted_sweep_resumes_when_moved_and_never_chooses_twice(fake):
    fake.interrupts = "2-2e-4"
    fake.learning_rates = {1e-5, 2e-4}
    fake.sweep(RATES, exit_code=1)
    assert "holds another sweep" in fake.sweep("--try=training.learning_rate=1e-5,2e-4", exit_code=2)

    fake.folder = fake.folder.rename(fake.folder.with_name("moved"))
    fake.interrupts, fake.started = None, []
    output = fake.sweep(RATES)
    assert fake.started == ["2-2e-4", "3-0.5", "1-1e-5"]
    assert "Validation cannot tell it from 2-2e-4" in output
    for requests in fake.requests.values():
        assert len({request.id for request in requests}) == len(requests), "an answer was sampled twice"

    fake.started = []
    assert "Winner: 1-1e-5" in fake.sweep(RATES)
    assert fake.started == ["1-1e-5"]


def test_a_trial_ends_at_its_time_and_another_model_is_measured_itself(fake, monkeypatch):
    monkeypatch.setattr(job, "TRAINING_SHARE", 0.0)
    monkeypatch.setattr(job, "MIN_TRAINING_S", 0.0)
    other = shutil.copytree(fake.model, fake.model.with_name("other"))
    fake.sweep(f"--model={other}")

    trials = json.loads((fake.folder / "sweep.json").read_text())["trials"]
    assert {name: trial["updates"] for name, trial in trials.items()} == {"1-model": 1, "2-other": 1}
    assert 0 in fake.list_asked("2-other", "validation")
    assert RunFolder.read(fake.folder / "1-model").cycle(2)["complete"]


def test_a_trial_that_the_deadline_cuts_short_is_not_compared(fake, monkeypatch):
    monkeypatch.setattr(RaftRun, "get_training_deadline", lambda *_, **__: Deadline.after(0))
    assert "the time ended during the trial of 1-1e-5" in fake.sweep(RATES, exit_code=3)
    assert json.loads((fake.folder / "sweep.json").read_text())["trials"] == {}


def test_bad_requests_are_refused_before_anything_starts(fake):
    for options, words in (
        ([], "say what to try"),
        (["--try=seed=1,2"], "seed cannot be tried"),
        (["--try=prompts=a.jsonl,b.jsonl"], "prompts is tried, and also set"),
        (["--try=verifier=gcc,clang"], "verifier.type cannot be tried"),
        (["--try=generation.max_new_tokens=8,16"], "cannot be tried"),
        (["--try=raft.partial_credit=true,false"], "cannot be tried"),
        (["--try=learning_rate=1e-5,1e-4"], "did you mean 'training.learning_rate'"),
        (["--try=lora.r=8,many"], "lora.r: "),
        (["--try=lora.r=8"], "needs two values"),
        (["--try=lora.r=8,8"], "would be tried twice"),
        (["--try=lora.r"], "needs key=value,value"),
        ([f"--try=lora.{key}={list(range(1, 10))}" for key in ("r", "alpha")], "81 combinations"),
        ([f"--model={fake.model}-missing"], "model-missing"),
    ):
        assert words in " ".join(fake.sweep(*options, exit_code=2).split()), options
    assert not fake.started
    assert not list(fake.folder.glob("*"))


def test_too_little_time_is_refused_with_the_time_that_would_do(tmp_path, home):
    done = CliRunner().invoke(app, ["sweep", RATES, "--hours=0.1", f"--output={tmp_path}"])
    assert done.exit_code == 2
    assert "--hours 0.2 or more" in " ".join(done.output.split())
