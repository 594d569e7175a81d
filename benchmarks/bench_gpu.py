"""Measures haloforge and its peers on this machine's GPU, and writes FOLDER/report.md, which you can send us.

    python -m benchmarks.bench_gpu FOLDER [PART …]

The set-up downloads granite-4.0-350m and the repairs, and writes a 7B model of 15 GB. The parts then need no network.
The report is written again as each part ends, and keeps the parts that earlier commands have run.
"""

from __future__ import annotations

import argparse
import json
import shutil
import sys
import time
from collections.abc import Sequence
from dataclasses import asdict
from pathlib import Path

from benchmarks.gpu import inputs, parts
from benchmarks.gpu.parts import CARD, INPUTS, PARTS
from benchmarks.gpu.report import format_value, write_report
from haloforge.core import leash
from haloforge.hardware.measuring import measure_hardware
from haloforge.readiness.machine_report import TIME_WAS_UP, PartOutcome, run_part

MINUTES = 20
PART_SHARE = 0.3
"""The share of the time that a part may take, so that a slow one leaves time for those after it."""


def measure(name: str, folder: Path, seconds: float) -> PartOutcome:
    """Run a part from its beginning, and store its outcome."""
    print(PARTS[name].title, flush=True)
    shutil.rmtree(folder / name, ignore_errors=True)
    (folder / name).mkdir()
    (folder / f"{name}.log").unlink(missing_ok=True)

    token = leash.hold_children()
    arguments = [parts.__name__, name, str(folder), str(seconds)]
    outcome = run_part(PARTS[name].title, arguments, time.monotonic() + seconds, token)
    leash.kill_now(token)  # whatever is left would take the next part's GPU

    (folder / f"{name}.json").write_text(json.dumps(asdict(outcome)))
    for figure, value in outcome.figures.items():
        print(f"  {figure}: {format_value(value)}", flush=True)
    return outcome


def read_outcomes(folder: Path) -> dict[str, PartOutcome]:
    files = {name: folder / f"{name}.json" for name in PARTS}
    return {name: PartOutcome(**json.loads(file.read_text())) for name, file in files.items() if file.exists()}


def measure_in_turn(names: Sequence[str], folder: Path, minutes: float) -> bool:
    """Run the parts as far as the time allows, and return whether none has failed."""
    deadline = time.monotonic() + 60 * minutes
    has_failed = False
    unfinished = []
    for name in names:
        seconds = deadline - time.monotonic()
        if name != names[-1]:
            seconds = min(seconds, PART_SHARE * 60 * minutes)
        if seconds < 2 * parts.STOP_S:
            unfinished.append(name)
            continue

        outcome = measure(name, folder, seconds)
        write_report(folder / "report.md", list(read_outcomes(folder).values()))
        if name == CARD and not outcome.is_answered:
            return False  # no job would run either
        has_failed |= "failed" in outcome.figures
        if "not finished" in outcome.figures:
            unfinished.append(name)

    if unfinished:
        command = f"python -m benchmarks.bench_gpu {folder} {' '.join(unfinished)} --minutes {2 * minutes:g}"
        print(f"{TIME_WAS_UP} for some parts; this runs them: {command}")
    return not has_failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("folder", type=Path)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"{', '.join(PARTS)}; by default all")
    parser.add_argument("--minutes", type=float, default=MINUTES, help="the time for all parts, after the set-up")
    options = parser.parse_args()
    if unknown := [name for name in options.parts if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]}; choose among {', '.join(PARTS)}")
    if not measure_hardware().gpus:
        parser.error("this installation can use no GPU: see `haloforge doctor`, and `make setup PROFILE=cuda` or rocm")

    folder = options.folder.resolve()
    names = [name for name in PARTS if name in (options.parts or PARTS)]
    stored_card = read_outcomes(folder).get(CARD)
    if CARD not in names and not (stored_card and stored_card.is_answered):  # the others' rates stand beside it
        names.insert(0, CARD)
    for name in names:
        inputs.prepare(folder / INPUTS, PARTS[name].inputs)

    has_worked = measure_in_turn(names, folder, options.minutes)
    print(f"the report: {folder / 'report.md'}")
    sys.exit(0 if has_worked else 1)


if __name__ == "__main__":
    main()
