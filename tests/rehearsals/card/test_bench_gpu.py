"""`make bench-gpu`, with a tiny model and its tasks in place of each input."""

from __future__ import annotations

import itertools
import json
import shutil
import tempfile

import pytest

from benchmarks.gpu import inputs
from benchmarks.gpu.parts import INPUTS, PARTS, PEERS_CARD_BYTES
from tests.rehearsals.card.conftest import TINY_CONFIG
from tests.rehearsals.card.machine import CHECKOUT

pytestmark = [pytest.mark.long, pytest.mark.timeout(3000), pytest.mark.xdist_group("actors")]

JOBS = ("demo", "repairs", "7b", "7b-24gb")
PEERS = ("trl-7b", "trl-repairs", "script-repairs", "script-7b")


def provide_inputs(folder, small_base, task_count):
    model = shutil.copytree(small_base / "base", folder / inputs.SMALL_MODEL)
    (folder / inputs.WIDE_MODEL).symlink_to(model)
    # The peers stop only at the tokenizer's end token, which in granite also ends a turn.
    settings = json.loads((model / "tokenizer_config.json").read_text())
    (model / "tokenizer_config.json").write_text(json.dumps(settings | {"eos_token": "<|im_end|>"}))

    rows = itertools.cycle(map(json.loads, (small_base / "prompts.jsonl").read_text().splitlines()))
    cases = [[{"input": f"{number}\n", "output": f"{2 * number}\n"}] for number in range(1, task_count + 1)]
    lines = [json.dumps(next(rows) | {"tests": tests}) + "\n" for tests in cases]  # equal tasks would count as one
    for name in (inputs.REPAIRS, inputs.FUNCTIONS):
        (folder / name).write_text("".join(lines))
    shutil.copy(small_base / "heldout.jsonl", folder / inputs.DEV_REPAIRS)

    config = TINY_CONFIG.replace("raft: {", "raft: {num_cycles: 1, ")
    for name in ("base", "prompts.jsonl", "heldout.jsonl"):
        config = config.replace(f": {name}", f": {small_base / name}")
    (folder / inputs.DEMO).write_text(config)


@pytest.mark.parametrize("part", [*JOBS, *PEERS, "rounding"])
def test_a_part_runs_alone_and_writes_its_figures(machine, small_base, part):
    results = machine.folder / "results"
    provide_inputs(results / INPUTS, small_base, task_count=64 if part in PEERS else 6)  # TRL needs a whole step's
    machine.card_mib = PEERS_CARD_BYTES // 2**20 + 4096 if part in ("trl-7b", "script-7b") else 26624
    with tempfile.TemporaryDirectory() as short_path:  # for Ray's sockets
        machine.variables = {"HOME": str(machine.folder), "RAY_TMPDIR": short_path, "PYTHONPATH": str(CHECKOUT)}
        machine.run("python", "-m", "benchmarks.bench_gpu", results, part, "--minutes=100")
    report = (results / "report.md").read_text()
    print(report)

    answers = json.loads(report.rpartition("```json\n")[2].removesuffix("```\n"))["answers"]
    figures = answers[PARTS[part].title]
    assert figures.keys().isdisjoint(("failed", "not finished", "not tried"))
    assert str(machine.folder) not in report
    if part in JOBS:
        assert 0 < figures["GiB used at most"] <= figures["GiB planned"]
    if part == "7b-24gb":
        assert figures["GiB planned"] <= 24
    if part == "rounding":
        assert figures["steps 9 to 40"].endswith("arrives")
    else:
        assert figures["time sheet, seconds"]["train"] > 0
        assert figures["sampled tokens a second"] > 0
        assert figures["trained tokens a second"] > 0
    if part.endswith("repairs"):
        assert len(figures["dev tasks solved, %"]) > 1
