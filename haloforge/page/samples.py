"""The judged samples of a run, numbered in the order in which they were read: the newest cycles come first.

The list only grows, so a browser sends its count and gets the rest. Texts stay on disk until they are requested.
"""

from __future__ import annotations

import math
import sys
from collections import deque
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from operator import attrgetter
from statistics import fmean
from typing import Any, NamedTuple

from haloforge.core.records import ENVIRONMENT_LOST, SCORED, TOO_MANY_CALLS, UNDECIDED, is_abstention
from haloforge.evaluation.verified import solves
from haloforge.migrations.format import Files
from haloforge.page.following import FollowedFile, Stamp, read_stamp
from haloforge.page.tasks import TaskIndex
from haloforge.page.turns import has_failed_call, list_turns
from haloforge.run.folders.damage import Recorded, describe_damage, list_recorded
from haloforge.run.folders.run import RunFolder, VerdictsName, list_verdicts_files
from haloforge.run.folders.statistics import Checkpoint, Statistics
from haloforge.run.reports.failure_messages import describe_failure
from haloforge.run.reports.failures import FailureTally

MAX_SAMPLES = 1_000_000
"""The number of samples at which reading a run stops, because the browser holds a row for each."""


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
    failure: str
    """The message by which its failure is grouped; "" if it has not failed."""
    has_failed_call: bool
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
    """The training samples of one cycle, or the validation or test samples of one checkpoint."""

    name: VerdictsName
    samples: FollowedFile
    verdicts: FollowedFile
    stamps: tuple[Stamp, Stamp] = (None, None)
    unread: bool = True
    by_id: dict[str, tuple[int, str, float, bool, bool]] = field(default_factory=dict)
    """Id → the first fields of its SampleRow."""
    numbers: list[int] = field(default_factory=list)
    damage: str = ""
    checked: tuple[tuple[Stamp, Stamp], Recorded] | None = None
    """The state of the files and of the statistics for which `damage` holds."""

    @property
    def age(self) -> tuple[int, bool, int, int, str]:
        """Sorts sheets from the oldest. A cycle's held-out samples come after its training samples."""
        cycle, update, percent = self.name.checkpoint
        return cycle, self.name.is_held_out, update or 0, percent, self.name.stage


def name_sample(index: str, checkpoint: Checkpoint) -> str:
    """Return a `SampleRow.name`. A cell of the grid has the answers of all checkpoints of its cycle."""
    name = f"{index} after update {checkpoint.update}" if checkpoint.update else index
    return f"{name} at {checkpoint.percent}% strength" if checkpoint.percent < 100 else name


def select_texts(verdict: Mapping[str, Any]) -> dict[str, Any]:
    """Select the verdict's fields that the page shows. The full answer is included only if it is not just the code."""
    program = _get_program(verdict)
    completion = verdict["completion"]
    fields = {name: verdict.get(name) for name in ("status", "reward", "details", "error", "trust")}
    if "episode" in verdict:
        fields["turns"] = list_turns(verdict["episode"])
    return {**fields, "program": program, "whole": None if completion.strip() == program.strip() else completion}


def _get_program(verdict: Mapping[str, Any]) -> str:
    return verdict.get("code") or verdict["completion"]


class SampleIndex:
    """Reads each row of a run folder once."""

    def __init__(self, files: Files) -> None:
        self.rows: list[SampleRow] = []
        self.abstentions: set[int] = set()
        """The numbers of the samples that the user's own reward has declined to judge."""
        self.tasks = TaskIndex()
        self.failures = FailureTally()
        self._files = files
        self._sheets: dict[VerdictsName, _Sheet] = {}
        self._places: list[tuple[FollowedFile, int]] = []
        self._rewards: dict[tuple[int, int], dict[str, float]] = {}
        """The rewards so far, by the task's number and the cycle, and then by the sample's name."""

    @property
    def is_full(self) -> bool:
        return len(self.rows) >= MAX_SAMPLES

    @property
    def has_unread(self) -> bool:
        return not self.is_full and any(sheet.unread for sheet in self._sheets.values())

    def look_for_changes(self) -> bool:
        """Mark the files that have grown. Returns False if rows already read are gone, so the index must be rebuilt."""
        for file, name in list_verdicts_files(self._files).items():
            if name not in self._sheets:
                samples = FollowedFile(self._files, file.replace("verified", "samples"))
                self._sheets[name] = _Sheet(name, samples, FollowedFile(self._files, file))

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
        for sheet in sorted(self._sheets.values(), key=attrgetter("age"), reverse=True):
            if len(self.rows) < count and not self.is_full:
                self._read(sheet, count)

    def get_held_out_stamps(self, cycles: list[int]) -> list[tuple[Stamp, Stamp]]:
        """Return stamps that change if held-out answers arrive after their statistics, as in a folder being copied."""
        tested = [name for name in self._sheets if name.stage == "eval" and name.checkpoint.cycle in cycles]
        return [self._sheets[name].stamps for name in tested]

    def find_damage(self, statistics: Statistics) -> dict[VerdictsName, str]:
        """Describe the damage of each stage that has been read and has any."""
        recorded = list_recorded(statistics)
        read = [sheet for name, sheet in self._sheets.items() if name in recorded and not sheet.unread]
        return {sheet.name: sheet.damage for sheet in read if self._check(sheet, recorded[sheet.name])}

    def describe_test_damage(self, statistics: Statistics, checkpoint: Checkpoint) -> str:
        """Say how the files of a checkpoint's test are damaged; "" if they are not."""
        name = VerdictsName(checkpoint, "eval")
        recorded = list_recorded(statistics).get(name)
        return self._check(self._sheets[name], recorded) if recorded and name in self._sheets else ""

    def _check(self, sheet: _Sheet, recorded: Recorded) -> str:
        """Return the sheet's damage. Its files are read for that only if something has changed."""
        if sheet.checked != (sheet.stamps, recorded):
            sheet.damage = describe_damage(self._files, sheet.verdicts.path.name, sheet.name, recorded)
            sheet.checked = (sheet.stamps, recorded)
        return sheet.damage

    def find_greedy(self, checkpoint: Checkpoint) -> dict[tuple[str, int], int]:
        """Map each held-out task's (id, checksum) to the number of its greedy zero-shot answer, once verified."""
        greedy = {}
        if sheet := self._sheets.get(VerdictsName(checkpoint, "eval")):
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

    def read_searched_text(self, number: int) -> str:
        """Return a sample's program, and its calls and their results. static/source.js has the same for a report."""
        texts = self.read_texts(number)
        return "\n".join([texts["program"], *(f"{title}\n{text}" for title, text, _ in texts.get("turns", ()))])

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
            self.failures.add(sheet.name, row)
            sample = SampleRow(
                *generated,
                cycle=sheet.name.checkpoint.cycle,
                status=sys.intern(row["status"]),
                solved=solved,
                language=language,
                failure=sys.intern(describe_failure(row)),
                has_failed_call=has_failed_call(row),
            )
            self.rows.append(self._add_reward(sample, row["reward"]) if row["status"] == SCORED else sample)

        deque(new_ids, maxlen=0)  # reads the samples that still wait for a verdict
        sheet.unread = False

    def _add_reward(self, sample: SampleRow, reward: float) -> SampleRow:
        rewards = self._rewards.setdefault((sample.task, sample.cycle), {})
        rewards[sample.name] = reward  # a named validation set's answers are in two files
        return sample._replace(reward=reward, mean_reward=fmean(rewards.values()))

    def _read_samples(self, sheet: _Sheet) -> Iterator[str]:
        """Note each new sample in the sheet, and yield its id."""
        for offset, row in sheet.samples.read_new():
            number = self.tasks.find_number(row, sheet.name.is_held_out, (sheet.samples, offset))
            few_shot = bool(row.get("bare_prompt_token_ids"))
            cut_off = row["finish_reason"] not in ("stop", TOO_MANY_CALLS, ENVIRONMENT_LOST)
            name = name_sample(row["id"].rpartition("/")[2], sheet.name.checkpoint)
            sheet.by_id[row["id"]] = (number, name, row["temperature"], few_shot, cut_off)
            yield row["id"]


def _decide_solved(verdict: dict[str, Any], has_checks: bool) -> bool | None:
    if verdict["status"] in (*UNDECIDED, SCORED):
        return None
    return solves(verdict["status"], verdict["metadata"], has_checks)


def read_samples(run: RunFolder) -> SampleIndex:
    """Index what a run folder holds now."""
    samples = SampleIndex(run.files)
    samples.tasks.read_excerpts(run.files)
    samples.look_for_changes()
    return samples
