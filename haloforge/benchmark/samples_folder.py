"""The folder beside a result file, with its samples, their verdicts, and the record of what both depend on."""

from __future__ import annotations

import logging
import shutil
from collections.abc import Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.files import RowFile, format_json_line, stop_on_disk_error, write_text
from haloforge.judge.api.provenance import Changes, Provenance, record_data_files
from haloforge.model.metadata import read_json_object
from haloforge.run.folders import layouts
from haloforge.run.folders.output import OutputFolder

log = logging.getLogger("haloforge")

RECORD_FILE = layouts.BENCHMARK_SAMPLES.record
SAMPLES_FILE = "samples.jsonl"
VERDICTS_FILE = "verified.jsonl"
BLANK_PREFIX = "blank_"
"""Begins the names of the files with the answers to white images, and their ids in the log of requests."""
REQUESTS_FILE = "requests.jsonl"
_PROMPT_DIGESTS = "prompt_digests"
"""Beside the record: each task's share of `prompts`, so that a changed task costs only its own samples."""
_HIDDEN_FIELDS = "hidden_fields"


def find_samples_folder(result: Path) -> Path:
    """Return the folder with a result file's samples and verdicts."""
    return result.with_name(f"{result.stem}.samples")


class SamplesFolder(OutputFolder):
    """The samples and verdicts of one result file."""

    LAYOUT = layouts.BENCHMARK_SAMPLES

    def __init__(self, result: Path) -> None:
        super().__init__(find_samples_folder(result))
        self._result = result

    def migrate(self) -> None:
        if self.LAYOUT.has_record(self.path):
            migrations.BENCHMARK_SAMPLES.migrate(self.path / RECORD_FILE)

    def read_provenance(self) -> Provenance | None:
        """Return the record of the stored samples, or None if there is none."""
        record = self._read_record()
        return Provenance.from_json(record) if record else None

    def read_hidden_fields(self) -> tuple[str, ...]:
        """Return the fields of rows that the stored samples' prompts do not show, as `read_prompts` takes them."""
        return tuple(self._read_record().get(_HIDDEN_FIELDS, ()))

    def _read_record(self) -> dict[str, Any]:
        """Raises BadInput if it has a newer format."""
        record = read_json_object(self.path / RECORD_FILE)
        return record and migrations.BENCHMARK_SAMPLES.upgrade(record, self.path / RECORD_FILE)

    def list_outdated_tasks(self, changes: Changes, prompt_digests: Mapping[str, str]) -> set[str]:
        """Return the ids of the tasks whose stored samples are not valid after these changes."""
        if not changes.outdates_answers:
            return set()

        sampled = {row["prompt_id"] for row in RowFile(self.path / SAMPLES_FILE).read()}
        if any(part in changes for part in ("model", "prompt_form", "tools")):
            return sampled
        stored_digests = self._read_record()[_PROMPT_DIGESTS]
        return {id_ for id_ in sampled if id_ not in stored_digests or stored_digests[id_] != prompt_digests.get(id_)}

    @contextmanager
    def renew(self, current: Provenance, changes: Changes, prompt_digests: Mapping[str, str]) -> Iterator[Provenance]:
        """Set aside what the changes outdate, and keep the record of the block's measurement. Yield that record."""
        stored = self.read_provenance()
        beside = {_PROMPT_DIGESTS: prompt_digests, _HIDDEN_FIELDS: self.read_hidden_fields()}
        if changes:
            self._set_aside_outdated(changes, self.list_outdated_tasks(changes, prompt_digests))
        elif stored:
            current = replace(current, data_files=stored.data_files)

        def save() -> None:
            self.write_json(RECORD_FILE, migrations.BENCHMARK_SAMPLES.stamp(current.to_json() | beside))

        # The record is saved last, so the next command repeats a renewal that was interrupted.
        save()
        with record_data_files(current.data_files, save):
            yield current

    def _set_aside_outdated(self, changes: Changes, outdated_tasks: Collection[str]) -> None:
        samples_files = list(self.path.glob(f"*{SAMPLES_FILE}"))
        if not samples_files:
            return

        earlier = self.path / layouts.EARLIER_REWARDS_FOLDER
        into = earlier / str(len(list(earlier.glob("*"))) + 1)
        with stop_on_disk_error(self.path):
            into.mkdir(parents=True)
            shutil.copy(self.path / RECORD_FILE, into)
            for file in filter(Path.exists, [self._result, *self.path.glob(f"*{VERDICTS_FILE}")]):
                shutil.move(file, into)

            if outdated_tasks:
                for file in (*samples_files, *self.path.glob(REQUESTS_FILE)):
                    shutil.copy(file, into)
                for file in samples_files:
                    valid_rows = (row for row in RowFile(file).read() if row["prompt_id"] not in outdated_tasks)
                    write_text(file, "".join(map(format_json_line, valid_rows)))

        action = "the stored answers are scored again"
        if outdated_tasks:
            action = f"the model is measured again (tasks with outdated answers: {len(outdated_tasks)})"
        log.warning("%s since the last command, so %s; what that replaces is in %s", changes.describe(), action, into)
