"""`haloforge improve` in one process: its jobs and the run's loop are real, but the model and the export are fakes."""

from __future__ import annotations

import json
import random
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

from haloforge.benchmark import job as benchmarks
from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped, find_first_error
from haloforge.export import job as exports
from haloforge.improve import exporting, steps
from haloforge.improve.folder import ImproveFolder
from haloforge.improve.pipeline import improve
from haloforge.improve.request import Request
from haloforge.jobs import raft_setup
from haloforge.run.loop.remeasuring import keep_provenance
from haloforge.run.loop.run import RaftRun
from tests.support.fake_runs import Scaling
from tests.support.fakes import FakeTrainer, FakeVerifier, judged
from tests.support.small_project import write_files
from tests.support.tiny_models import build_model
from tests.support.whole_runs import CASES, PHRASES


def write_tasks(file, count, language="c", **more):
    """The small base's one task, in unlike words."""
    words, chance = sorted({*" ".join(PHRASES[1:]).split()}), random.Random(0)
    rows = [
        {"prompt": " ".join(chance.sample(words, 4)), "language": language, "tests": CASES, **more}
        for _ in range(count)
    ]
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return file


class TrustingVerifier(FakeVerifier):
    """Also passes references and a teacher's answers."""

    async def verify(self, sample, task):
        return await super().verify(sample if sample.text.startswith("bad") else replace(sample, text="good"), task)


class FakeImprove:
    def __init__(self, place, monkeypatch):
        self.folder = place / "My Night"
        self.source = write_tasks(place / "tasks.jsonl", 40)
        self.model = build_model(place / "model")
        self.called = []
        """The jobs that were started, in order."""
        self.fails = set()
        """The jobs that fail: run, the name of a result, or the format or quantisation of an export."""
        self.crashes_in_cycle = None
        self.learns = True
        self.training_share = 2 / 3
        """The share of the training samples that pass."""
        self.forgets_above = 10
        """An adapter with a larger alpha fails all general tasks. At full strength it has 10."""
        self.requests, self.exported = [], {}

        monkeypatch.setattr(steps, "call_in_child", self.call)
        monkeypatch.setattr(raft_setup, "set_up_run", self.set_up_run)
        monkeypatch.setattr(benchmarks, "measure_model", self.measure)
        monkeypatch.setattr(exports, "export_model", self.export)
        monkeypatch.setattr(exporting, "check_export_needs", lambda *_: None)
        monkeypatch.setenv("HF_HUB_OFFLINE", "1")

    def improve(self, hours=8, teacher=None, **settings):
        settings = {
            "model.name": str(self.model),
            "raft.num_cycles": 2,
            "raft.prompts_per_update": "all",
            "raft.samples_per_prompt": 2,
            **settings,
        }
        folder = ImproveFolder(self.folder)
        with folder.hold():
            return improve(Request(self.source, settings, teacher=teacher), folder, Deadline.after(3600 * hours))

    def call(self, work, **_):
        try:
            return work()
        except ExceptionGroup as e:
            raise find_first_error(e) from None

    def start(self, job, *other_names):
        self.called.append(job)
        if self.fails & {job, *other_names}:
            raise RunStopped("out of memory")

    @asynccontextmanager
    async def set_up_run(self, config, prepared, folder, sheet, quiet, deadline, *_):
        self.start(folder.path.name)

        def answer(request, _):
            self.requests.append(request)
            if request.for_training:
                if request.cycle == self.crashes_in_cycle:
                    raise RunStopped("killed")
                return "good" if request.seed % 3 < 3 * self.training_share else "bad"
            if request.task.id not in prepared.training | prepared.measured_tasks:
                return "bad" if generator.adapter and generator.alpha > self.forgets_above else "good"
            return "good" if bool(generator.adapter) == self.learns else "bad"

        generator = Scaling(answer)
        folder.load()
        folder.statistics["run"]["base"] = prepared.start.base_dir
        raft_setup._record_identity(folder, prepared.identity(config), config, prepared, {})
        provenance = prepared.describe(config)
        with keep_provenance(folder, provenance, prepared.find_changes(folder, provenance)):
            yield RaftRun(
                *(config, folder, prepared.training, prepared.held_out, generator, TrustingVerifier(), FakeTrainer()),
                deadline=deadline,
                references=prepared.references,
                validation=prepared.validation,
                baselines=prepared.baselines,
                general=raft_setup._choose_general_tasks(config, prepared),
            )

    def measure(self, benchmark, model):
        """Every model solves every other task."""
        self.start(benchmark.output.stem)
        write_files(benchmark.folder.path, {"samples.jsonl": ""})
        tasks = enumerate(benchmark.tasks)
        answers = [judged(id_, 0, "passed" if number % 2 else "wrong_answer") for number, id_ in tasks]
        greedy = [replace(answer, sample=replace(answer.sample, temperature=0.0)) for answer in answers]
        measured = benchmarks.Measurement(greedy, {}, provenance=benchmark.describe({}, {}))
        return benchmarks.write_result(benchmark, model, measured)

    def export(self, model, form, output, quantize=None, **options):
        self.start("export", form, quantize)
        self.exported = {"model": Path(model).name, "quantize": quantize, **options}
        Path(output).mkdir()
        for name in ("Modelfile", "m.gguf") if form == "gguf" else ("config.json",):
            Path(output, name).touch()
        if quantize:
            tried = {"F16": 0.5, "Q4_K_M": 0.48} if quantize == "smallest" else {"Q8_0": 0.48}
            figures = {"format": [*tried][-1], "quantize": quantize, "greedy": 0.48, "tried": tried}
            Path(output, "export.json").write_text(json.dumps(figures))
        return Path(output), ""
