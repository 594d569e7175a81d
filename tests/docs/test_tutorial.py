"""The tutorial's commands, with its real model and data, on a few tasks."""

import json
import os
import re
import runpy
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier
from haloforge.run.folders.run import RunFolder
from tests.support.markdown import BLOCK
from tests.support.paths import ROOT
from tests.support.public_sets import require_data
from tests.support.repairs import make_row

PAGE = (ROOT / "docs/getting-started/tutorial.md").read_text()
SCRIPT = "".join(block["text"] for block in BLOCK.finditer(PAGE) if block["kind"] == "sh")
EXAMPLE = make_row('printf("%d" total);')


def test_the_table_of_rewards_is_what_the_verifier_gives():
    table = re.findall(r"^\| `(.+?)` \| (\d) \|", PAGE, re.M)
    verifier = LineRepairVerifier()

    assert len(table) == 3
    for answer, reward in table:
        assert verifier.verify(answer, parse_prompt(EXAMPLE)).reward == int(reward), answer


def test_the_readers_reward_prefers_the_closest_line_that_compiles(tmp_path):
    file = tmp_path / "rewards.py"
    file.write_text(re.search(r"cat > rewards.py <<'END'\n(.*?)^END$", SCRIPT, re.S | re.M)[1])
    closest_fix = runpy.run_path(str(file))["closest_fix"]

    answers = ['```c\nprintf("%d", total);\n```', "total++;", 'printf("%d" total);']
    fixed, replaced, unchanged = closest_fix(answers, [EXAMPLE["program"]] * 3, [EXAMPLE["line_number"]] * 3)
    assert fixed > replaced > unchanged == 0


@pytest.mark.long
@pytest.mark.timeout(3600)  # half an hour on one slow core
@pytest.mark.xdist_group("runs")
def test_the_commands_train_compare_export_and_train_again(tmp_path):
    archive = shlex.quote(str(require_data() / "tracer"))
    small_cache = "--set generation.kv_cache_gib=1"
    script = SCRIPT
    for text, smaller in {
        "--split train": f"--split train --limit 12 --input {archive}",
        "--split test": f"--split test --limit 4 --input {archive}",
        "--hours 1": f"--cycles 1 {small_cache}",
        "--samples 0": f"--samples 0 {small_cache}",
    }.items():
        assert text in script
        script = script.replace(text, smaller)

    environment = {name: value for name, value in os.environ.items() if name not in ("RAY_ADDRESS", "HF_HUB_OFFLINE")}
    environment["PATH"] = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    done = subprocess.run(["bash", "-euc", script], cwd=tmp_path, env=environment, capture_output=True, text=True)
    print(done.stdout)

    assert done.returncode == 0, done.stderr[-4000:]
    assert RunFolder.read(tmp_path / "runs/repairs").cycle(1)["trained"]
    assert "few-shot → trained, 4 common tasks" in done.stdout
    assert "greedy" in json.loads((tmp_path / "repair-model/export.json").read_text())
    assert 'printf("%d"' in done.stdout
    assert 0 < RunFolder.read(tmp_path / "runs/closest").cycle(1)["mean_reward"] < 1
