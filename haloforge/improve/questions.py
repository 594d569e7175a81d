"""Writes the tasks of `haloforge improve --database`, with the state of the database that all its steps use."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path

from haloforge.core.files import stop_on_write_error
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.judge.languages.sql.databases import find_snapshot, store_database
from haloforge.judge.tasks.prompts import write_prompts


def write_sql_tasks(questions: Path, database: ShownDatabase | Path, output: Path, allow_weak: bool = False) -> None:
    """Write the tasks, and beside them a snapshot, so that the owner may go on writing. Raises BadInput."""
    shown = ShownDatabase(database) if isinstance(database, Path) else database
    if shown.path.is_file():  # Spider and BIRD have a folder
        snapshot, kept = find_snapshot(str(shown.path), store_database(shown.path)[0]), output.with_suffix(".sqlite")
        with stop_on_write_error(kept):
            kept.touch(0o600)
            shutil.copyfile(snapshot, kept)
        shown = replace(shown, path=kept)
    write_prompts(output, read_questions(questions, shown, allow_weak))
