"""`haloforge report`: the page and all its data as one self-contained file.

Texts are compressed in parts, which the page unpacks on demand. Base64 keeps them from closing their script element.
"""

from __future__ import annotations

import base64
import gzip
import itertools
import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.files import replace_file
from haloforge.core.progress import log_progress
from haloforge.core.secrecy import hide_secrets
from haloforge.page.document import render_document
from haloforge.page.updates import make_update
from haloforge.page.watched import WatchedRun, watch_runs

TEXTS_PER_PART = 200


def write_report(folders: Sequence[Path], file: Path) -> None:
    """Write the runs' page as one file. Raises BadInput if a run cannot be read or the file cannot be written."""
    runs = watch_runs(folders)
    updates = [*log_progress(_pack_updates(runs), "read", "parts of the run")]
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        with replace_file(file) as out:
            out.write(render_document(runs, live=False))
            out.writelines(updates)
            out.writelines(_pack_texts(runs))
    except OSError as e:
        raise BadInput(f"cannot write {file}: {e.strerror}; choose another --output") from e


def _pack_updates(runs: Sequence[WatchedRun]) -> Iterator[str]:
    known: list[dict[str, int]] = []
    for number in itertools.count():
        update = make_update(runs, known)
        for run_update in update["runs"]:
            if run_update["now"]["state"] == "unreadable":
                raise BadInput(run_update["now"]["headline"])
        yield _pack(f"update-{number}", {**update, "per_part": TEXTS_PER_PART})
        if not update["more"]:
            return
        known = [run_update["known"] for run_update in update["runs"]]


def _pack_texts(runs: Sequence[WatchedRun]) -> Iterator[str]:
    for run_number, run in enumerate(runs):
        for kind, index in run.indexes.items():
            numbers = log_progress(range(len(index.rows)), "wrote", "samples")
            for part, part_numbers in enumerate(itertools.batched(numbers, TEXTS_PER_PART)):
                texts = [index.read_texts(number) for number in part_numbers]
                yield _pack(f"{kind}-{run_number}-{part}", texts)


def _pack(name: str, value: Any) -> str:
    packed = gzip.compress(json.dumps(hide_secrets(value), separators=(",", ":")).encode(), 6, mtime=0)
    return f'<script type="text/plain" id="packed-{name}">{base64.b64encode(packed).decode()}</script>\n'
