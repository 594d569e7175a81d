"""The tools `status`, `verdicts` and `stop`. They need only the run folder, so they work for any run."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.assistant.bounds import resolve_run_folder
from haloforge.assistant.driver import DRIVER_LOCK, DRIVER_LOG
from haloforge.assistant.workers import Reply
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import find_lock_holder
from haloforge.core.records import STATUSES
from haloforge.evaluation.rows import parse_verdict_row
from haloforge.judge.api.verdicts import summarise_verdict
from haloforge.progress.listeners import PROGRESS_FILE
from haloforge.run.folders import stopping
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.status import RUN_FOLDER_PATTERNS, is_run_folder, read_status

LAST_ENTRIES = 3
"""A status lists this many recent cycles and warnings, plus the base model's result and the best cycle."""
MAX_LOG_BYTES = 1500
MAX_LISTED_CHARACTERS = 300
MAX_SINGLE_CHARACTERS = 3000
"""Where a sample's texts are truncated: in a list of samples, and when one sample is requested by id."""
PAGE_ROWS = 5


def describe_run(run: str) -> Reply:
    """Return a shortened `haloforge status --json`, or the driver's state if it has not reported progress yet."""
    folder = _find_run(run)
    starting_status = {
        "folder": paths.format_path(folder),
        "state": "starting",
        "headline": "checking and fetching its inputs",
    }
    is_unreported = _find_write_time(folder / DRIVER_LOCK) > _find_write_time(folder / PROGRESS_FILE)
    if is_unreported and find_lock_holder(folder / DRIVER_LOCK):
        return starting_status

    if is_run_folder(folder):
        status = read_status(folder).describe()
        shown_cycles = {0, status["best_cycle"], *(entry["cycle"] for entry in status["results"][-LAST_ENTRIES:])}
        status["results"] = [entry for entry in status["results"] if entry["cycle"] in shown_cycles]
        status["warnings"] = status["warnings"][-LAST_ENTRIES:]
    else:
        status = starting_status | {"state": "stopped", "headline": "ended before it began"}
    if is_unreported and (folder / DRIVER_LOG).exists():
        status["last_start"] = (folder / DRIVER_LOG).read_bytes()[-MAX_LOG_BYTES:].decode(errors="replace").strip()
    return status


def list_verdicts(run: str, cycle: int | None, verdict: str, held_out: bool, page: int, id: str) -> Reply:
    """Return a page of a cycle's samples. They are in verification order, so pages stay stable while the cycle runs."""
    if verdict and verdict not in STATUSES:
        raise BadInput(f"verdict is {verdict!r}; expected one of {', '.join(STATUSES)}")

    folder = RunFolder(_find_run(run))
    file_kind = "eval_verified" if held_out else "verified"
    numbers = (
        file.name.removeprefix("cycle_").removesuffix(f"_{file_kind}.jsonl") for file in folder.path.glob("cycle_*")
    )
    cycles = sorted(int(number) for number in numbers if number.isdecimal())
    if not cycles:
        raise BadInput(f"{run} has no verdicts on {'held-out' if held_out else 'training'} samples yet; ask `status`")
    cycle = cycles[-1] if cycle is None else cycle
    if cycle not in cycles:
        raise BadInput(f"cycle {cycle} has no such verdicts; the first that has is {cycles[0]}, the last {cycles[-1]}")

    rows = folder.rows(cycle, file_kind).read()
    if verdict:
        rows = (row for row in rows if row["status"] == verdict)
    if id:
        rows = (row for row in rows if row["id"] == id)
    describe = partial(_describe_sample, max_length=MAX_SINGLE_CHARACTERS if id else MAX_LISTED_CHARACTERS)
    return {"cycle": cycle, **select_page(rows, page, describe)}


def stop_run(run: str) -> Reply:
    folder = _find_run(run)
    result = stopping.stop_run(folder)
    if result.state == "not_running":  # it may not have locked its folder yet
        result = stopping.stop_run(folder, DRIVER_LOCK)
    return asdict(result)


def _describe_sample(row: dict[str, Any], max_length: int) -> Reply:
    summary = summarise_verdict(parse_verdict_row(row), row["completion"])
    texts = {"reason": summary["reason"], "prompt": row["prompt"], "answer": row["completion"]}
    return {"id": row["id"], **summary, **{name: cut_text(text, max_length) for name, text in texts.items()}}


def _find_run(run: str) -> Path:
    folder = resolve_run_folder(run)
    if is_run_folder(folder) or (folder / DRIVER_LOCK).exists():
        return folder

    candidates = {path for pattern in RUN_FOLDER_PATTERNS for path in Path().glob(pattern)}
    run_folders = sorted(str(path) for path in candidates if is_run_folder(path))
    raise BadInput(f"{run} is not the folder of a RAFT run; found here: {', '.join(run_folders) or 'none'}")


def _find_write_time(file: Path) -> float:
    return file.stat().st_mtime if file.exists() else 0.0


def select_page[RowT](rows: Iterable[RowT], page: int, describe: Callable[[RowT], Reply]) -> Reply:
    """Describe the rows of one page, numbered from 1, and count the rest. Raises BadInput after the last page."""
    page_rows = []
    total = 0
    for total, row in enumerate(rows, start=1):
        if (total - 1) // PAGE_ROWS + 1 == page:
            page_rows.append(describe(row))

    pages = max(1, math.ceil(total / PAGE_ROWS))
    if page > pages:
        raise BadInput(f"page is {page}, and the last one is {pages}")
    return {"total": total, "page": page, "pages": pages, "rows": page_rows}


def cut_text(text: str, max_length: int) -> str:
    return text if len(text) <= max_length else f"{text[:max_length]}… ({len(text) - max_length} more characters)"
