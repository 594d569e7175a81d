"""Measures the working directory that Ray would upload for a job, and refuses one that is too large.

cluster/submit.sh runs `python -m haloforge.actors.working_dir FOLDER` before it submits a job.
"""

from __future__ import annotations

import logging
import sys
from collections.abc import Sequence
from pathlib import Path

from haloforge.actors import ray_internals
from haloforge.core.errors import BadInput
from haloforge.progress.terminal import exit_on_error

log = logging.getLogger("haloforge")

MIB = 2**20
MAX_NAMED_FILES = 5
"""The error names this many of the largest files."""


def check_size(folder: Path, excludes: Sequence[str] = ()) -> str:
    """Describe the number and size of the files to upload. Raises BadInput if they exceed Ray's limit."""
    sizes = ray_internals.list_packed_files(folder, excludes)
    total = sum(sizes.values())
    size_text = f"{len(sizes)} files, {total / MIB:.1f} MiB"
    limit = ray_internals.read_package_limit()
    if total > limit:
        largest = sorted(sizes.items(), key=lambda item: -item[1])[:MAX_NAMED_FILES]
        raise BadInput(
            f"{size_text} would be sent with the job, but Ray sends at most {limit / MIB:.0f} MiB; the "
            "largest are\n  " + "\n  ".join(f"{size / MIB:.1f} MiB  {path}" for path, size in largest) + "\n"
            "  name them in .rayignore, and put models and data under HALOFORGE_HOME of the head node, where jobs "
            "look for their inputs"
        )
    log.info("code to send to the nodes: %s", size_text)
    return size_text


if __name__ == "__main__":
    with exit_on_error(quiet=True):
        print(f"to send from {sys.argv[1]}: {check_size(Path(sys.argv[1]))}")
