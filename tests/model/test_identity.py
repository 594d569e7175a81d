"""A run and a benchmark keep their samples only with the weights that made them, also in an earlier release."""

from __future__ import annotations

import json

import pytest

from haloforge.benchmark import local
from haloforge.benchmark.definition import Benchmark
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.migrations.models import fingerprint_by_sizes
from tests.support.tiny_models import build_model, change_last_weight

WARNING = "knew weights only by their size"


@pytest.fixture
def model(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    row = {"prompt": "Print 1 in Python.", "language": "python", "tests": [{"input": "", "output": "1"}]}
    (tmp_path / "tasks.jsonl").write_text(json.dumps(row) + "\n")
    return build_model(tmp_path / "model")


def test_a_run_resumes_only_with_its_weights(model, caplog):
    resolved = raft.resolve_config(None, {"model.name": "model", "prompts": "tasks.jsonl", "output_dir": "run"})
    config, prepared, folder = raft._check_inputs(resolved, fresh=False)
    folder.path.mkdir()

    def resume(**stored):
        folder.statistics["run"]["identity"] = identity | stored
        folder.save()
        raft.dry_run(resolved)

    identity = prepared.identity(config)
    resume()
    assert WARNING not in caplog.text
    resume(start_digest=fingerprint_by_sizes(model))
    assert WARNING in caplog.text
    with pytest.raises(BadInput, match="start_digest"):
        resume(start_digest="0" * 16)
    change_last_weight(model)
    with pytest.raises(BadInput, match="start_digest"):
        resume()


def test_a_benchmark_of_an_earlier_release_resumes_and_from_then_on_knows_its_weights(model, monkeypatch, caplog):
    async def draw_nothing(*_):
        return [], [], {}, "float32"

    monkeypatch.setattr(local, "_sample_and_verify", draw_nothing)
    tasks = {task.id: task for task in read_prompts("tasks.jsonl")}
    benchmark = Benchmark(RaftConfig(generation={"max_new_tokens": 8}), "tasks", tasks, model.parent / "result.json")
    local.measure_local_model(benchmark, "model", fresh=False, quiet=True)
    file = model.parent / "result.samples/identity.json"
    released = {"start": fingerprint_by_sizes(model), "tasks": benchmark.digest}
    file.write_text(json.dumps(json.loads(file.read_text())["prompt_form"] | released))
    samples = file.with_name("samples.jsonl")
    samples.write_text(json.dumps({"prompt_id": next(iter(tasks))}) + "\n")

    local.measure_local_model(benchmark, "model", fresh=False, quiet=True)
    assert WARNING in caplog.text
    assert samples.read_text()
    change_last_weight(model)
    local.measure_local_model(benchmark, "model", fresh=False, quiet=True)
    assert "the model has changed" in caplog.text
    assert not samples.read_text()
