"""The four functions, for real, one after the other in a Jupyter kernel."""

from __future__ import annotations

import os

import pytest

pytestmark = [pytest.mark.long, pytest.mark.xdist_group("runs")]


@pytest.fixture
def run_cell(small_base):
    """Runs code in a new kernel, and returns what it has printed."""
    from jupyter_client.manager import start_new_kernel

    environment = {name: value for name, value in os.environ.items() if name != "RAY_ADDRESS"}
    manager, client = start_new_kernel(startup_timeout=300, cwd=str(small_base), env=environment)

    def run(code):
        printed = []
        reply = client.execute_interactive(code, output_hook=lambda said: printed.append(said["content"].get("text")))
        output = "".join(filter(None, printed))
        assert reply["content"]["status"] == "ok", "\n".join([output[-4000:], *reply["content"]["traceback"]])
        return output

    yield run
    client.stop_channels()
    manager.shutdown_kernel()


def test_a_notebook_fine_tunes_runs_raft_evaluates_and_exports(run_cell):
    run_cell("""
import asyncio, json, sys
from haloforge import evaluate_model, export_model, train_raft, train_sft
assert asyncio.get_running_loop() and not {"torch", "ray"} & set(sys.modules)
from datasets import Dataset

def read(name):
    return [json.loads(line) for line in open(name)]

def ends_its_statements(completion, task):
    return task.metadata["mark"] in completion

tasks = [{"prompt": row["prompt"], "mark": "n * 2);"} for row in read("prompts.jsonl")]
held_out = [{"prompt": row["prompt"], "mark": "n * 2);"} for row in read("heldout.jsonl")]
# What the SFT has trained on cannot be held out afterwards.
rows = [row for row in read("data.jsonl") if row["prompt"] not in {task["prompt"] for task in held_out}]
""")
    printed = run_cell("""
sft = train_sft(model="base", tasks=Dataset.from_list(rows), output_dir="nb/sft", training={"epochs": 1})
assert (sft.model_path / "adapter_config.json").exists() and sft.statistics["finished"]
""")
    assert "Ray: started here" in printed
    printed = run_cell("""
import ray
from haloforge.actors.ray_internals import prevent_usage_reports
with prevent_usage_reports():
    ray.init(address="local", include_dashboard=False)
raft = train_raft(
    "run.yaml", model=sft.model_path, tasks=tasks, eval_tasks=held_out, verifier=ends_its_statements,
    output_dir="nb/raft", raft={"num_cycles": 1},
)
cycle = raft.statistics["cycles"][1]
assert 0 < cycle["pass_rate"] < 1 and cycle["trained"] and cycle["levels"] == {"custom": 24}, cycle
assert (raft.model_path / "adapter_model.safetensors").exists()
assert ray.get(ray.remote(lambda: 7).remote()) == 7, "the caller's Ray lives on"
""")
    assert "Ray: using the running cluster" in printed
    assert "best cycle: 1" in printed
    run_cell("""
measured = evaluate_model(raft.output, held_out, verifier=ends_its_statements, config="run.yaml")
assert measured.statistics["greedy"] == cycle["eval"]["heldout"]["greedy"] and measured.output.exists()
ray.shutdown()
exported = export_model(raft.output, "merged", "nb/merged", check=False)
assert (exported.model_path / "config.json").exists()
""")
