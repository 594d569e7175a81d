"""Which files of a project may be copied: not what git ignores, and not what a link leads to outside of it."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import tempfile
from collections import Counter
from dataclasses import dataclass
from functools import cache
from pathlib import Path, PurePosixPath

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.tools import run_tool

MAX_PROJECT_BYTES = 256 << 20
MAX_PROJECT_FILES = 50_000
_PRIVATE = re.compile(r"(?:.*/)?(?:\.env(?:\.[^/]*|rc)?|[^/]*\.env|\.(?:netrc|pypirc|npmrc|git-credentials))")
_BY_PRODUCT = re.compile(r"(?:.*/)?(?:__pycache__/.*|[^/]*(?:\.py[co]|\.orig|\.bak|\.swp|~))")
_BUILD_FOLDERS = {"build", "_build", "dist", "htmlcov", "node_modules", ".tox", ".nox", ".eggs", ".hg", ".svn", ".jj"}
_SIGNS_OF_OTHER_FOLDERS = (
    "pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "resolved_config.yaml", "steps.json", "identity.json"
)  # fmt: skip
"""Entries that mark a folder as an environment, a cache such as cargo's target, or a haloforge run."""


@dataclass(frozen=True)
class ProjectFiles:
    """Paths below the project's folder."""

    copied: list[str]
    """Files, and links that lead to others of them."""
    ignored: list[str]
    """What git ignores; a whole folder ends with a slash."""


def list_project_files(folder: Path) -> ProjectFiles:
    """List the files to copy. Raises BadInput if the project is too large, MissingTool without git."""
    tracked, untracked, ignored = _ask_git(folder)

    @cache
    def is_left_out(inner: PurePosixPath) -> bool:
        """Return whether the untracked files of this folder are skipped."""
        here = folder / inner
        is_built = inner.name in _BUILD_FOLDERS and not any(map(any, (here.glob("__init__.py"), here.glob("*.go"))))
        has_sign = any((here / sign).exists() for sign in _SIGNS_OF_OTHER_FOLDERS)
        return bool(inner.name) and (is_built or has_sign or is_left_out(inner.parent))

    public = (name for name in untracked if not _PRIVATE.fullmatch(name))
    wanted = [name for name in public if not is_left_out(PurePosixPath(name).parent)]
    names = [name for name in sorted({*tracked, *wanted}) if not _BY_PRODUCT.fullmatch(name)]
    names = [name for name in names if not _is_vendored(folder, name)]
    if len(names) > MAX_PROJECT_FILES:
        raise _refuse(folder, f"{len(names)} files", f"{MAX_PROJECT_FILES}", dict.fromkeys(names, 1))
    # A tracked folder may have become a link since, so each path is followed to its end.
    files = (name for name in names if (folder / name).is_file())
    plain = {name for name in files if os.path.realpath(folder / name) == str(folder / name)}
    sizes = {name: (folder / name).stat().st_size for name in plain if not _holds_answers(folder / name)}
    if (size := sum(sizes.values())) > MAX_PROJECT_BYTES:
        raise _refuse(folder, f"{size >> 20} MB", f"{MAX_PROJECT_BYTES >> 20} MB", sizes)
    inside = {str(folder / str(part)) for name in sizes for part in (name, *PurePosixPath(name).parents)}
    links = [name for name in names if (folder / name).is_symlink() and os.path.realpath(folder / name) in inside]
    return ProjectFiles(sorted([*sizes, *links]), ignored)


def list_ignored(folder: Path) -> list[str]:
    """List what git ignores in a folder, without Python's compiled files."""
    return [name for name in _ask_git(folder)[2] if "__pycache__" not in name]


def _ask_git(folder: Path) -> tuple[list[str], list[str], list[str]]:
    """Return the (tracked, untracked, ignored) files, with submodules. Outside a repository, use an empty one."""
    if not shutil.which("git"):
        raise MissingTool("git is needed to tell which files of a project are ignored; install it")
    with tempfile.TemporaryDirectory() as empty:
        where: tuple[str, ...] = ()
        if _run_git(folder, "check-ignore", "-q", ".").returncode != 1:  # 0: all of it is ignored; 128: no repository
            if (folder / ".git").exists() and (result := _run_git(folder, "rev-parse")).returncode:
                raise BadInput(f"git cannot read the repository of {folder}: {os.fsdecode(result.stderr).strip()}")
            if not (folder / ".git").exists():
                _run_git(Path(empty), "init", "-q", "--bare")
                where = (f"--git-dir={empty}", f"--work-tree={folder}")
        tracked, untracked, ignored = (
            [os.fsdecode(name) for name in _run_git(folder, *where, "ls-files", "-z", *flags).stdout.split(b"\0")[:-1]]
            for flags in (["-c"], ["-o", "--exclude-standard"], ["-oi", "--exclude-standard", "--directory"])
        )
    repositories = [name for name in (*tracked, *untracked) if os.path.exists(f"{folder}/{name}/.git")]
    for inner in (name.rstrip("/") for name in repositories if not (folder / name).is_symlink()):
        for own, theirs in zip((tracked, untracked, ignored), _ask_git(folder / inner), strict=True):
            own += [f"{inner}/{name}" for name in theirs]
    return tracked, untracked, ignored


def _run_git(folder: Path, *words: str) -> subprocess.CompletedProcess[bytes]:
    """Run git with fsmonitor disabled, because a repository's config may name any program for it."""
    environment = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE")}
    command = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", *words]
    return run_tool(command, cwd=folder, env=environment)


def _is_vendored(folder: Path, name: str) -> bool:
    """Return whether a file is part of cargo's or Go's dependencies, which belong to the environment."""
    above, found, below = f"/{name}".partition("/vendor/")
    signs = ("modules.txt", f"{below.partition('/')[0]}/.cargo-checksum.json")
    return bool(found) and any(Path(f"{folder}{above}/vendor", sign).exists() for sign in signs)


def _holds_answers(file: Path) -> bool:
    """Return whether the file holds tasks that were mined earlier, or the project that is stored beside them."""
    if file.parent.suffix == ".project" or file.suffix != ".jsonl":
        return file.parent.suffix == ".project"
    with file.open("rb") as stream:
        return bool(re.search(rb'"tests_kind": "(?:project|files)"', stream.readline(1 << 20)))


def _refuse(folder: Path, has: str, most: str, sizes: dict[str, int]) -> BadInput:
    by_top: Counter[str] = Counter()
    for name, size in sizes.items():
        by_top[name.partition("/")[0]] += size
    largest = ", ".join(f"{name} ({size / by_top.total():.0%})" for name, size in by_top.most_common(3))
    return BadInput(
        f"{folder} has {has} that git does not ignore, and at most {most} are taken; most is in {largest}. Name what "
        "the tests do not need in .gitignore, or mine a copy without it"
    )
