"""Groups the tasks that a run still fails by the message of the failure, for `status` and the page.

Training tasks count with the samples of the last cycle that sampled them. Held-out tasks count with the greedy answer
of the selected model. A task counts once for each message, so a group's size is its number of tasks.
"""

from __future__ import annotations

import re
import zlib
from collections import defaultdict
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from haloforge.core.launch import format_command
from haloforge.core.records import SCORED, UNDECIDED
from haloforge.core.secrecy import hide_secrets
from haloforge.run.folders.run import RunFolder, VerdictsName, list_verdicts_files, parse_sample_id
from haloforge.run.folders.statistics import Checkpoint, Statistics, get_best, list_selecting_tasks
from haloforge.run.reports.failure_messages import describe_failure

SetName = Literal["training", "validation", "test"]
SHOWN_GROUPS = 8
"""How many groups of each set `status` and the page show at once."""
NAMED_WORDS = 4
"""How many words of a group's message are in the name of its file."""

_Messages = dict[str, set[str]]
"""Task id → the messages of its failed answers; empty if none has failed."""


@dataclass(frozen=True)
class FailureGroup:
    message: str
    tasks: list[str]


@dataclass(frozen=True)
class FailureSet:
    """The failures among the training, the validation or the test tasks."""

    name: SetName
    title: str
    groups: list[FailureGroup]
    """The largest first."""

    def describe_rest(self) -> str:
        """Say how many groups are not shown; "" if all are."""
        count = len(self.groups) - SHOWN_GROUPS
        return f"and {count:,} more, none of them more frequent" if count > 0 else ""

    def find_tasks(self, text: str) -> list[str]:
        """Return the tasks of the group with this message, or else those of all groups whose message contains it."""
        groups = [group for group in self.groups if group.message == text]
        groups = groups or [group for group in self.groups if text in group.message]
        return sorted({task for group in groups for task in group.tasks})


class FailureTally:
    """Collects verdicts in any order, so that the page can add them as they arrive."""

    def __init__(self) -> None:
        self._training: _Messages = {}
        self._last_cycles: dict[str, int] = {}
        self._held_out: dict[tuple[str, Checkpoint], _Messages] = defaultdict(dict)

    def add(self, file: VerdictsName, verdict: Mapping[str, Any]) -> None:
        if verdict["status"] in (*UNDECIDED, SCORED):
            return
        task, index = parse_sample_id(verdict["id"], file.is_held_out)
        cycle = file.checkpoint.cycle

        if file.is_held_out and index == "0":
            messages = self._held_out[file.stage, file.checkpoint].setdefault(task, set())
        elif not file.is_held_out and cycle >= self._last_cycles.get(task, 0):
            if cycle != self._last_cycles.get(task):
                self._training[task] = set()
                self._last_cycles[task] = cycle
            messages = self._training[task]
        else:
            return

        if message := describe_failure(verdict):
            messages.add(message)

    def get_last_cycle(self, task: str) -> int:
        """Return the cycle whose samples count for a training task."""
        return self._last_cycles[task]

    def list_sets(self, statistics: Statistics, damaged: Collection[VerdictsName] = ()) -> list[FailureSet]:
        """Return the sets in which a task fails. One that counts the verdicts of a damaged stage is left out."""
        # In a cycle that trains on references, the verdicts are of those, and not of the model's answers.
        sft_cycles = {entry["cycle"] for entry in statistics["cycles"] if "references" in entry}
        training = {task: found for task, found in self._training.items() if self._last_cycles[task] not in sft_cycles}

        best = get_best(statistics)
        selecting = list_selecting_tasks(statistics)
        test = {task: found for task, found in self._held_out["eval", best].items() if task not in selecting}

        sets = []
        if all(name.is_held_out for name in damaged):
            sets.append(_group("training", training, "had a failed sample in their last cycle"))
        if VerdictsName(best, "validation") not in damaged:
            sets.append(_group("validation", self._held_out["validation", best], f"fail {best.moment}"))
        if VerdictsName(best, "eval") not in damaged:
            sets.append(_group("test", test, f"fail {best.moment}"))
        return [failures for failures in sets if failures.groups]


def _group(name: SetName, messages_by_task: _Messages, predicate: str) -> FailureSet:
    tasks_by_message = defaultdict(list)
    for task, messages in messages_by_task.items():
        for message in messages:
            tasks_by_message[message].append(task)

    shown = zip(hide_secrets([*tasks_by_message]), tasks_by_message.values(), strict=True)
    groups = [FailureGroup(message, sorted(tasks)) for message, tasks in shown]
    groups.sort(key=lambda group: (-len(group.tasks), group.message))
    failed = sum(1 for messages in messages_by_task.values() if messages)
    return FailureSet(name, f"{failed:,} of {len(messages_by_task):,} {name} tasks {predicate}", groups)


def read_failures(run: RunFolder, damaged: Collection[VerdictsName]) -> list[FailureSet]:
    """Group the failures of a run folder, whose damaged stages `find_damage` has found."""
    tally = FailureTally()
    # The newest cycle comes first, so that no message is made for a verdict that a later one outdates.
    for name, file in sorted(list_verdicts_files(run.files).items(), key=lambda item: -item[1].checkpoint.cycle):
        is_counted = not file.is_held_out or file.checkpoint == run.best
        if is_counted and file not in damaged:
            for verdict in run.find_rows(name).read():
                tally.add(file, verdict)
    return tally.list_sets(run.statistics, damaged)


def format_writing_command(folder: Path, among: SetName, message: str, file: str | None = None) -> str:
    """Format the command that writes a group's tasks, by default to a file of the group's own.

    With "=", a message may begin with a dash.
    """
    options = [f"--failure={message}", "--among", among, "--output", file or _name_file(folder, among, message)]
    return format_command("haloforge", "status", folder, *options)


def _name_file(folder: Path, among: SetName, message: str) -> str:
    """The checksum keeps apart the messages that begin alike, and the groups of two runs."""
    words = re.findall(r"[a-z0-9]+", message.lower())[:NAMED_WORDS]
    checksum = zlib.crc32(f"{folder}\0{message}".encode(errors="replace"))
    return "-".join(["failed", among, *words, f"{checksum:08x}.jsonl"])


def format_failures(sets: list[FailureSet]) -> list[str]:
    """List each set's title, and its largest groups, as in "31 × list index out of range"."""
    lines = []
    for failures in sets:
        lines.append(f"{failures.title}:")
        lines += [f"  {len(group.tasks):,} × {group.message}" for group in failures.groups[:SHOWN_GROUPS]]
        if rest := failures.describe_rest():
            lines.append(f"  {rest}")
    return lines
