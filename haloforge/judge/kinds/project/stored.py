"""The archive of a mined project: one ZIP file beside its tasks, named after the digest of its content.

    files/…        the project, without what git ignores, and with stand-ins for its keys (keys.py)
    project.json   for each part (subproject): its environment, its tests, and their line coverage

The archive refers to the environment by paths and does not contain it, so a machine without those paths cannot judge
the tasks. Package versions are recorded during mining, and a verdict is valid only for the versions it was made with.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import stat
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field, replace
from functools import lru_cache
from importlib.util import decode_source
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.files import stop_on_write_error
from haloforge.judge.kinds.project.archives import DAMAGE_ERRORS, FILES, MANIFEST, Files, read_archive
from haloforge.judge.kinds.project.keys import find_stand_ins
from haloforge.judge.languages import LANGUAGES, MINED

# A Python encoding declaration in the first two lines (PEP 263).
_CODING = re.compile(r"\A(?:[ \t]*(?:#.*)?\n)??[ \t]*#.*?coding[:=][ \t]*([-\w.]+)")
MAX_NAMED_CHANGES = 3
_REAL_KEYS = "real keys"


@dataclass(frozen=True)
class Environment:
    """What a part's tests need from the machine, and how they are started."""

    command: list[str]
    """The command that runs the tests. For a compiled language: the build tool and its flags."""
    variables: dict[str, str] = field(default_factory=dict)
    shown: list[str] = field(default_factory=list)
    """Host folders that are mounted read-only in the sandbox."""
    hidden: list[str] = field(default_factory=list)
    """Copies of the project's source inside mounted folders. They are hidden from the sandbox."""
    built: dict[str, str] = field(default_factory=dict)
    """Path in the project → host path of the built or generated file that is copied there."""
    links: dict[str, str] = field(default_factory=dict)
    """Symlinks to create: path in the sandbox's folder → the mounted folder that is its target."""
    versions: dict[str, str] = field(default_factory=dict)
    """What `read_versions` returned when the tests were recorded."""


@dataclass(frozen=True)
class Part:
    """A subproject: a folder with its own test suite. Most projects have only one."""

    folder: str
    """The path in the project; "." is the whole project."""
    language: str
    environment: Environment
    tests: list[str] = field(default_factory=list)
    """The tests that pass in the sandbox, in the suite's order. Elsewhere a test is its number in this list."""
    seconds: list[float] = field(default_factory=list)
    reach: dict[str, dict[str, str]] = field(default_factory=dict)
    """Line coverage: file → hexadecimal bit mask of tests → the lines that these tests run.

    For example, {"a.py": {"5": "3,4,9"}} means that tests 0 and 2 run lines 3, 4 and 9 of a.py.
    """
    setup: dict[str, Any] = field(default_factory=dict)
    """Runner-specific state that was saved when the tests were recorded."""

    def find_tests(self, path: str, lines: range) -> list[int]:
        """Return the tests that run one of these lines."""
        bits = 0
        for test_mask, line_list in self.reach.get(path, {}).items():
            if any(int(line) in lines for line in line_list.split(",")):
                bits |= int(test_mask, 16)
        return [number for number, bit in enumerate(reversed(f"{bits:b}")) if bit == "1"]


@dataclass(frozen=True)
class Project:
    name: str
    files: Files
    parts: list[Part]
    notes: dict[str, Any] = field(default_factory=dict)
    """The mining options, and what mining dropped. No verdict depends on them."""

    def read_source(self, path: str) -> str:
        """Decode a source file as its compiler does, with plain line ends. Raises SyntaxError, UnicodeDecodeError."""
        content = self.files[path][1]
        return decode_source(content) if path.endswith(".py") else content.decode("utf-8-sig").replace("\r\n", "\n")

    def encode_source(self, path: str, text: str) -> tuple[int, bytes]:
        """Return the file's mode, and `text` encoded as its new content."""
        coding = _CODING.match(text) if path.endswith(".py") else None
        return self.files[path][0], text.encode(coding[1] if coding else "utf-8", "backslashreplace")

    def find_part(self, path: str) -> Part:
        """Return the part whose tests reach this file. Raises BadInput if there is none."""
        for part in self.parts:
            if path in part.reach:
                return part
        raise BadInput(f"no test of the project {self.name} reaches {path}; mine it again")

    def list_needs(self) -> list[str]:
        """Return the paths that a machine must have."""
        required: list[str] = []
        for part in self.parts:
            environment = part.environment
            required += [*environment.shown, *environment.built.values(), environment.command[0]]
        return required

    def require_environment(self) -> None:
        """Raises MissingTool if this machine cannot run its tests."""
        missing = next((path for path in self.list_needs() if not os.path.exists(path)), "")
        if missing:
            raise MissingTool(
                f"the tests of the project {self.name} need {missing}, which is not on this machine; make its "
                "environment again in that place, or mine the project here"
            )


def read_files(folder: Path, names: Iterable[str]) -> Files:
    """Read files, making link targets relative and keeping only the executable bit of modes."""
    files = {}
    for name in names:
        path = folder / name
        if path.is_symlink():
            files[name] = (stat.S_IFLNK | 0o777, os.fsencode(os.path.relpath(path.resolve(), path.parent)))
        else:
            files[name] = (stat.S_IFREG | (0o755 if path.stat().st_mode & 0o100 else 0o644), path.read_bytes())
    return files


def compute_digest(files: Files, more: Any = None) -> str:
    digest = hashlib.sha256(json.dumps(more, sort_keys=True).encode())
    for name, (mode, content) in sorted(files.items()):
        digest.update(b"%s\0%d\0%d\0%s" % (os.fsencode(name), mode, len(content), content))
    return digest.hexdigest()[:32]


def write_project(project: Project, folder: Path) -> Path:
    """Store the project in `folder` atomically."""
    parts = list(map(asdict, project.parts))
    manifest = migrations.PROJECT.stamp({"name": project.name, "parts": parts, "has_real_keys": False})
    path = folder / f"{compute_digest(project.files, manifest)}.zip"
    temporary_path = path.with_suffix(".part")
    with stop_on_write_error(path):
        folder.mkdir(parents=True, exist_ok=True)
        with zipfile.ZipFile(temporary_path, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr(MANIFEST, json.dumps(manifest | {"notes": project.notes}))
            for name, (mode, content) in project.files.items():
                entry = zipfile.ZipInfo(FILES + name)
                entry.external_attr = mode << 16
                archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
        temporary_path.replace(path)
    return path


def locate_project(path: str) -> Path | None:
    """Find a project's archive: at `path`, or in the cache of archives sent to this node. None if it is in neither."""
    return next((file for file in (Path(path), locate_sent_project(path)) if file.is_file()), None)


def locate_sent_project(path: str) -> Path:
    return paths.home() / "cache" / "projects" / Path(path).name


def read_project(path: str) -> Project:
    """Load a stored project. Raises MissingTool if it is absent, BadInput if damaged or too new."""
    archive_path = locate_project(path)
    if archive_path is None:
        raise MissingTool(f"{path} is missing. It holds the project of these tasks, and must be moved with their file")
    return _read_archive(archive_path)


@lru_cache(maxsize=16)
def _read_archive(found: Path) -> Project:
    try:
        stored, files = read_archive(found)
        manifest = migrations.PROJECT.upgrade(stored, found)
        if compute_digest(files, {key: stored[key] for key in stored if key != "notes"}) != found.stem:
            raise ValueError("its content does not fit its name")

        stand_ins = find_stand_ins(manifest, files)
        parts = [parse_part(row) for row in stand_ins.replace(manifest["parts"])]
        if stand_ins.by_key:
            parts = [_note_real_keys(part) for part in parts]
        return Project(manifest["name"], stand_ins.replace_in_files(files), parts, manifest["notes"])
    except DAMAGE_ERRORS as e:
        raise BadInput(f"{found} is damaged ({e}); mine the project again") from e


def parse_part(row: Mapping[str, Any]) -> Part:
    return Part(**{**row, "environment": Environment(**row["environment"])})


def _note_real_keys(part: Part) -> Part:
    """Note that the tests were recorded with real keys. Like a changed package, that makes them run again."""
    versions = part.environment.versions | {_REAL_KEYS: ""}
    return replace(part, environment=replace(part.environment, versions=versions))


def read_versions(part: Part) -> dict[str, str]:
    """Return name → version of each package. Built files and lock files are listed by digest, and the tool by size."""
    environment = part.environment
    lister = MINED[part.language].lists_packages
    versions = dict(LANGUAGES[part.language].load(lister)(environment)) if lister else {}
    versions |= {name: digest_file(source) for name, source in environment.built.items()}
    tool = Path(environment.command[0])
    if tool.exists() and tool != Path("/bin/sh"):
        versions[f"the program {tool.name}"] = f"of {tool.stat().st_size} bytes"
    return versions


def digest_versions(versions: Mapping[str, str]) -> str:
    return hashlib.sha256(json.dumps(versions, sort_keys=True).encode()).hexdigest()[:16]


def digest_environment(project: Project, path: str) -> str:
    """Digest the package versions of the part that has this source file."""
    return digest_versions(read_versions(project.find_part(path)))


def describe_change(before: Mapping[str, str], now: Mapping[str, str]) -> str:
    if _REAL_KEYS in before:
        return "its keys are replaced by stand-ins"
    if not before:
        return "its packages were not recorded"
    names = sorted(name for name in {*before, *now} if before.get(name) != now.get(name))
    changes = [f"{name} {before.get(name, 'missing')} → {now.get(name, 'missing')}" for name in names]

    description = ", ".join(changes[:MAX_NAMED_CHANGES])
    if len(changes) > MAX_NAMED_CHANGES:
        description += f" and {len(changes) - MAX_NAMED_CHANGES} more"
    return description


def digest_file(path: str) -> str:
    try:
        return _digest_file(path, os.stat(path).st_ctime_ns)
    except OSError:
        return "missing"


@lru_cache(maxsize=1024)
def _digest_file(path: str, changed_ns: int) -> str:
    """Hash a file. `changed_ns` is only part of the cache key, so that a changed file is hashed again."""
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:12]
