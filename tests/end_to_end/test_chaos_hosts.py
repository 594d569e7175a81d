"""Two engines and two ranks on network hosts that join and are cut off: the run equals that of one host and engine."""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import time
from collections import Counter
from datetime import datetime

import pytest

from tests.support.hosts import HOME, PYTHON, hosts, why_not
from tests.support.whole_runs import ENDLESS, count_cycles, finish, results, wait_until
from tests.two_hosts import Cluster

pytestmark = [
    pytest.mark.long,
    pytest.mark.xdist_group("runs"),
    pytest.mark.timeout(1800),
    pytest.mark.skipif(bool(why_not()), reason=f"no network hosts here: {why_not()}"),
]

RAFT = (
    *(PYTHON, "-m", "haloforge.raft", "--config", "run.yaml", "--quiet", *ENDLESS),
    *("--set=training.ranks=2", "--set=generation.threads=1"),
)


def count_by_node(run):
    cycles = json.loads((run / "raft_statistics.json").read_text())["cycles"]
    return sum((Counter(entry.get("verified_by", {})) for entry in cycles), Counter())


def test_hosts_come_and_go(small_base):
    with hosts(3) as (head, second, third):
        head.run(PYTHON, "-m", "pip", "install", "--quiet", ".")
        shutil.copytree(small_base / "base", head.path(HOME / "base"))
        for name in ("run.yaml", "prompts.jsonl", "heldout.jsonl"):
            shutil.copy(small_base / name, head.path(HOME))
        cluster = Cluster(head, second)
        cluster.start_head()
        cluster.join(cluster.token)
        gcc = third.run("sh", "-c", "command -v g++").strip()
        third.run("mount", "--bind", "/dev/null", gcc)  # its compilers differ, in one that the run does not need

        run, address = head.path(HOME / "stormy"), {"RAY_ADDRESS": f"{head.ip}:6379"}
        argv = head.argv([*RAFT, "--output", run.name], HOME, address)
        process = subprocess.Popen(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

        def read_log():
            return (run / "raft.log").read_text()

        def go_on(more):
            cycles = count_cycles(run) + more
            wait_until(lambda: count_cycles(run) >= cycles, process)

        go_on(1)
        assert f"generator-1 on {second.ip}" in read_log()
        assert (
            json.loads((run / "raft_statistics.json").read_text())["cycles"][1]["swap"]["proof"]["exact"]["workers"]
            == 2
        )

        Cluster(head, third).join(cluster.token)
        joined = time.time()
        wait_until(lambda: count_by_node(run)[third.ip], process)
        admitted = re.search(rf"^(\S+ \S+) INFO node {third.ip} .* passed its test", read_log(), re.M)[1]
        print(f"after join.sh: admitted in {datetime.fromisoformat(admitted).timestamp() - joined:.0f} s,", end=" ")
        print(f"its first cycle complete in {time.time() - joined:.0f} s")
        assert "(box3) has other tools, so its verdicts are cached apart: tools.g++" in read_log()
        go_on(1)

        third.run("ip", "link", "set", "net0", "down")
        go_on(2)
        assert "starting the run again" not in read_log()

        second.run("ip", "link", "set", "net0", "down")
        wait_until(lambda: "starting the run again: generator-1 died" in read_log(), process)
        go_on(1)

        wait_until(lambda: head.run("pkill", "-9", "-e", "-n", "-f", "^ray::Trainer", code=None), process)
        wait_until(lambda: re.search(r"starting the run again: trainer-\d died", read_log()), process)
        go_on(2)

        cycles = count_cycles(run)
        head.run("kill", json.loads((run / "progress.json").read_text())["pid"])
        print(finish(process, 143), f"verdicts of {cycles} cycles: {dict(count_by_node(run))}")
        assert set(count_by_node(run)) == {head.ip, second.ip, third.ip}
        head.run(*RAFT, "--output", "calm", f"--set=raft.num_cycles={cycles}", cwd=HOME, env=address)
        stormy, calm = results(run), results(head.path(HOME / "calm"))
        assert f"cycle_{cycles}_final/adapter_model.safetensors" in calm
        assert [name for name in calm if stormy[name] != calm[name]] == []
