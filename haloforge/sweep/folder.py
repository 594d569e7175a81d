"""A sweep's folder: a run folder for each candidate, and sweep.json with the trials and the winner."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import hold_output, stop_on_write_error, write_text
from haloforge.core.ownership import is_json_with
from haloforge.core.sealing import seal_secrets
from haloforge.run.folders.run import RunFolder
from haloforge.sweep.choosing import Trial
from haloforge.sweep.request import Request

RECORD_FILE = "sweep.json"


@dataclass
class SweepFolder:
    path: Path
    request: dict[str, Any]
    """See `Request.describe`."""
    training_s: float
    """How long each candidate trains in its trial."""
    trials: dict[str, Trial] = field(default_factory=dict)
    winner: str | None = None
    """It is chosen once. Choosing again after its test would let the test tasks choose."""

    def save(self) -> None:
        record = asdict(self)
        del record["path"]
        with stop_on_write_error(self.path):
            write_text(self.path / RECORD_FILE, format_json(migrations.SWEEP.stamp(record), indent=1) + "\n")

    def list_measured(self) -> list[str]:
        """List the candidates whose starting model has been validated."""
        names = self.request["candidates"]
        return [name for name in names if RunFolder.read(self.path / name).statistics["checkpoints"]]


@contextmanager
def open_folder(request: Request, training_s: float) -> Iterator[SweepFolder]:
    """Lock the folder, and yield the sweep that it holds or else a new one. Raises BadInput."""
    path = request.output
    file = path / RECORD_FILE
    has_record = is_json_with(file, "request", "trials")
    entries = [entry for entry in path.glob("*") if entry.name != f".{RECORD_FILE}.lock"]
    if not has_record and (path.is_file() or entries):
        raise BadInput(f"{path} is not empty: choose another --output")

    described = json.loads(format_json(seal_secrets(request.describe())))
    with hold_output(file):
        stored = _read_folder(file) if has_record else None
        if not (stored and stored.list_measured()):
            yield SweepFolder(path, described, training_s)
        elif differences := list_differences(stored.request, described):
            listed = "".join(f"\n  {line}" for line in differences)
            raise BadInput(f"{path} holds another sweep; repeat its command, or choose another --output:{listed}")
        else:
            yield stored


def _read_folder(file: Path) -> SweepFolder:
    record, _ = migrations.SWEEP.migrate(file)
    trials = {name: Trial(**trial) for name, trial in record["trials"].items()}
    return SweepFolder(file.parent, record["request"], record["training_s"], trials, record["winner"])
