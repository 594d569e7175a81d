"""TRACER: programs of a first course in C that fail to compile because of one line, each with its student's fix.

By Ahmed, Kumar, Karkare, Kar and Gulwani (2018), who collected them with Prutor (Das et al., 2016); Apache-2.0. All
three splits come from the set's file of single-line test programs.
"""

from __future__ import annotations

import csv
import io
import logging
import random
import re
import zipfile
import zlib
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.progress import log_progress
from haloforge.core.records import LineRepair, Task
from haloforge.data.hub import fetch_pinned_files
from haloforge.data.likeness import group_near_duplicates
from haloforge.data.repair_prompts import write_prompt
from haloforge.judge.api.importers import straighten_quotes
from haloforge.judge.api.repairs import LineRepairVerifier, remove_comments, split_tokens
from haloforge.judge.api.tasks import Row, format_prompt_row

log = logging.getLogger("haloforge")

REPOSITORY = "umairzahmed/tracer"
COMMIT = "e41270832927a12f40e8001e79b6b701b7decae9"
URL = f"https://raw.githubusercontent.com/{REPOSITORY}/{COMMIT}/data/dataset/singleL"
ARCHIVE = "singleL_Test.zip"
TABLE = "singleL_Test.csv"
SHA256 = {ARCHIVE: "e80fe6aaa71c09df3f242b1e17568e38230ca96e5f6776efeda2eebb8a8adf08"}

SPLITS = ("train", "dev", "test")
SIZES = {"dev": 200, "test": 500}
RESERVED = {"dev": 230, "test": 560}
"""How many programs are reserved for each split before gcc checks them.

Another version of gcc may thus drop other programs, but never moves one to another split.
"""
MAX_LINE_CHARACTERS = 90
"""Longer lines make long answers, which are slow to sample."""
_FIRST_ERROR = re.compile(r"^main\.c:\d+:\d+: (?:fatal )?error: (.*)", re.M)


class _Submission(NamedTuple):
    """A row of the set."""

    id: str
    broken: str
    fixed: str


def read_split(split: str, given: Path | None) -> Iterator[Row]:
    """Yield the tasks of a split. Only those of dev and test have the student's fix.

    Args:
        given: the set's archive, or a folder with it. None fetches it.

    Raises:
        BadInput: the archive cannot be fetched or read, or is not this dataset's.
        MissingTool: gcc or the sandbox is missing.
    """
    for id_, repair in _read_repairs(split, given):
        yield _make_row(id_, replace(repair, human_fix=None) if split == "train" else repair)


def read_with_fixes(split: str, given: Path | None) -> Iterator[Row]:
    """Like `read_split`, but with the student's fix as the reference, for SFT."""
    for id_, repair in _read_repairs(split, given):
        yield _make_row(id_, repair) | {"reference": repair.human_fix}


def _make_row(id_: str, repair: LineRepair) -> Row:
    task = Task(f"repairs/{id_}", write_prompt(repair), "c", tests_kind="line_repair", repair=repair)
    return format_prompt_row(task)


def _read_repairs(split: str, input_path: Path | None) -> Iterator[tuple[str, LineRepair]]:
    """Yield the id and the repair of each program of a split whose error and fix this machine's gcc confirms."""
    verifier = LineRepairVerifier()
    verifier.prepare(["c"])

    submissions = _read_submissions(input_path or fetch_pinned_files("TRACER", URL, COMMIT, SHA256))
    candidates = _choose_split(_list_distinct_repairs(submissions), split)
    log.info("gcc checks up to %d programs, before and after their fix", len(candidates))

    count = 0
    for id_, repair in log_progress(candidates, "checked", "programs"):
        compiler_error = _confirm_error(repair, verifier)
        if compiler_error is None:
            continue
        yield id_, replace(repair, compiler_error=compiler_error)
        count += 1
        if count == SIZES.get(split):
            return
    if split in SIZES:
        log.warning("this gcc confirms only %d of the %d tasks of %s", count, SIZES[split], split)


def _read_submissions(input_path: Path) -> list[_Submission]:
    """Return the set's rows in a fixed random order."""
    archive = input_path / ARCHIVE if input_path.is_dir() else input_path
    try:
        with zipfile.ZipFile(archive) as files:
            table = files.read(TABLE).decode("utf-8")
        rows = csv.DictReader(io.StringIO(table, newline=""), restval="")
        submissions = [_Submission(row["id"], row["sourceText"], row["targetText"]) for row in rows]
    except (OSError, KeyError, UnicodeDecodeError, zipfile.BadZipFile, zlib.error, csv.Error) as e:
        raise BadInput(f"cannot read {archive} ({e}); expected {ARCHIVE} of {REPOSITORY}, or a folder with it") from e

    random.Random(1).shuffle(submissions)
    return submissions


def _list_distinct_repairs(submissions: Sequence[_Submission]) -> list[tuple[str, LineRepair]]:
    """Keep the first of near-duplicate programs, and the first of equal broken lines.

    So neither these splits nor those that a run draws from `train` have such a pair on both sides.
    """
    groups = group_near_duplicates([submission.broken for submission in submissions])
    seen_groups: set[int] = set()
    seen_lines: set[tuple[str, ...]] = set()
    distinct = []

    for submission, group in zip(submissions, groups, strict=True):
        repair = _find_repair(submission)
        if repair is None:
            continue
        line = tuple(split_tokens(repair.line))
        if group not in seen_groups and line not in seen_lines:
            distinct.append((submission.id, repair))
        seen_groups.add(group)
        seen_lines.add(line)
    return distinct


def _find_repair(submission: _Submission) -> LineRepair | None:
    """Return the student's edit, if it changes the code of one short line and neither adds nor deletes that line."""
    before = submission.broken.splitlines()
    after = submission.fixed.splitlines()
    if len(before) != len(after):
        return None

    changed = []
    for index, (old, new) in enumerate(zip(before, after, strict=True)):
        if old != new and split_tokens(old) != split_tokens(new):
            changed.append(index)
    if len(changed) != 1:
        return None

    (index,) = changed
    line = before[index].strip()
    fix = after[index].strip()
    if not split_tokens(line) or not split_tokens(fix) or len(line) > MAX_LINE_CHARACTERS:
        return None
    return LineRepair("\n".join(before), line_number=index + 1, human_fix=remove_comments(fix).strip())


def _choose_split(repairs: list[tuple[str, LineRepair]], split: str) -> list[tuple[str, LineRepair]]:
    train_start = RESERVED["dev"]
    train_end = len(repairs) - RESERVED["test"]
    if train_end <= train_start:
        raise BadInput(f"{TABLE} has only {len(repairs)} usable programs; expected the file of {REPOSITORY}")
    return {"dev": repairs[:train_start], "train": repairs[train_start:train_end], "test": repairs[train_end:]}[split]


def _confirm_error(repair: LineRepair, verifier: LineRepairVerifier) -> str | None:
    """Return gcc's first error, or None unless the program fails without the fix and compiles with it."""
    broken = verifier.compile(repair.program)
    fixed = verifier.compile(repair.replace_line(repair.human_fix or ""))
    if broken.ended_by or fixed.ended_by:
        # Leaving the program out would make the split depend on how busy the machine is.
        raise RunStopped(f"gcc did not finish a small program ({broken.ended_by or fixed.ended_by}); try again")

    error = _FIRST_ERROR.search(broken.stderr.decode(errors="replace"))
    if error is None or not fixed.ok:
        return None
    return straighten_quotes(error[1])
