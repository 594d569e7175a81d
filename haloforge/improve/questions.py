"""Writes the tasks of `haloforge improve --database`, with the state of the database that all its steps use."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

from haloforge.core.files import stop_on_write_error
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.judge.languages.sql.databases import find_snapshot, store_database
from haloforge.judge.tasks.prompts import write_prompts


def write_sql_tasks(questions: Path, shown: ShownDatabase, output: Path, kept: Path, allow_weak: bool) -> None:
    """Write the tasks, and a snapshot as `kept`, so that the owner may go on writing. Raises BadInput."""
    if shown.path.is_file():  # Spider and BIRD have a folder
        snapshot = find_snapshot(str(shown.path), store_database(shown.path)[0])
        with stop_on_write_error(kept):
            kept.touch(0o600)
            shutil.copyfile(snapshot, kept)
        shown = replace(shown, path=kept)
    write_prompts(output, read_questions(questions, shown, allow_weak))
