"""What the readers of task folders share: listing files, and reading statements, test cases and solutions."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.texts import decode_text, read_text
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.sources.files import MAX_ROW_BYTES
from haloforge.judge.tasks.values import Row

MAX_FOLDER_FILES = 1_000_000
_PREFERRED_LANGUAGES = ("cpp", "c", "python")
"""A reference solution is taken in one of these, if there is a choice: every machine has their tools."""


def is_hidden(path: Path) -> bool:
    """Whether a folder is one of those that tools keep for themselves, such as .git, __pycache__ and __MACOSX."""
    return path.name.startswith((".", "__")) or path.name == "lost+found"


def walk_folders(root: Path, skip: Callable[[Path], bool] = is_hidden) -> Iterator[tuple[Path, list[Path]]]:
    """Yield (folder, its files) for `root` and each folder below it, also through symbolic links.

    Pipes and devices are left out, because reading them may never end. A broken link and a folder that cannot be read
    are listed as files, so that they do not vanish: see `explain_gap`.

    Args:
        skip: tells which folders not to enter.

    Raises:
        BadInput: there are too many files.
    """
    entry_count = 0
    # A folder's route has the real paths of `root`, and of each folder that was left through a link on the way to it.
    pending: list[tuple[Path, tuple[Path, ...]]] = [(root, (root.resolve(),))]
    while pending:
        folder, route = pending.pop()
        try:
            entries = list(os.scandir(folder))
        except OSError:
            yield folder.parent, [folder]
            continue

        entry_count += len(entries)
        if entry_count > MAX_FOLDER_FILES:
            raise BadInput(f"the folder {root} has more than {MAX_FOLDER_FILES:,} files; name a smaller one")

        files = []
        for entry in entries:
            path = folder / entry.name
            if not os.path.isdir(path):
                if os.path.isfile(path) or not os.path.exists(path):
                    files.append(path)
            elif skip(path):
                continue
            elif not entry.is_symlink():
                pending.append((path, route))
            elif not _is_loop(path, route):
                pending.append((path, (*route, folder.resolve())))
        yield folder, files


def _is_loop(link: Path, route: Sequence[Path]) -> bool:
    """Whether the link leads to a folder from which it would be reached again."""
    target = link.resolve()
    return any(folder.is_relative_to(target) for folder in (*route, link.parent.resolve()))


def walk_files(root: Path) -> Iterator[Path]:
    """Yield the files of `walk_folders`, except hidden ones."""
    for _, files in walk_folders(root):
        yield from (file for file in files if not file.name.startswith("."))


def list_files(root: Path) -> list[Path]:
    """List the files of `walk_files` in the order of `sort_paths`."""
    return sort_paths(walk_files(root))


def explain_gap(path: Path) -> str:
    """If one of the listed files stands for a folder whose content is unknown, say so. Otherwise return ""."""
    if os.path.isfile(path) or path.suffix[1:].isalpha():  # a broken link such as 1.in is noticed when it is read
        return ""
    if os.path.islink(path) and not os.path.exists(path):
        return f"{path} is a link to {os.readlink(path)}, which does not exist; restore or remove it"
    return f"the folder {path} cannot be read; make it readable, or move it away"


def refuse_gaps(files: Iterable[Path]) -> None:
    """Raise BadInput if any of the listed files may hide input (see `explain_gap`)."""
    for file in files:
        if reason := explain_gap(file):
            raise BadInput(reason)


def drop_aliases(folders: Iterable[Path]) -> set[Path]:
    """Return one path for each real folder, if possible not through a link such as `latest`."""
    by_real_path: dict[Path, Path] = {}
    for folder in sorted(set(folders), key=lambda path: (sum(map(os.path.islink, (path, *path.parents))), path)):
        by_real_path.setdefault(folder.resolve(), folder)
    return set(by_real_path.values())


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
    return [{"input": _read_case(given), "output": _read_case(expected)} for given, expected in pairs]


def _read_case(file: Path) -> str:
    """A program reads and writes bytes, which need not be text. The verifier gets them as they are."""
    return decode_text(file.read_bytes(), "test", file, "surrogateescape").replace("\r\n", "\n")


def read_source(file: Path) -> str:
    """Read a program as Linux expects it: without Windows's line ends and byte order mark."""
    return decode_text(file.read_bytes(), "task", file).replace("\r\n", "\n")


def read_statement(file: Path) -> str:
    """Read a task's text. Raises BadInput if it is empty."""
    text = re.sub(r"\r\n?", "\n", read_text(file, "statement"))
    if not text.strip():
        raise BadInput(f"the statement {file} is empty")
    return text


def find_language(file: Path) -> str | None:
    """Return the language of a source file, or None for any other file, such as a header."""
    is_header = file.suffix in (".h", ".hh", ".hpp")
    return None if is_header or not file.is_file() else parse_language(file.suffix.removeprefix("."))


def read_references(solutions: Sequence[Path], read: Callable[[Path], str] = read_source) -> Row:
    """Return the fields with these solutions, as code blocks whose tags name their languages. The task names none."""
    blocks: dict[str, list[str]] = {}
    for file in solutions:
        if language := find_language(file):
            blocks.setdefault(language, []).append(f"```{language}\n{read(file).rstrip()}\n```")

    reference = next((blocks[language][0] for language in _PREFERRED_LANGUAGES if language in blocks), None)
    others = [block for same_language in blocks.values() for block in same_language if block != reference]
    return {"reference": reference, "other_references": others} if reference else {}
