"""Finds the keys and passwords in a project's files, and replaces each with a stand-in.

This happens before any test runs, so no prompt, reference, failure message or stored copy can have a key. A stand-in
has its key's length and kinds of characters, and replaces it everywhere. So the code builds and the tests pass as
before, unless they compute with the key itself.

`core/masking/` finds the keys. The code must still work here, so short values and the project's own words stay.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.masking.assignments import find_assigned_secrets
from haloforge.core.masking.formats import find_formats, looks_random
from haloforge.core.masking.names import is_secret
from haloforge.core.secrecy import map_values
from haloforge.judge.kinds.project.archives import DAMAGE_ERRORS, Files, read_archive

STAND_INS_NOTE = "stand_ins"
"""The note of a stored project that lists its stand-ins."""
MAX_SCANNED_BYTES = 2 << 20
"""A larger file is data or generated code, and no prompt shows it."""
MIN_PASSWORD_LENGTH = 6
MAX_USES_OF_A_PASSWORD = 5
"""A plain word that occurs more often outside the tests belongs to the project's vocabulary."""

_TEST_PATH = re.compile(r"(?:^|/)(?:tests?|testdata|fixtures|spec|__tests__)/|(?:^|/)test_|[._](?:test|spec)\.")
_KEY_SUFFIXES = (".pem", ".key")
_FRAGMENT = re.compile(r"[\w+/-]{6,200}(?=\.{3}|…)|(?:(?<=\.{3})|(?<=…))[\w+/-]{6,}")


class StandIns:
    """The stand-ins for the keys in a project's files, and in the variables that its tests get."""

    def __init__(self, files: Files, variables: Iterable[Mapping[str, str]] = ()) -> None:
        texts = {path: _decode(content) for path, (mode, content) in files.items() if _is_scanned(path, mode, content)}
        settings = [f"{name}={value}" for mapping in variables for name, value in mapping.items()]
        texts["variables.env"] = "\n".join(settings)

        found = {key for path, text in texts.items() for key in _find_keys(path, text)}
        outside_tests = "\n".join(text for path, text in texts.items() if not _TEST_PATH.search(path))
        keys = [key for key in found if not _is_vocabulary(key, outside_tests)]

        # Longer keys come first, since one may contain another. The order also numbers them alike on every machine.
        keys.sort(key=lambda key: (-len(key), key))
        self.by_key = {key: _make_stand_in(key, number) for number, key in enumerate(keys, start=1)}
        self._pattern = re.compile("|".join(map(_build_pattern, keys)))

    def replace(self, data: Any) -> Any:
        """Return a text, or lists and mappings of texts, with the stand-ins in place of the keys."""

        def replace_in_value(value: Any, _: str) -> Any:
            return self._pattern.sub(lambda key: self.by_key[key[0]], value) if isinstance(value, str) else value

        return map_values(replace_in_value, data) if self.by_key else data

    def drop_fragments(self, text: str) -> str:
        """Remove what a test runner's message has left of a long key, as in `'sk-12345...vwxyz'`."""

        def drop(fragment: re.Match[str]) -> str:
            return "" if any(fragment[0] in key for key in self.by_key) else fragment[0]

        return _FRAGMENT.sub(drop, text)

    def replace_in_files(self, files: Files) -> Files:
        replaced = dict(files)
        for path, (mode, content) in files.items():
            if self.by_key and _is_scanned(path, mode, content):
                replaced[path] = (mode, self.replace(_decode(content)).encode(errors="surrogateescape"))
        return replaced


def find_stand_ins(manifest: Mapping[str, Any], files: Files) -> StandIns:
    """Return the stand-ins for the keys that an archive still has."""
    if not manifest["has_real_keys"]:
        return StandIns({})
    return StandIns(files, [part["environment"]["variables"] for part in manifest["parts"]])


@lru_cache(maxsize=16)
def read_stand_ins(archive: str) -> StandIns | None:
    """Return None if the archive is missing or damaged, which the verifier reports."""
    try:
        manifest, files = read_archive(Path(archive))
        return find_stand_ins(migrations.PROJECT.upgrade(manifest, Path(archive)), files)
    except (OSError, *DAMAGE_ERRORS):
        return None


def _decode(content: bytes) -> str:
    return content.decode(errors="surrogateescape")


def _is_scanned(path: str, mode: int, content: bytes) -> bool:
    """Whether this is a text file. A key file among the tests was made for them, and they need it to be valid."""
    is_test_key = path.endswith(_KEY_SUFFIXES) and _TEST_PATH.search(path)
    return not is_test_key and stat.S_ISREG(mode) and len(content) <= MAX_SCANNED_BYTES and b"\0" not in content


def _find_keys(path: str, text: str) -> Iterator[str]:
    """Yield the values that are keys by their form, or by the name that they are given."""
    for secret in (*find_formats(text), *find_assigned_secrets(text, path)):
        # A URL's login may hold a mere placeholder, such as "password", which the code uses elsewhere too.
        is_placeholder = not (looks_random(secret.value) or is_secret("PASSWORD", secret.value))
        if len(secret.value) >= MIN_PASSWORD_LENGTH and not is_placeholder:
            yield secret.value


def _is_vocabulary(key: str, text: str) -> bool:
    is_plain_word = re.fullmatch(r"[A-Za-z_]+", key) and not looks_random(key)
    return bool(is_plain_word) and text.count(key) > MAX_USES_OF_A_PASSWORD


def _make_stand_in(key: str, number: int) -> str:
    """Return a text like the key, such as `aa-aaaa0001`. It is valid hexadecimal or Base64 if the key is."""
    characters = re.findall(r"\\x..|\\u.{4}|\\.|%[\dA-F]{2}|.", key, re.S)  # an escape sequence must stay valid
    places = [at for at, character in enumerate(characters) if character.isalnum()]
    for at in places:
        if characters[at].isdigit():
            characters[at] = "0"
        else:
            characters[at] = "A" if characters[at].isupper() else "a"

    # The number keeps different keys different.
    for at, digit in zip(reversed(places), reversed(str(number)), strict=False):
        characters[at] = digit
    return "".join(characters)


def _build_pattern(key: str) -> str:
    """Match the key wherever it is. One that could also be a name or a number in code must be delimited as a value."""
    if re.fullmatch(r"[\w.]+", key) and not looks_random(key):
        return rf"""(?:(?<=["'`=:])|(?<=[=:] )|(?<= is )){re.escape(key)}(?=["'`@;& \r\n]|\Z)"""
    return re.escape(key)
