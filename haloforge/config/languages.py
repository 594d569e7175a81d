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

_NEVER_MOUNTED = ("/dev/", "/proc/")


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
    for key, words in commands.items():
        new_words = list(words)
        for index, word in enumerate(words):
            path = _make_absolute(folder, word)
            if _is_in_sandbox(word, file, commands.get("build", ()), is_run=(key, index) == ("run", 0)):
                continue

            is_mounted = any(Path(path).is_relative_to(mount) for mount in mounts)
            if index == 0:
                new_words[index] = path if "/" in word else word
            elif is_mounted and os.path.exists(path) and (path in mounts or _looks_like_path(word)):
                new_words[index] = path
            elif _looks_like_path(word) and os.path.isfile(path) and not path.startswith(_NEVER_MOUNTED):
                new_words[index] = path
                mounts.append(path)
        if new_words != words:
            located[key] = shlex.join(new_words)
    return located | {"mounts": mounts}


def _make_absolute(folder: Path, path: str) -> str:
    # A stored run may name a job's copy of the working directory, which is gone. Ours has the same files.
    if (in_upload := remove_upload_folder(path)) != path:
        return os.path.abspath(in_upload)
    return os.path.abspath(folder / os.path.expanduser(path))


def _looks_like_path(word: str) -> bool:
    """Whether an argument may name a file. The `run` of `mylang run {file}` does not, even if there is such a file."""
    return "/" in word or "." in word.strip(".")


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

    if is_run and any(re.search(rf"(?:^|[ =:]|-o|\./){re.escape(path.name)}(?: |$)", part) for part in build[1:]):
        return True
    is_usual_output = path.stem == file.stem or path.name == "a.out"
    return is_usual_output and path not in map(Path, build)
