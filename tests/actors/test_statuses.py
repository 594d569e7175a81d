"""With a real Ray: the run's figures arrive at the node's metrics port, and actors answer while they work."""

from __future__ import annotations

import asyncio
import json
import re
import subprocess
import sys
import time
import urllib.error
import urllib.request
from dataclasses import asdict
from pathlib import Path

import pytest
import ray

from haloforge.actors.cluster import connect
from haloforge.actors.metrics import COUNTERS, GAUGES, TAGS, RayMetrics
from haloforge.actors.pool import VerifierPool
from haloforge.core.records import PASSED, Case, Sample, Task
from haloforge.hardware.devices import Gpu
from haloforge.progress.stages import Stage
from tests.support.paths import ROOT

pytestmark = pytest.mark.xdist_group("watching")

SLOW = '#include <stdio.h>\n#include <time.h>\nint main(void) { while (clock() < CLOCKS_PER_SEC); puts("1"); }\n'
TASK = Task("one", "print 1", "c", (Case("", "1\n"),))


@pytest.fixture(scope="module")
def cluster():
    """One Ray for all tests of this file."""
    with pytest.MonkeyPatch.context() as environment:
        environment.delenv("RAY_ADDRESS", raising=False)
        with connect("test-watching") as made:
            yield made


def scraped() -> dict[str, list[tuple[dict[str, str], float]]]:
    """The haloforge_ metrics at all export ports of this Ray, found where Prometheus finds them: (tags, value)."""
    session = Path(ray._private.worker._global_node.get_temp_dir_path())
    found: dict[str, list[tuple[dict[str, str], float]]] = {}
    headers = {"Authorization": f"Bearer {(Path.home() / '.ray/auth_token').read_text().strip()}"}
    for group in json.loads((session / "prom_metrics_service_discovery.json").read_text()):
        for target in group["targets"]:
            request = urllib.request.Request(f"http://{target}/metrics", headers=headers)
            try:
                with urllib.request.urlopen(request, timeout=10) as answer:
                    text = answer.read().decode()
            except urllib.error.HTTPError:
                raise
            except OSError:  # Ray names its ports before it opens them
                continue
            for name, tags, value in re.findall(r"^ray_haloforge_(\w+)\{(.*)\} (\S+)$", text, re.MULTILINE):
                found.setdefault(name, []).append((dict(re.findall(r'(\w+)="([^"]*)"', tags)), float(value)))
    return found


@pytest.mark.long
def test_the_figures_of_a_run_arrive_at_the_metrics_port(cluster):
    metrics = RayMetrics("test-metrics")
    stage = Stage("generate & verify", 2, 3, total=100, done=4, cached=4, generated=10)
    stage.statuses.update(passed=4)
    with metrics.during(stage):
        stage.generated, stage.done, stage.tokens, stage.in_flight, stage.waiting = 30, 14, 500, 8, 16
        stage.statuses.update(passed=7, wrong_answer=3)
        metrics.tick()
        stage.statuses.update(wrong_answer=2)
    train = Stage("train", 2, 3, unit="steps", total=9)
    with metrics.during(train):
        train.take_row({"step": 9, "train_loss": 0.25})
    metrics.cycle({"cycle": 2, "kept": 12, "pass_rate": 0.75})
    gpu = Gpu("card", "nvidia", 2**34, 2**34 - 2**30, used_bytes=2**30, busy=0.5)
    metrics.gpus("trainer-0", {"gpus": [asdict(gpu)]})
    expected = {
        ("samples_total", "generate & verify", None): 20,
        ("tokens_total", "generate & verify", None): 500,
        ("verdicts_total", "generate & verify", "passed"): 7,
        ("verdicts_total", "generate & verify", "wrong_answer"): 5,
        ("steps_total", None, None): 9,
        ("cycle", None, None): 2,
        ("kept", None, None): 12,
        ("pass_rate", None, None): 0.75,
        ("train_loss", None, None): 0.25,
        ("gpu_busy", None, None): 0.5,
        ("gpu_memory_bytes", None, None): 2**30,
    }
    deadline = time.monotonic() + 300
    while True:
        found = scraped()
        values = {
            (name, tags.get("stage"), tags.get("status")): value for name, rows in found.items() for tags, value in rows
        }
        if expected.items() <= values.items() or time.monotonic() > deadline:
            break
        time.sleep(1)
    assert {key: values.get(key) for key in expected} == expected
    assert set(found) == {f"{name}_total" for name in COUNTERS} | set(GAUGES)
    assert {tags["run"] for rows in found.values() for tags, _ in rows} == {"test-metrics"}
    ((tags, _),) = found["gpu_busy"]
    assert (tags["actor"], tags["gpu"]) == ("trainer-0", "0")


def test_the_documented_metrics_are_the_ones_there_are():
    text = (ROOT / "docs/reference/outputs.md").read_text()
    documented = re.findall(r"^\| `ray_haloforge_(\w+)` \| (\w+) \| (.*?) \| (.*?) \|$", text, re.MULTILINE)
    expected = [
        (f"{name}_total" if kind == "counter" else name, kind, ", ".join(f"`{t}`" for t in TAGS.get(name, ())), what)
        for kind, family in (("counter", COUNTERS), ("gauge", GAUGES))
        for name, what in family.items()
    ]
    assert documented == expected


ASK = """
import json, sys
from haloforge.actors.statuses import fetch_statuses
print(json.dumps(fetch_statuses(*sys.argv[1:])))
"""


@pytest.mark.long
def test_a_verifier_says_what_it_is_doing_to_another_process_while_it_works(cluster):
    async def play() -> None:
        pool = VerifierPool([cluster.nodes[0]], "execution", {"cpu_s": 60.0})
        await pool.start()
        sample = Sample("1/one/0", "one", 1, 0, SLOW, (1,), (2,), "stop")
        first = await pool.verify(sample, TASK)
        asked = [asyncio.ensure_future(pool.verify(sample, TASK)) for _ in range(12)]
        ask = [sys.executable, "-c", ASK, cluster.address, cluster.namespace]
        answer = await asyncio.to_thread(subprocess.run, ask, capture_output=True, text=True)
        assert not all(a.done() for a in asked), "it was asked too late to be at work"
        ((name, told),) = json.loads(answer.stdout.splitlines()[-1]).items()
        assert re.fullmatch(r"verifier@[\d.]+-0", name)
        assert told["doing"] == "verify 1/one/0"
        assert 0 <= told["since_s"] < 60
        assert 1 <= told["verified"] < 13
        assert told["busy_s"] >= first.wall_s * 0.5
        assert first.status == PASSED
        for call in asked:
            call.cancel()

    asyncio.run(play())
