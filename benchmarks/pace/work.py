"""What a side has sampled and trained on, and where its time went, in the same terms for haloforge and its peers."""

from __future__ import annotations

import json
import time
from dataclasses import asdict, dataclass, field
from itertools import islice
from pathlib import Path

import psutil

from haloforge.progress.time_sheet import WALL_CLOCK, TimeSheet
from haloforge.run.folders.run import TRAINING_FILES, RunFolder

FILE_NAME = "work.json"


@dataclass
class Work:
    sheet: dict[str, float] = field(default_factory=dict)
    """Seconds by part, as a `TimeSheet` counts them."""
    samples: int = 0
    sampled_tokens: int = 0
    trained_tokens: int = 0
    """Of prompts and answers. A prompt counts for each of its answers, also where the trainer computes it once."""
    loop_s: float = 0.0
    """The time of all updates, without the start and without validation."""
    generate_s: float = 0.0
    train_s: float = 0.0
    """Generating and training may overlap, so these two may add up to more than `loop_s`."""


def read_run_work(run: RunFolder) -> Work:
    """Add up the finished updates of a haloforge run."""
    work = Work(run.statistics["run"]["seconds"])
    for cycle in range(1, len(run.statistics["cycles"]) + 1):
        updates = run.read_updates([cycle])
        for update in updates:
            work.samples += sum(update["prompts"].values())
            work.sampled_tokens += update["tokens"]
            work.loop_s += update["seconds"]["updates"]
            work.generate_s += update["seconds"]["generate"]
            work.train_s += update["seconds"]["train"]

        # The file may go on with the samples of an update that did not finish.
        kept_rows = islice(run.rows(cycle, "kept").read(), sum(update["kept"] for update in updates))
        kept = {row["id"] for row in kept_rows}
        for row in run.rows(cycle, TRAINING_FILES.samples).read():
            if row["id"] in kept:
                work.trained_tokens += len(row["prompt_token_ids"]) + len(row["token_ids"])
    return work


def open_peer_sheet() -> TimeSheet:
    """Return a time sheet that begins when this process began, so that its imports count as its start."""
    sheet = TimeSheet()
    age_s = time.time() - psutil.Process().create_time()
    sheet.carry_over({"start": age_s, WALL_CLOCK: age_s})
    return sheet


def write_peer_work(folder: Path, work: Work, sheet: TimeSheet) -> None:
    """Store a peer's counts with its times. A peer does one thing at a time, so its sheet has them all."""
    work.sheet = sheet.read()
    work.loop_s = work.sheet[WALL_CLOCK] - work.sheet["start"]
    work.generate_s = work.sheet.get("generate", 0.0)
    work.train_s = work.sheet.get("train", 0.0)
    folder.mkdir(parents=True, exist_ok=True)
    (folder / FILE_NAME).write_text(json.dumps(asdict(work)))


def read_peer_work(folder: Path) -> Work:
    return Work(**json.loads((folder / FILE_NAME).read_text()))
