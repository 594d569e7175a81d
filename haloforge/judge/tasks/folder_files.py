"""What the readers of task folders share: listing files, and reading statements, test cases and solutions."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.texts import decode_text, detect_encoding, read_any_text
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.tasks.files import MAX_ROW_BYTES, Row

MAX_FOLDER_FILES = 1_000_000
_PREFERRED_LANGUAGES = ("cpp", "c", "python")
"""A reference solution is taken in one of these, if there is a choice: every machine has their tools."""


def list_files(root: Path) -> list[Path]:
    """List the files in and below the folder, except hidden ones. Numbers in names count by value: 2 before 10."""
    files = []
    for folder, subfolders, names in os.walk(root):
        subfolders[:] = [name for name in subfolders if not name.startswith((".", "__"))]
        files += [Path(folder, name) for name in names if not name.startswith(".")]
        if len(files) > MAX_FOLDER_FILES:
            raise BadInput(f"the folder {root} has more than {MAX_FOLDER_FILES:,} files; name a smaller one")
    return sorted(files, key=lambda path: re.sub(r"\d+", lambda number: number[0].zfill(20), str(path)))


def read_cases(pairs: Sequence[tuple[Path, Path]]) -> list[Row]:
    """Read (input file, output file) pairs as test cases. Raises BadInput, OSError."""
    for file in (file for pair in pairs for file in pair):
        if not file.is_file():
            raise BadInput(f"{file} is missing; each input file needs a file with its expected output")
    if sum(file.stat().st_size for pair in pairs for file in pair) > MAX_ROW_BYTES:
        raise BadInput(f"its test cases have more than {MAX_ROW_BYTES >> 30} GiB")
    return [{"input": _read_case_file(given), "output": _read_case_file(expected)} for given, expected in pairs]


def _read_case_file(file: Path) -> str:
    """Read a file as a program on Linux expects it: without Windows's line ends and byte order mark."""
    data = file.read_bytes()
    has_mark = data.startswith((b"\xff\xfe", b"\xfe\xff")) or detect_encoding(data[:8]) == "utf-8-sig"
    text = decode_text(data, "test", file) if has_mark else data.decode("utf-8", "surrogateescape")
    return text.replace("\r\n", "\n")


def read_statement(file: Path) -> str:
    """Read a task's text, in any usual encoding. Raises BadInput if it is empty."""
    text = re.sub(r"\r\n?", "\n", read_any_text(file, "statement"))
    if not text.strip():
        raise BadInput(f"the statement {file} is empty")
    return text


def read_source(file: Path) -> str:
    """Read a program. Old ones often have comments in some other encoding than UTF-8, which do not matter."""
    return _read_case_file(file).encode(errors="replace").decode()


def find_language(file: Path) -> str | None:
    """Return the language of a source file, or None for any other file, such as a header."""
    is_header = file.suffix in (".h", ".hh", ".hpp")
    return None if is_header or not file.is_file() else parse_language(file.suffix.removeprefix("."))


def read_reference(solutions: Sequence[Path]) -> str | None:
    """Return one of these solutions as a code block, whose tag names its language. The task itself names none."""
    for language in _PREFERRED_LANGUAGES:
        for file in solutions:
            if find_language(file) == language:
                return f"```{language}\n{read_source(file).rstrip()}\n```"
    return None
