"""Writes MBXP's tasks in one language for a run: `python -m benchmarks.learning.mbxp go|java|javascript FOLDER`.

The rows stay as they are published. Tasks from 601 upward are for training, and tasks 11 to 510 for testing: all
of JavaScript's, and 200 of the others'.
"""

from __future__ import annotations

import random
import sys
from pathlib import Path

from benchmarks.learning.studies import read_public_set
from haloforge.data.files import write_rows

RELEASES = {"go": "mbxp/mbgp_release_v1.1", "java": "mbxp/mbjp_release_v1.2", "javascript": "mbxp/mbjsp_release_v1.2"}
TEST_TASKS = 200


def main(language: str, folder: Path) -> None:
    published = read_public_set(RELEASES[language], ".jsonl.gz")
    rows = {int(row["task_id"].partition("/")[2]): row for row in published}
    test = [row for number, row in rows.items() if 11 <= number <= 510]
    if language != "javascript":
        test = random.Random(0).sample(test, TEST_TASKS)
    write_rows(folder / "train.jsonl", [row for number, row in rows.items() if number >= 601], folder)
    write_rows(folder / "test.jsonl", test, folder)


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
