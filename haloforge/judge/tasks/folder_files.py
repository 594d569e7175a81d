"""What the readers of task folders share: listing files, and reading statements, test cases and solutions."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.texts import decode_text, detect_encoding, read_any_text
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.tasks.files import MAX_ROW_BYTES, Row

MAX_FOLDER_FILES = 1_000_000
_PREFERRED_LANGUAGES = ("cpp", "c", "python")
"""A reference solution is taken in one of these, if there is a choice: every machine has their tools."""


def list_files(root: Path) -> list[Path]:
    """List the files in and below the folder, except hidden ones, in the order of `sort_paths`."""
    files = []
    for folder, subfolders, names in os.walk(root):
        subfolders[:] = [name for name in subfolders if not name.startswith((".", "__"))]
        files += [Path(folder, name) for name in names if not name.startswith(".")]
        if len(files) > MAX_FOLDER_FILES:
            raise BadInput(f"the folder {root} has more than {MAX_FOLDER_FILES:,} files; name a smaller one")
    return sort_paths(files)


def sort_paths(files: Iterable[Path]) -> list[Path]:
    """Sort by name. Numbers in names count by value: 2 before 10."""
    return sorted(files, key=lambda path: re.sub(r"\d+", lambda number: number[0].zfill(20), str(path)))


def read_cases(pairs: Sequence[tuple[Path, Path]]) -> list[Row]:
    """Read (input file, output file) pairs as test cases. Raises BadInput, OSError."""
    for file in (file for pair in pairs for file in pair):
        if not file.is_file():
            raise BadInput(f"{file} is missing; each input file needs a file with its expected output")
    if sum(file.stat().st_size for pair in pairs for file in pair) > MAX_ROW_BYTES:
        raise BadInput(f"its test cases have more than {MAX_ROW_BYTES >> 30} GiB")
    return [{"input": read_source(given), "output": read_source(expected)} for given, expected in pairs]


def read_source(file: Path) -> str:
    """Read a program or a test case as Linux expects it: without Windows's line ends and byte order mark.

    Bytes that are not UTF-8 are replaced. Old programs often have them in comments, where they do not matter.
    """
    data = file.read_bytes()
    has_mark = data.startswith((b"\xff\xfe", b"\xfe\xff")) or detect_encoding(data[:8]) == "utf-8-sig"
    text = decode_text(data, "test", file) if has_mark else data.decode("utf-8", "replace")
    return text.replace("\r\n", "\n")


def read_statement(file: Path) -> str:
    """Read a task's text, in any usual encoding. Raises BadInput if it is empty."""
    text = re.sub(r"\r\n?", "\n", read_any_text(file, "statement"))
    if not text.strip():
        raise BadInput(f"the statement {file} is empty")
    return text


def find_language(file: Path) -> str | None:
    """Return the language of a source file, or None for any other file, such as a header."""
    is_header = file.suffix in (".h", ".hh", ".hpp")
    return None if is_header or not file.is_file() else parse_language(file.suffix.removeprefix("."))


def read_references(solutions: Sequence[Path]) -> Row:
    """Return the fields with these solutions, as code blocks whose tags name their languages. The task names none."""
    blocks: dict[str, list[str]] = {}
    for file in solutions:
        if language := find_language(file):
            blocks.setdefault(language, []).append(f"```{language}\n{read_source(file).rstrip()}\n```")

    reference = next((blocks[language][0] for language in _PREFERRED_LANGUAGES if language in blocks), None)
    others = [block for same_language in blocks.values() for block in same_language if block != reference]
    return {"reference": reference, "other_references": others} if reference else {}
