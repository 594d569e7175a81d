"""The share and the line that say how far a whole run is."""

from __future__ import annotations

import os
import subprocess
import sys

from haloforge.progress.stages import Stage
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.overview import Overview


def test_share_and_time_left_are_those_of_the_whole_run(tmp_path):
    folder, now, published = RunFolder(tmp_path), [0.0], []
    folder.cycle(0)["eval"] = {"a": {"greedy": 0.1, "prompts": 30}, "b": {"greedy": 0.5, "prompts": 10}}
    folder.cycle(1)["eval"] = {"a": {"greedy": 0.5, "prompts": 30}, "b": {"greedy": 0.5, "prompts": 10}}
    folder.statistics["best_cycle"] = 1
    overview = Overview(folder, 1000, None, lambda *both: published.append(both))
    with overview.during(Stage("evaluate", 1, 4, total=40, clock=lambda: now[0])) as stage:
        stage.done, now[0] = 40, 60.0
    with overview.during(Stage("learn", 2, 4, update=3, updates=10, total=1000, clock=lambda: now[0])) as stage:
        stage.done, now[0] = 200, 660.0
        overview.tick()
    # 2,800 samples at 3 s each, and three evaluations of a minute
    rates = "held-out tasks solved: 50% after cycle 1, 20% before training"
    assert published == [(0.3, f"cycle 2/4 · learn, update 3/10 · about 2 h 23 min left · {rates}")]


def test_a_jobs_log_keeps_its_line_of_progress_in_place(tmp_path):
    code = (
        "from haloforge.run.reports.overview import PinnedLine;"
        "line = PinnedLine(); print('later', flush=True); line.write('é' * 200); line.write('half'); print('last')"
    )
    (file := tmp_path / "job.log").write_text("Ray's own line\n")
    with file.open("a") as log:
        subprocess.run([sys.executable, "-c", code], stdout=log, env=os.environ | {"RAY_JOB_CONFIG_JSON_ENV_VAR": "{}"})
    first, pinned, *others = file.read_text().splitlines()
    assert (first, pinned[9:].rstrip(), others) == ("Ray's own line", "progress: half", ["later", "last"])
