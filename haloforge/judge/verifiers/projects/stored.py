"""A project as it is stored beside its tasks: one ZIP file, named after the digest of its content.

    files/…        the project, without what git ignores
    project.json   its parts: for each the environment, the tests, and which of them reach which lines

The environment itself is not in it. It is named by its paths, and a machine that lacks them judges no such task.
The versions in it are stored when a part is mined, and a verdict belongs to them.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import stat
import zipfile
from collections.abc import Iterable, Mapping
from dataclasses import asdict, dataclass, field
from functools import lru_cache
from importlib.util import decode_source
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.files import stop_on_write_error
from haloforge.judge.languages import LANGUAGES, MINED
from haloforge.judge.verifiers.projects.workspace_server import Files

FORMAT = 2
MANIFEST = "project.json"
FILES = "files/"
_CODING = re.compile(r"\A(?:[ \t]*(?:#.*)?\n)??[ \t]*#.*?coding[:=][ \t]*([-\w.]+)")
MOST_NAMED = 3


@dataclass(frozen=True)
class Environment:
    """What the tests of a part need of the machine, and how they are started."""

    command: list[str]
    """The command that runs the tests; of a compiled language the tool, and flags for its builds."""
    variables: dict[str, str] = field(default_factory=dict)
    shown: list[str] = field(default_factory=list)
    """Folders that the sandbox sees, read-only."""
    hidden: list[str] = field(default_factory=list)
    """Copies of the project's source in these, or in the folders that every sandbox sees."""
    built: dict[str, str] = field(default_factory=dict)
    """Path in the project → where the built or generated file lies that the sandbox gets there."""
    links: dict[str, str] = field(default_factory=dict)
    """Path in the sandbox's folder → the shown folder that it leads to."""
    versions: dict[str, str] = field(default_factory=dict)
    """What `read_versions` returned when the tests were recorded. Format 1 has none."""


@dataclass(frozen=True)
class Part:
    """A folder with a test suite of its own. Most projects have one."""

    folder: str
    """The path in the project; "." is the whole project."""
    language: str
    environment: Environment
    tests: list[str] = field(default_factory=list)
    """The tests that pass in the sandbox, in the suite's order. Elsewhere a test is its number in this list."""
    seconds: list[float] = field(default_factory=list)
    reach: dict[str, dict[str, str]] = field(default_factory=dict)
    """File → the tests that run some of its lines, as the bits of a hexadecimal number → these lines: "3,4,9"."""
    setup: dict[str, Any] = field(default_factory=dict)
    """What its kind of suite has found out in the recorded run, and needs again."""

    def find_tests(self, path: str, lines: range) -> list[int]:
        """Return the tests that run one of these lines."""
        bits = 0
        for tests, reached in self.reach.get(path, {}).items():
            if any(int(line) in lines for line in reached.split(",")):
                bits |= int(tests, 16)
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
        paths: list[str] = []
        for part in self.parts:
            environment = part.environment
            paths += [*environment.shown, *environment.built.values(), environment.command[0]]
        return paths

    def require_environment(self) -> None:
        """Raises MissingTool if this machine cannot run its tests."""
        if missing := next((path for path in self.list_needs() if not os.path.exists(path)), ""):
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
    manifest = {"format": FORMAT, "name": project.name, "parts": list(map(asdict, project.parts))}
    path = folder / f"{compute_digest(project.files, manifest)}.zip"
    aside = path.with_suffix(".part")
    with stop_on_write_error(path):
        folder.mkdir(parents=True, exist_ok=True)
        with zipfile.ZipFile(aside, "w", zipfile.ZIP_DEFLATED) as archive:
            archive.writestr(MANIFEST, json.dumps(manifest | {"notes": project.notes}))
            for name, (mode, content) in project.files.items():
                entry = zipfile.ZipInfo(FILES + name)
                entry.external_attr = mode << 16
                archive.writestr(entry, content, zipfile.ZIP_DEFLATED)
        aside.replace(path)
    return path


def locate_project(path: str) -> Path | None:
    """Return the stored project of a task on this machine: where the task says, or among those that were sent here."""
    return next((file for file in (Path(path), locate_sent_project(path)) if file.is_file()), None)


def locate_sent_project(path: str) -> Path:
    return paths.home() / "cache" / "projects" / Path(path).name


def read_project(path: str) -> Project:
    """Load a stored project. Raises MissingTool if it is absent, BadInput if damaged or of a later release."""
    found = locate_project(path)
    if found is None:
        raise MissingTool(f"{path} is missing. It holds the project of these tasks, and must be moved with their file")
    return _read_archive(found)


@lru_cache(maxsize=16)
def _read_archive(found: Path) -> Project:
    try:
        with zipfile.ZipFile(found) as archive:
            manifest = json.loads(archive.read(MANIFEST))
            if manifest["format"] > FORMAT:
                raise BadInput(f"{found} was written by a later release of haloforge; upgrade")
            files = {}
            for entry in archive.infolist():
                if entry.filename.startswith(FILES):
                    mode = entry.external_attr >> 16
                    files[entry.filename.removeprefix(FILES)] = (mode, archive.read(entry))

        notes = manifest.pop("notes")
        if compute_digest(files, manifest) != found.stem:
            raise ValueError("its content does not fit its name")
        parts = [Part(**{**row, "environment": Environment(**row["environment"])}) for row in manifest["parts"]]
        return Project(manifest["name"], files, parts, notes)
    except (zipfile.BadZipFile, KeyError, ValueError, TypeError) as e:
        raise BadInput(f"{found} is damaged ({e}); mine the project again") from e


def read_versions(part: Part) -> dict[str, str]:
    """Return name → version of each package. Built files and lock files have a digest, and the tool its size."""
    environment = part.environment
    lister = MINED[part.language].lists_packages
    versions = dict(LANGUAGES[part.language].load(lister)(environment)) if lister else {}
    versions |= {name: digest_file(source) for name, source in environment.built.items()}
    if (tool := Path(environment.command[0])).exists() and tool != Path("/bin/sh"):
        versions[f"the program {tool.name}"] = f"of {tool.stat().st_size} bytes"
    return versions


def digest_versions(versions: Mapping[str, str]) -> str:
    return hashlib.sha256(json.dumps(versions, sort_keys=True).encode()).hexdigest()[:16]


def digest_environment(project: Project, path: str) -> str:
    """Digest the package versions of the part that has this source file."""
    return digest_versions(read_versions(project.find_part(path)))


def describe_change(before: Mapping[str, str], now: Mapping[str, str]) -> str:
    if not before:
        return "an earlier release mined it, and did not record its packages"
    names = sorted(name for name in {*before, *now} if before.get(name) != now.get(name))
    changes = [f"{name} {before.get(name, 'missing')} → {now.get(name, 'missing')}" for name in names[:MOST_NAMED]]
    return ", ".join(changes) + (f" and {len(names) - MOST_NAMED} more" if len(names) > MOST_NAMED else "")


def digest_file(path: str) -> str:
    try:
        return _digest_file(path, os.stat(path).st_ctime_ns)
    except OSError:
        return "missing"


@lru_cache(maxsize=1024)
def _digest_file(path: str, changed_ns: int) -> str:
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()[:12]
