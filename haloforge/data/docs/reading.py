"""Finds the files of a user's docs, and reads them as sections of bounded length, with secrets hidden."""

from __future__ import annotations

import logging
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.masking.mask import SourceMask
from haloforge.core.paths import format_path
from haloforge.core.texts import decode_text, open_unpacked
from haloforge.data.docs.headings import split_markdown, split_plain_text
from haloforge.judge.api.projects import list_not_ignored

log = logging.getLogger("haloforge")

MAX_DOCS_BYTES = 5_000_000
MAX_SECTION_CHARACTERS = 3000
MAX_LISTED_FILES = 10
_MARKDOWN = (".md", ".markdown", ".mdx")
_PLAIN_TEXT = (".rst", ".rest", ".txt", ".text", ".adoc", "")
"""Any other text file is example code."""
_NO_DOCS = (
    ".env", ".pem", ".key", ".lock", ".log", ".json", ".jsonl", ".csv", ".tsv", ".yaml", ".yml", ".toml", ".ini",
    ".cfg", ".conf", ".properties", ".xml", ".html", ".css", ".svg", ".map", ".ipynb", ".in", ".gz",
)  # fmt: skip
"""Settings, data and generated pages. They are read only if they are named themselves."""
_BUILT_FOLDERS = ("__pycache__", "node_modules", "site-packages", "_build", "_static", "build", "dist")
_ENVIRONMENT_MARKS = ("pyvenv.cfg", "conda-meta")


@dataclass(frozen=True, slots=True)
class Section:
    title: str
    """Its heading after that of its parent, such as "Query > Parameters". Without headings, the file's name."""
    text: str
    source: str
    """The path of its file."""


def read_docs(paths: Iterable[str | Path]) -> list[Section]:
    """Return the sections of these files and folders, without secrets. Raises as `read_files`."""
    return split_files(hide_in_files(read_files(paths), SourceMask()))


def hide_in_files(texts: Mapping[Path, str], mask: SourceMask) -> dict[Path, str]:
    # A key may have its name in a later file, and none in an earlier one. So the mask reads all of them first.
    for file, text in texts.items():
        mask.hide(text, format_path(file))
    return {file: mask.hide(text, format_path(file)) for file, text in texts.items()}


def split_files(texts: Mapping[Path, str]) -> list[Section]:
    return [section for file, text in texts.items() for section in _split_file(file, text)]


def read_files(paths: Iterable[str | Path]) -> dict[Path, str]:
    """Return the texts of these files and folders, in a fixed order. They still have their secrets.

    Raises:
        BadInput: a path is missing, a named file is no text, or the docs are empty or over MAX_DOCS_BYTES.
        MissingTool: a folder is in a repository, and git is not installed.
    """
    roots = [Path(path).expanduser() for path in paths]
    names = ", ".join(map(str, roots))
    texts = {}
    size = 0
    for file in _list_files(roots):
        try:
            text = _read_file(file)
        except BadInput as e:
            if file in roots:
                raise
            log.warning("not read: %s", e)
            continue

        size += len(text.encode())
        if size > MAX_DOCS_BYTES:
            raise BadInput(f"the docs in {names} have over {MAX_DOCS_BYTES // 10**6} MB; name the files that matter")
        texts[file] = text

    has_section = any(next(_split_file(file, text), None) for file, text in texts.items())
    if not has_section:
        raise BadInput(f"there is no text in {names}; expected Markdown, reStructuredText, plain text or example code")
    return texts


def _list_files(roots: list[Path]) -> list[Path]:
    """List each file once, even if several roots have it."""
    files: dict[Path, Path] = {}
    for root in roots:
        if not root.exists():
            raise BadInput(f"the docs {root} do not exist; expected a file or a folder")
        for file in _drop_ignored(root, list(_walk(root))) if root.is_dir() else [root]:
            files.setdefault(file.resolve(), file)
    return list(files.values())


def _drop_ignored(root: Path, files: list[Path]) -> list[Path]:
    """Leave out what git ignores: that is where people keep their logins and their customers' data."""
    is_in_repository = any((folder / ".git").exists() for folder in (root, *root.resolve().parents))
    if not (is_in_repository or shutil.which("git")):
        return files

    not_ignored = list_not_ignored(root)
    ignored = [format_path(file) for file in files if file not in not_ignored]
    if ignored:
        ellipsis = ", …" if len(ignored) > MAX_LISTED_FILES else ""
        log.warning("not read, as git ignores them: %s%s", ", ".join(ignored[:MAX_LISTED_FILES]), ellipsis)
    return [file for file in files if file in not_ignored]


def _walk(root: Path) -> Iterator[Path]:
    for folder, subfolders, names in os.walk(root):
        subfolders[:] = sorted(name for name in subfolders if _may_hold_docs(Path(folder, name)))
        # The README comes first, because the docs' beginning serves as their overview.
        for name in sorted(names, key=lambda name: (not name.lower().startswith(("readme", "index")), name)):
            file = Path(folder, name)
            if _is_docs_file(file):
                yield file


def _may_hold_docs(folder: Path) -> bool:
    if folder.name.startswith(".") or folder.name in _BUILT_FOLDERS or folder.suffix == ".egg-info":
        return False
    return not any(os.path.exists(folder / mark) for mark in _ENVIRONMENT_MARKS)


def _is_docs_file(file: Path) -> bool:
    # A link may lead to a file that the user did not mean to send.
    if file.name.startswith(".") or file.is_symlink() or not file.is_file():
        return False
    if not file.suffix:  # such as Makefile, credentials or id_rsa
        return file.name.upper() == "README"
    if file.suffix.lower() in _NO_DOCS or not os.access(file, os.R_OK):
        return False

    with file.open("rb") as content:
        head = content.read(4096)
    return b"\0" not in head or head.startswith((b"\xff\xfe", b"\xfe\xff"))  # UTF-16 has zeros too


def _read_file(file: Path) -> str:
    with open_unpacked(file, "docs") as content:
        data = content.read(MAX_DOCS_BYTES + 1)
    if len(data) > MAX_DOCS_BYTES:
        raise BadInput(f"the docs file {file} has over {MAX_DOCS_BYTES // 10**6} MB; keep the part that matters")

    text = decode_text(data, "docs", file)
    if "\0" in text:
        raise BadInput(f"the docs file {file} is binary; expected text")
    return text.replace("\r\n", "\n").replace("\r", "\n")


def _split_file(file: Path, text: str) -> Iterator[Section]:
    suffix = file.suffix.lower()
    if suffix in _MARKDOWN:
        chapters = split_markdown(text)
    elif suffix in _PLAIN_TEXT:
        chapters = split_plain_text(text)
    else:
        chapters = [("", text)]

    for title, body in chapters:
        pieces = _split_long_text(body)
        for number, piece in enumerate(pieces, 1):
            part = f" (part {number})" if len(pieces) > 1 else ""
            yield Section(f"{title or file.name}{part}", piece, str(file))


def _split_long_text(text: str) -> list[str]:
    """Cut a text into pieces of similar length, if possible between paragraphs and outside code fences."""
    text = text.strip("\n").rstrip()
    pieces = []
    start = 0
    while (remaining := len(text) - start) > MAX_SECTION_CHARACTERS:
        length = min(MAX_SECTION_CHARACTERS, remaining * 2 // 3)
        end = start + _find_cut(text[start : start + length])
        pieces.append(text[start:end])
        start = end
    return [piece.strip("\n") for piece in (*pieces, text[start:]) if piece.strip()]


def _find_cut(text: str) -> int:
    """Return the last good place to cut the text, which is not near its beginning."""
    earliest = len(text) // 4
    cut = len(text)
    while (cut := text.rfind("\n\n", earliest, cut)) > 0:
        if text.count("```", 0, cut) % 2 == 0:
            return cut

    for separator in ("\n\n", "\n", " "):
        if (cut := text.rfind(separator, earliest)) > 0:
            return cut
    return len(text)
