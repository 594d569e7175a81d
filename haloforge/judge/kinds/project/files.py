"""Selects the files of a project to copy. Git-ignored files, and symlinks that lead outside, are left out."""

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
from typing import NamedTuple

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.tools import run_tool

MAX_PROJECT_BYTES = 256 << 20
MAX_PROJECT_FILES = 50_000
_SECRET_FILE = re.compile(
    r"(?:.*/)?(?:\.env(?:\.[^/]*|rc)?|\.(?:netrc|pypirc|npmrc|pgpass|htpasswd|git-credentials)|\.(?:aws|ssh|kube)/.*"
    r"|[^/]*\.(?:env|key|p8|p12|pfx|ppk|jks|keystore|kdbx|tfvars|tfstate)|id_(?:rsa|dsa|ecdsa|ed25519)|kubeconfig"
    r"|(?:[^/]*[._-])?(?:credentials|secrets?|api[_-]?keys?|service[_-]?account)\.(?:json|ya?ml|toml|ini|txt)"
    r"|credentials|\.?token(?:\.json|\.txt)?)",
    re.I,
)
_GENERATED_OR_BACKUP = re.compile(r"(?:.*/)?(?:__pycache__/.*|[^/]*(?:\.py[co]|\.orig|\.bak|\.swp|~))")
_BUILD_FOLDERS = {"build", "_build", "dist", "htmlcov", "node_modules", ".tox", ".nox", ".eggs", ".hg", ".svn", ".jj"}
_NON_SOURCE_MARKERS = (
    "pyvenv.cfg", "conda-meta", "CACHEDIR.TAG", "resolved_config.yaml", "steps.json", "identity.json"
)  # fmt: skip
"""Entries that mark a folder as an environment, a cache such as cargo's target, or a haloforge run."""


@dataclass(frozen=True)
class ProjectFiles:
    """Paths below the project's folder."""

    copied: list[str]
    """Files, and symlinks whose targets are copied too."""
    ignored: list[str]
    """What git ignores; a whole folder ends with a slash."""


class _GitFiles(NamedTuple):
    tracked: list[str]
    untracked: list[str]
    ignored: list[str]


def list_project_files(folder: Path) -> ProjectFiles:
    """List the files to copy. Raises BadInput if the project is too large, MissingTool without git."""
    git_files = _ask_git(folder)
    candidates = sorted({*git_files.tracked, *_select_untracked(folder, git_files.untracked)})
    names = [name for name in candidates if not _GENERATED_OR_BACKUP.fullmatch(name) and not _is_vendored(folder, name)]
    if len(names) > MAX_PROJECT_FILES:
        raise _refuse(folder, has=f"{len(names)} files", most=f"{MAX_PROJECT_FILES}", sizes=dict.fromkeys(names, 1))

    files = [name for name in names if _is_plain_file(folder / name) and not _holds_answers(folder / name)]
    sizes = {name: (folder / name).stat().st_size for name in files}
    total = sum(sizes.values())
    if total > MAX_PROJECT_BYTES:
        raise _refuse(folder, has=f"{total >> 20} MB", most=f"{MAX_PROJECT_BYTES >> 20} MB", sizes=sizes)

    # A link is copied only if it leads to a copied file, or to a folder of one.
    targets = set()
    for name in files:
        targets.add(str(folder / name))
        targets.update(str(folder / parent) for parent in PurePosixPath(name).parents)
    links = [name for name in names if (folder / name).is_symlink()]
    inner_links = [name for name in links if os.path.realpath(folder / name) in targets]
    return ProjectFiles(sorted(files + inner_links), git_files.ignored)


def _select_untracked(folder: Path, untracked: list[str]) -> list[str]:
    """Leave out what a .gitignore may have forgotten: secrets, builds, environments and caches."""

    @cache
    def is_left_out(subfolder: PurePosixPath) -> bool:
        if not subfolder.name:
            return False  # the project's own folder
        path = folder / subfolder
        is_build_output = subfolder.name in _BUILD_FOLDERS and not _is_package(path)
        has_marker = any((path / marker).exists() for marker in _NON_SOURCE_MARKERS)
        return is_build_output or has_marker or is_left_out(subfolder.parent)

    without_secrets = [name for name in untracked if not _is_key_file(folder, name)]
    return [name for name in without_secrets if not is_left_out(PurePosixPath(name).parent)]


def _is_key_file(folder: Path, name: str) -> bool:
    if name.endswith(".pem"):  # it may hold only public certificates
        return _is_plain_file(folder / name) and b"PRIVATE KEY" in (folder / name).read_bytes()
    return bool(_SECRET_FILE.fullmatch(name))


def _is_package(folder: Path) -> bool:
    return any(folder.glob("__init__.py")) or any(folder.glob("*.go"))


def _is_plain_file(path: Path) -> bool:
    """Whether this is a file with no symlink in its path. A tracked folder may since have been replaced by one."""
    return path.is_file() and os.path.realpath(path) == str(path)


def list_ignored(folder: Path) -> list[str]:
    """List what git ignores in a folder, without Python's compiled files."""
    return [name for name in _ask_git(folder).ignored if "__pycache__" not in name]


def list_not_ignored(folder: Path) -> set[Path]:
    """List a folder's files that git tracks, or would offer to track. Raises BadInput, or MissingTool without git."""
    git_files = _ask_git(folder.resolve())
    return {folder / name for name in (*git_files.tracked, *git_files.untracked)}


def _ask_git(folder: Path) -> _GitFiles:
    """Return a folder's files as git sees them, with those of submodules."""
    if not shutil.which("git"):
        raise MissingTool("git is needed to tell which files of a project are ignored; install it")

    with tempfile.TemporaryDirectory() as scratch:
        repository = _choose_repository(folder, scratch)

        def list_files(*flags: str) -> list[str]:
            output = _run_git(folder, *repository, "ls-files", "-z", *flags).stdout
            return [os.fsdecode(name) for name in output.split(b"\0")[:-1]]

        git_files = _GitFiles(
            tracked=list_files("-c"),
            untracked=list_files("-o", "--exclude-standard"),
            ignored=list_files("-oi", "--exclude-standard", "--directory"),
        )

    # git lists a repository inside another one as a single name.
    for name in (*git_files.tracked, *git_files.untracked):
        if os.path.exists(f"{folder}/{name}/.git") and not (folder / name).is_symlink():
            submodule = name.rstrip("/")
            for outer_names, inner_names in zip(git_files, _ask_git(folder / submodule), strict=True):
                outer_names.extend(f"{submodule}/{path}" for path in inner_names)
    return git_files


def _choose_repository(folder: Path, scratch: str) -> tuple[str, ...]:
    """Return git's options for reading a folder. If no repository has it, make an empty one in `scratch`."""
    # Asked about ".", git would take a rule on the folder's files, such as `examples/*`, for one on the folder.
    answer = _run_git(folder, "check-ignore", "-q", os.path.realpath(folder))
    if answer.returncode == 1:  # 0: all of it is ignored; 128: no repository
        return ()

    is_refused = b"safe.directory" in answer.stderr  # the repository above is another user's, but its rules count
    if is_refused or (folder / ".git").exists():
        result = _run_git(folder, "rev-parse")
        if result.returncode:
            raise BadInput(f"git cannot read the repository of {folder}: {os.fsdecode(result.stderr).strip()}")
        return ()

    _run_git(Path(scratch), "init", "-q", "--bare")
    return (f"--git-dir={scratch}", f"--work-tree={folder}")


def _run_git(folder: Path, *arguments: str) -> subprocess.CompletedProcess[bytes]:
    """Run git with fsmonitor disabled, because a repository's config may name any program for it."""
    environment = {name: value for name, value in os.environ.items() if name not in ("GIT_DIR", "GIT_WORK_TREE")}
    command = ["git", "--no-optional-locks", "-c", "core.fsmonitor=false", *arguments]
    return run_tool(command, cwd=folder, env=environment)


def _is_vendored(folder: Path, name: str) -> bool:
    """Return whether a file is part of cargo's or Go's dependencies, which belong to the environment."""
    prefix, separator, vendored_path = f"/{name}".partition("/vendor/")
    if not separator:
        return False

    vendor = Path(f"{folder}{prefix}/vendor")
    crate = vendored_path.partition("/")[0]
    return (vendor / "modules.txt").exists() or (vendor / f"{crate}/.cargo-checksum.json").exists()


def _holds_answers(file: Path) -> bool:
    """Return whether the file holds tasks that were mined earlier, or the project that is stored beside them."""
    if file.parent.suffix == ".project":
        return True
    if file.suffix != ".jsonl":
        return False
    with file.open("rb") as stream:
        first_line = stream.readline(1 << 20)
    return bool(re.search(rb'"tests_kind": "(?:project|files)"', first_line))


def _refuse(folder: Path, has: str, most: str, sizes: dict[str, int]) -> BadInput:
    size_by_top_folder: Counter[str] = Counter()
    for name, size in sizes.items():
        size_by_top_folder[name.partition("/")[0]] += size
    total = size_by_top_folder.total()
    largest = ", ".join(f"{name} ({size / total:.0%})" for name, size in size_by_top_folder.most_common(3))
    return BadInput(
        f"{folder} has {has} that git does not ignore, and at most {most} are taken; most is in {largest}. Name what "
        "the tests do not need in .gitignore, or mine a copy without it"
    )
