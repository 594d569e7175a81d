"""Reads folders that have a statement and pairs of input and output files, as teachers and contest sites keep them."""

from __future__ import annotations

import os
import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.judge.importers.folders.folder_files import find_language, read_cases, read_references, read_statement
from haloforge.judge.tasks.values import Row

_INPUT_WORD = re.compile(r"(?<![a-z])in(?:put)?(?P<plural>s)?(?![a-z])", re.I)
"""Matches the word that marks an input: `1.in`, `input01.txt`, `inputs/a.txt`."""
_SURELY_INPUT = re.compile(r".*\.in|in(?:put)?[_-]?\d+\.txt", re.I)
"""Matches the names of files that must have an output file."""
_OUTPUT_WORDS = ("out", "output", "ans", "answer", "expected", "expected_output", "exp", "ok", "sol", "res")
_CASES_FOLDER = re.compile(
    r"(?:(?:public|private|hidden|secret|sample|example|test|data|case|in|input|io|subtask|group)s?[_ -]?)+\d*", re.I
)
"""Matches the name of a subfolder that holds some of a task's cases, and is no task itself."""
_STATEMENT_NAMES = ("statement", "problem", "description", "task", "prompt", "question", "instructions", "readme")
_TEXT_SUFFIXES = (".md", ".txt", ".tex", ".rst", ".html")
_SOLUTION_NAMES = ("solution", "sol", "reference")


def find_inputs(files: Sequence[Path], root: Path) -> dict[Path, dict[Path, Path]]:
    """Map each task's folder to its input files, and each of these to its output file, which may be missing."""
    by_lower_case = _index_by_lower_case(files, root)
    tasks: dict[Path, dict[Path, Path]] = {}
    for name, file in by_lower_case.items():
        if not _INPUT_WORD.search(name) or find_language(file):
            continue
        output_names = _list_output_names(name)
        outputs = [by_lower_case[other] for other in output_names if other in by_lower_case]
        if outputs or _SURELY_INPUT.fullmatch(file.name):
            inputs = tasks.setdefault(_find_task_folder(file, root), {})
            inputs[file] = outputs[0] if outputs else root / output_names[0]

    # A folder without any pair only has a file such as MANIFEST.in.
    return {folder: inputs for folder, inputs in tasks.items() if any(map(os.path.lexists, inputs.values()))}


def _index_by_lower_case(files: Sequence[Path], root: Path) -> dict[str, Path]:
    """Map each relative path, in lower case, to its file. Names such as `A` beside `a` keep their case."""
    parts_by_file = {file: file.relative_to(root).parts for file in files}
    spellings = defaultdict(set)
    for parts in parts_by_file.values():
        for depth, name in enumerate(parts):
            spellings[parts[:depth], name.lower()].add(name)

    index = {}
    for file, parts in parts_by_file.items():
        names = []
        for depth, name in enumerate(parts):
            has_twin = len(spellings[parts[:depth], name.lower()]) > 1
            names.append(name if has_twin else name.lower())
        index["/".join(names)] = file
    return index


def _list_output_names(name: str) -> list[str]:
    """List the paths that an input's output file may have. The word may also be part of a task's own name."""
    starts = [mark.start() for mark in _INPUT_WORD.finditer(name)]
    names = []
    for start in reversed(starts):
        names += [name[:start] + _INPUT_WORD.sub(rf"{word}\g<plural>", name[start:]) for word in _OUTPUT_WORDS]

    # The folder and the suffix may use different words, as in input/1.in and output/1.out.
    return names + [other.removesuffix(".output") + ".out" for other in names if other.endswith(".output")]


def _find_task_folder(input_file: Path, root: Path) -> Path:
    """Return the first folder above the file that has a statement, or whose name does not just say "tests"."""
    folder = input_file.parent
    while folder != root and _CASES_FOLDER.fullmatch(folder.name) and not _find_own_statement(folder):
        folder = folder.parent
    return folder


def index_by_stem(files: Sequence[Path]) -> dict[str, list[Path]]:
    """Group files by their names, in lower case and without the suffix."""
    index: dict[str, list[Path]] = {}
    for file in files:
        index.setdefault(file.stem.lower(), []).append(file)
    return index


def read_task(folder: Path, name: str, inputs: Mapping[Path, Path], by_stem: Mapping[str, list[Path]]) -> Row:
    """Read a task as a row. Raises BadInput, OSError.

    Args:
        inputs: maps each input file to its output file.
        by_stem: the files of all tasks, among which a statement or a solution may be named after this one.
    """
    # Besides the folder's own files, solutions/lab2/ex1.c belongs to tests/lab2/ex1.
    spelled_name = os.path.basename(os.path.abspath(folder))
    own_name = spelled_name.lower()
    namesakes = [file for file in by_stem.get(own_name, ()) if file.parent.name == folder.parent.name]
    namesakes = [file for file in namesakes if file.stem == spelled_name] or namesakes
    own_files = filter(Path.is_file, folder.glob("[!.]*"))
    related = sorted({*own_files, *namesakes} - {*inputs, *inputs.values()})

    solutions = [file for file in related if file.stem.lower() in (*_SOLUTION_NAMES, own_name)]
    sheets = [file for file in by_stem.get(folder.parent.name.lower(), ()) if file.suffix == ".md"]
    return {
        "id": name,
        "prompt": _find_statement(folder, related, sheets),
        "tests": read_cases(list(inputs.items())),
        **read_references([file for file in solutions if _is_model_solution(file, folder)]),
    }


def _is_model_solution(file: Path, folder: Path) -> bool:
    """Whether the path calls the file a solution. A file that only has the task's name may be a stub or a student's."""
    parts = [part for part in file.parts[:-1] if part not in folder.parts]
    return file.stem.lower() in _SOLUTION_NAMES or any(part.lower().startswith(_SOLUTION_NAMES) for part in parts)


def _find_statement(folder: Path, related: Sequence[Path], sheets: Sequence[Path]) -> str:
    """Return the folder's statement, else its only text, else its section of a sheet of exercises."""
    texts = [file for file in related if file.suffix.lower() in _TEXT_SUFFIXES and file.name != "CMakeLists.txt"]
    file = _find_own_statement(folder) or (texts[0] if len(texts) == 1 else None)
    if file:
        return read_statement(file)

    section = re.compile(rf"^(#+) +{re.escape(folder.name)}\b.*?(?=^(?!\1#)#+ |\Z)", re.I | re.M | re.S)
    for sheet in sheets:
        match = section.search(read_statement(sheet))
        if match:
            return match[0].strip() + "\n"
    raise BadInput(
        f"it has test cases, but no statement; expected a file such as {', '.join(_STATEMENT_NAMES[:3])} or README, "
        f"ending in one of {', '.join(_TEXT_SUFFIXES)}"
    )


def _find_own_statement(folder: Path) -> Path | None:
    texts = [file for file in sorted(folder.iterdir()) if file.suffix.lower() in (*_TEXT_SUFFIXES, "")]
    for name in _STATEMENT_NAMES:
        for file in texts:
            if file.name.lower().partition(".")[0] == name and file.is_file():
                return file
    return None
