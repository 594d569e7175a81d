"""The setting `languages`: a user's own languages, and how the relative paths in them are found.

Paths become absolute when the setting is read, so a stored run and another node mean the same files. What the commands
may contain is checked in judge/verifiers/builds/own_languages.py.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Mapping, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any

from haloforge.core.paths import remove_upload_folder

_NEVER_MOUNTED = ("/dev", "/proc")
_SCRIPT = re.compile(r"[\w~./][\w./-]*\w\.[a-z]+")
"""Matches a file name with a suffix, as in `python3 interp.py {file}`."""


def locate_languages(folder: Path, languages: Any) -> Any:
    """Return the setting with its paths made absolute from `folder`. What is malformed is left for validation."""
    if not isinstance(languages, Mapping):
        return languages
    return {name: _locate_language(folder, language) for name, language in languages.items()}


def _locate_language(folder: Path, language: Any) -> Any:
    try:
        commands = {key: shlex.split(language[key]) for key in ("build", "run") if language.get(key)}
        mounts = language.get("mounts", [])
        mounts = [_make_absolute(folder, path) for path in ([mounts] if isinstance(mounts, str) else mounts)]
        file = Path(language["file"])
    except (AttributeError, KeyError, TypeError, ValueError):
        return language

    located = dict(language)
    build = commands.get("build", [])
    for key, words in commands.items():
        new_words = list(words)
        for index, word in enumerate(words):
            if _is_in_sandbox(word, file, build, is_run=(key, index) == ("run", 0)):
                continue

            path = _make_absolute(folder, word)
            # Nothing is built before the first command, so its script must be the user's. If absent, it will be named.
            is_script = index == 1 and words == (build or words) and _SCRIPT.fullmatch(word)
            if index == 0:
                new_words[index] = path if "/" in word else word
            elif path in mounts or is_script or _names_host_file(word, path, mounts):
                new_words[index] = path
                if not _is_inside(path, mounts):
                    mounts.append(path)
        if new_words != words:
            located[key] = shlex.join(new_words)
    return located | {"mounts": mounts}


def _make_absolute(folder: Path, path: str) -> str:
    # A stored run may name a job's copy of the working directory, which is gone. Ours has the same files.
    if (in_upload := remove_upload_folder(path)) != path:
        return os.path.abspath(in_upload)
    return os.path.abspath(folder / os.path.expanduser(path))


def _is_inside(path: str, folders: Sequence[str]) -> bool:
    return any(Path(path).is_relative_to(folder) for folder in folders)


def _names_host_file(word: str, path: str, mounts: Sequence[str]) -> bool:
    """Whether an argument names a file, or a mounted folder. The `run` of `mylang run {file}` never does."""
    looks_like_path = "/" in word or "." in word.strip(".")
    if not looks_like_path or _is_inside(path, _NEVER_MOUNTED):
        return False
    return os.path.isfile(path) or (os.path.isdir(path) and _is_inside(path, mounts))


def _is_in_sandbox(word: str, file: Path, build: Sequence[str], is_run: bool) -> bool:
    """Whether a word names the answer's file, or one that the build makes.

    A file of that name beside the config is left over from a trial by hand, and must not run in place of the answer.

    Args:
        is_run: the word begins the command `run`.
    """
    path = Path(word)
    if path == file or "{file}" in word:
        return True
    if not build or len(path.parts) != 1:
        return False

    outputs = [Path(output) for option, output in pairwise(build) if option in ("-o", "--output")]
    if path in outputs:
        return True

    # A program that the build names in another way: `--output=prog`, or inside `sh -c '…'`.
    if is_run and any(re.search(rf"(?:^|[ =:]|-o|\./){re.escape(path.name)}(?: |$)", part) for part in build[1:]):
        return True
    is_usual_output = path.stem == file.stem or path.name == "a.out"
    return is_usual_output and path not in map(Path, build)
