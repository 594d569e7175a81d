"""Reads and writes files of tasks or SFT rows, and extracts their questions."""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.files import format_json_line, hold_output, replace_file, replace_files
from haloforge.core.ownership import remember_written, require_own_file, was_written
from haloforge.core.records import Task
from haloforge.data.overlap import Leak, find_leaks
from haloforge.judge.api.importers import (
    add_solution,
    find_base_folder,
    find_source,
    is_sql_row,
    list_images,
    parse_prompt,
    parse_sft_row,
    parse_task,
    read_placed_rows,
    rebase_row,
)
from haloforge.judge.api.tasks import Row, get_subject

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

        replace_files({file: _format_lines(file, rows, folder) for file, rows in selections.items()})
        for file in selections:
            remember_written(file, command)

        real_inputs = {file.resolve() for file in inputs}
        for file in set(optional) - set(selections):
            if file.is_file() and was_written(file, command) and file.resolve() not in real_inputs:
                file.unlink()


def _format_lines(path: Path, rows: Iterable[Row], folder: Path) -> Iterator[str]:
    return (format_json_line(rebase_row(row, folder, path)) for row in rows)


def extract_question(row: Row, folder: Path = Path()) -> str:
    """Return what a row asks: the first question of a conversation, the text of a prompt, or a plain text.

    A row with images is identified by them, because training on one question about an image leaks its content.

    Args:
        folder: where the row's images are, if it names them by relative paths.
    """
    return _list_questions(row, folder)[0]


def _list_questions(row: Row, folder: Path) -> list[str]:
    if images := list_images(row, folder):
        return [get_subject(Task("", "", images=images))]
    with contextlib.suppress(BadInput):  # SFT rows may name a database that is not on this machine
        if is_sql_row(row):
            return [get_subject(parse_task(row, folder))]
    with contextlib.suppress(BadInput):
        if answers := list(parse_sft_row(row)):
            last = answers[-1]
            earlier_questions = [turn.text for turn in last.before if turn.role == "user"]
            return [*earlier_questions, last.prompt or last.family]
    return [get_subject(parse_task(row, folder, keep_unread=True))]


def parse_for_grouping(row: Row, folder: Path) -> Task:
    """Return a task as a run reads it. An SFT row becomes its first question, with its answer as the reference."""
    answers = []
    with contextlib.suppress(BadInput):
        answers = list(parse_sft_row(row))
    with contextlib.suppress(BadInput):
        task = parse_prompt(row, folder, keep_unread=True)
        if task.has_checks or add_solution(task).reference or not answers:
            return task
    return Task("", extract_question(row, folder), reference=answers[0].completion if answers else None)


def find_leaking_rows(rows: Sequence[Row], folder: Path, against: Iterable[str], words: int) -> dict[int, Leak]:
    """Return, by row number, the leaks between the rows' questions and these datasets or files."""
    questions = []
    row_numbers = []
    for number, row in enumerate(rows):
        for question in _list_questions(row, folder):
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
