"""Reads and writes files of tasks or SFT rows, and finds the rows that leak evaluation data."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from haloforge.core.files import format_json_line, hold_output, replace_file, replace_files
from haloforge.core.ownership import remember_written, require_own_file, was_written
from haloforge.core.progress import log_progress
from haloforge.data.overlap import Leak, find_leaks
from haloforge.judge.api.importers import (
    extract_question,
    extract_questions,
    find_base_folder,
    find_source,
    read_placed_rows,
    rebase_row,
)
from haloforge.judge.api.tasks import Row

SPLIT_COMMAND = "data split"


def write_rows(path: Path, rows: Iterable[Row], folder: Path) -> None:
    """Write rows atomically, rebasing their relative paths from `folder` to the new file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with replace_file(path) as file:
        file.writelines(_format_lines(path, rows, folder))


def write_selections(
    selections: Mapping[Path, Sequence[Row]], command: str, inputs: Sequence[Path], optional: Sequence[Path] = ()
) -> None:
    """Write each selection of the rows of the first input to its file.

    Args:
        optional: files that the command writes only sometimes. An earlier one would not fit the new files: an old
            validation.jsonl shares rows with a new train.jsonl. So it is removed, unless the user has changed it.

    Raises:
        BadInput: a file would replace an input, or rows that the command did not write, or another command is writing
            it. No file is written then.
    """
    folder = find_base_folder(inputs[0])

    def is_ours(file: Path) -> bool:
        if was_written(file, command):
            return True
        # The note may lie in another HALOFORGE_HOME, and writing the same rows again loses nothing.
        return file.read_bytes() == "".join(_format_lines(file, selections[file], folder)).encode()

    with contextlib.ExitStack() as held:
        for file in selections:
            held.enter_context(hold_output(file))
            require_own_file(file, is_ours, inputs)

        replace_files(
            {
                file: _format_lines(file, log_progress(rows, f"{file.name}: wrote"), folder)
                for file, rows in selections.items()
            }
        )
        for file in selections:
            remember_written(file, command)

        real_inputs = {file.resolve() for file in inputs}
        for file in set(optional) - set(selections):
            if file.is_file() and was_written(file, command) and file.resolve() not in real_inputs:
                file.unlink()


def _format_lines(path: Path, rows: Iterable[Row], folder: Path) -> Iterator[str]:
    return (format_json_line(rebase_row(row, folder, path)) for row in rows)


def find_leaking_rows(rows: Sequence[Row], folder: Path, against: Iterable[str], words: int) -> dict[int, Leak]:
    """Return, by row number, the leaks between the rows' questions and these datasets or files."""
    questions = []
    row_numbers = []
    for number, row in enumerate(log_progress(rows, "imported")):
        for question in extract_questions(row, folder):
            questions.append(question)
            row_numbers.append(number)

    leaks = find_leaks(questions, read_measured_texts(against), words)
    return {row_numbers[leak.text_index]: leak for leak in leaks}


def read_measured_texts(names: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Yield (name, question) for each row of these evaluation datasets and files."""
    from haloforge.data.prepare import list_questions
    from haloforge.data.sets import SETS

    for name in names:
        if name in SETS:
            yield from list_questions(name)
        else:
            path = find_source(name, "what it is compared with")
            folder = find_base_folder(path)
            for place, row in read_placed_rows(path):
                yield f"{path.name}, {place}", extract_question(row, folder)
