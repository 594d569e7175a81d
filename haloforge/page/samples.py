"""The judged samples of a run, numbered in the order in which they were read: the newest cycles come first.

The list only grows, so a browser sends its count and gets the rest. Texts stay on disk until they are requested.
"""

from __future__ import annotations

import math
import os
import re
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from statistics import fmean
from typing import Any, NamedTuple

from haloforge.core.records import ENVIRONMENT_LOST, SCORED, TOO_MANY_CALLS, UNDECIDED, is_abstention
from haloforge.evaluation.verified import solves
from haloforge.migrations.format import Files
from haloforge.page.following import FollowedFile, Stamp, read_stamp
from haloforge.page.tasks import TaskIndex
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.reports.skip_reasons import SKIP_REASONS

MAX_SAMPLES = 1_000_000
"""The number of samples at which reading a run stops, because the browser holds a row for each."""
_VERDICTS_FILE = re.compile(r"cycle_(\d+)_(eval_)?verified(?:_at_(\d+))?(?:_scaled_(\d+))?\.jsonl")
"""Matches verdict files such as cycle_3_eval_verified_at_12.jsonl. Groups: cycle, held-out marker, update,
strength of the adapter."""


class SampleRow(NamedTuple):
    """The data that the browser holds for every sample; static/run.js reads the fields in this order."""

    task: int
    name: str
    """Identifies the sample within its task and cycle. A later verdict of the same name replaces a lost one."""
    temperature: float
    few_shot: bool
    cut_off: bool
    cycle: int
    status: str
    solved: bool | None
    """None if the verdict is undecided, or only a reward function's score."""
    language: str
    reward: float | None = None
    """A reward function's number."""
    mean_reward: float | None = None
    """The mean of this reward and the earlier ones of the same task and cycle, which the grid shows."""

    @property
    def score(self) -> float | None:
        """The sample's score in metrics. None if its verdict is undecided."""
        return self.reward if self.solved is None else float(self.solved)


@dataclass
class _Sheet:
    """The training samples of one cycle, or the held-out ones of one checkpoint."""

    cycle: int
    held_out: bool
    update: int
    """0: the cycle's end."""
    percent: int
    samples: FollowedFile
    verdicts: FollowedFile
    stamps: tuple[Stamp, Stamp] = (None, None)
    unread: bool = True
    by_id: dict[str, tuple[int, str, float, bool, bool]] = field(default_factory=dict)
    """Id → the first fields of its SampleRow."""
    numbers: list[int] = field(default_factory=list)


def select_texts(verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Select the verdict's fields that the page shows. The full answer is included only if it is not just the code."""
    program = _get_program(verdict)
    completion = verdict["completion"]
    fields = {name: verdict.get(name) for name in ("status", "reward", "details", "error", "trust")}
    if "episode" in verdict:
        fields["turns"] = list_turns(verdict["episode"])
    return {**fields, "program": program, "whole": None if completion.strip() == program.strip() else completion}


def list_turns(episode: dict[str, Any]) -> list[tuple[str, str]]:
    """Return the title and the text of each step of an episode."""
    turns = [("The environment adds to the prompt", episode["observation"])] if episode["observation"] else []
    for message in episode["messages"]:
        if message["role"] == "tool":
            turns.append((f"Result of {message['name']}", message["content"]))
            continue

        for title, key in (("The model thinks", "reasoning_content"), ("The model writes", "content")):
            if message.get(key):
                turns.append((title, message[key]))
        for call in message.get("tool_calls", ()):
            arguments = call["function"]["arguments"].items()
            turns.append((f"The model calls {call['function']['name']}", "\n".join(f"{k}: {v}" for k, v in arguments)))

    if episode["end"] in (TOO_MANY_CALLS, ENVIRONMENT_LOST):
        turns.append(("The episode", SKIP_REASONS[episode["end"]].description))
    return turns


def _get_program(verdict: Mapping[str, Any]) -> str:
    return verdict.get("code") or verdict["completion"]


class SampleIndex:
    """Reads each row of a run folder once."""

    def __init__(self, files: Files) -> None:
        self.rows: list[SampleRow] = []
        self.abstentions: set[int] = set()
        """The numbers of the samples that the user's own reward has declined to judge."""
        self.tasks = TaskIndex()
        self._files = files
        self._sheets: dict[tuple[int, bool, int, int], _Sheet] = {}
        self._places: list[tuple[FollowedFile, int]] = []
        self._rewards: dict[tuple[int, int], list[float]] = {}
        """The rewards so far, by the task's number and the cycle."""

    @property
    def is_full(self) -> bool:
        return len(self.rows) >= MAX_SAMPLES

    @property
    def has_unread(self) -> bool:
        return not self.is_full and any(sheet.unread for sheet in self._sheets.values())

    def look_for_changes(self) -> bool:
        """Mark the files that have grown. Returns False if rows already read are gone, so the index must be rebuilt."""
        folder = self._files.folder
        names = os.listdir(folder) if folder.is_dir() else []
        for name in (*names, *self._files.changes):
            match = _VERDICTS_FILE.fullmatch(name)
            if not match:
                continue
            cycle, held_out, update, percent = match.groups()
            key = (int(cycle), bool(held_out), int(update or 0), int(percent or 100))
            if key not in self._sheets:
                samples = FollowedFile(self._files, name.replace("verified", "samples"))
                self._sheets[key] = _Sheet(*key, samples, FollowedFile(self._files, name))

        for sheet in self._sheets.values():
            stamps = (read_stamp(sheet.samples.path), read_stamp(sheet.verdicts.path))
            if stamps != sheet.stamps:
                if sheet.by_id and (sheet.samples.is_replaced() or sheet.verdicts.is_replaced()):
                    return False
                sheet.stamps = stamps
                sheet.unread = True
        return True

    def read_until(self, count: int) -> None:
        """Read until `count` samples are known, or none are left."""
        for key in sorted(self._sheets, reverse=True):
            if len(self.rows) < count and not self.is_full:
                self._read(self._sheets[key], count)

    def get_held_out_stamps(self, cycles: list[int]) -> list[tuple[Stamp, Stamp]]:
        """Return stamps that change if held-out answers arrive after their statistics, as in a folder being copied."""
        return [sheet.stamps for sheet in self._sheets.values() if sheet.held_out and sheet.cycle in cycles]

    def find_greedy(self, checkpoint: Checkpoint) -> dict[tuple[str, int], int]:
        """Map each held-out task's (id, checksum) to the number of its greedy zero-shot answer, once verified."""
        greedy = {}
        if sheet := self._sheets.get((checkpoint.cycle, True, checkpoint.update or 0, checkpoint.percent)):
            self._read(sheet)
            for number in sheet.numbers:
                row = self.rows[number]
                if row.temperature == 0 and not row.few_shot:
                    task = self.tasks.rows[row.task]
                    greedy[task.id, task.checksum] = number
        return greedy

    def read_texts(self, number: int) -> dict[str, Any]:
        file, offset = self._places[number]
        return select_texts(file.read_at(offset))

    def search(self, text: str, start: int, end: int) -> list[int]:
        """Return the sample numbers in `range(start, end)` whose program contains the text, ignoring case."""
        needle = text.lower()
        places = enumerate(self._places[start:end], start)
        return [number for number, (file, offset) in places if needle in _get_program(file.read_at(offset)).lower()]

    def _read(self, sheet: _Sheet, until: float = math.inf) -> None:
        if not sheet.unread:
            return

        # A lazy iterator: testing `in` on it reads the samples file only as far as that id.
        new_ids = self._read_samples(sheet)
        for offset, row in sheet.verdicts.read_new():
            if len(self.rows) >= until:
                return
            if row["id"] not in sheet.by_id and row["id"] not in new_ids:  # advances `new_ids` up to this row's sample
                break  # its sample was written a moment ago, or has not been copied yet

            generated = sheet.by_id[row["id"]]
            task = self.tasks.rows[generated[0]]
            language = sys.intern(str(row["metadata"].get("language") or task.language))
            solved = _decide_solved(row, bool(task.has_checks))
            if is_abstention(row["status"], row.get("trust")):
                self.abstentions.add(len(self.rows))
            sheet.numbers.append(len(self.rows))
            self._places.append((sheet.verdicts, offset))
            sample = SampleRow(*generated, sheet.cycle, sys.intern(row["status"]), solved, language)
            self.rows.append(self._add_reward(sample, row["reward"]) if row["status"] == SCORED else sample)

        deque(new_ids, maxlen=0)  # reads the samples that still wait for a verdict
        sheet.unread = False

    def _add_reward(self, sample: SampleRow, reward: float) -> SampleRow:
        rewards = self._rewards.setdefault((sample.task, sample.cycle), [])
        rewards.append(reward)
        return sample._replace(reward=reward, mean_reward=fmean(rewards))

    def _read_samples(self, sheet: _Sheet) -> Iterator[str]:
        """Note each new sample in the sheet, and yield its id."""
        for offset, row in sheet.samples.read_new():
            number = self.tasks.find_number(row, sheet.held_out, (sheet.samples, offset))
            few_shot = bool(row.get("bare_prompt_token_ids"))
            cut_off = row["finish_reason"] not in ("stop", TOO_MANY_CALLS, ENVIRONMENT_LOST)
            name = row["id"].rpartition("/")[2] + (f" after update {sheet.update}" if sheet.update else "")
            name += f" at {sheet.percent}% strength" if sheet.percent < 100 else ""
            sheet.by_id[row["id"]] = (number, name, row["temperature"], few_shot, cut_off)
            yield row["id"]


def _decide_solved(verdict: dict[str, Any], has_checks: bool) -> bool | None:
    if verdict["status"] in (*UNDECIDED, SCORED):
        return None
    return solves(verdict["status"], verdict["metadata"], has_checks)
