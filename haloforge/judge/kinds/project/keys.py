"""Finds the keys and passwords in a project's files, and replaces each with a stand-in.

This happens before any test runs, so no prompt, reference, failure message or stored copy can have a key. A stand-in
has its key's length and kinds of characters, and replaces it everywhere. So the code builds and the tests pass as
before, unless they compute with the key itself.

Unlike `hide_secrets`, this changes code that must still work, so it leaves ordinary words alone.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.secrecy import find_known_forms, map_values, split_name
from haloforge.judge.kinds.project.archives import DAMAGE_ERRORS, Files, read_archive

STAND_INS_NOTE = "stand_ins"
"""The note of a stored project that lists its stand-ins."""
MAX_SCANNED_BYTES = 2 << 20
"""A larger file is data or generated code, and no prompt shows it."""
MIN_PASSWORD_LENGTH = 6
MIN_RANDOM_LENGTH = 12
MAX_USES_OF_A_PASSWORD = 5
"""A plain word that occurs more often outside the tests belongs to the project's vocabulary."""

# Names, in snake case and with a leading underscore.
_SURE_NAME = re.compile(
    r"(?:passw(?:or)?d|passphrase|_pwd|._pass|._pw|secret"
    r"|(?:api|access|auth|secret|private|signing|encryption|master|licen[cs]e|app|client|hmac|jwt)_?key"
    r"|(?:api|access|auth|bearer|refresh|admin|bot|secret|service)_?token)s?(?:_(?:\d+|dev|prod|live|test|base))?$"
)
_POSSIBLE_NAME = re.compile(
    r"_(?:key|token|secret|password|credential|salt|pepper|auth|authorization|webhook)s?(?:_|$)"
)
"""Matches names such as `sort_key` too, so it counts only with a value that looks random."""

# The places where a name gets a value, in Python, Rust, Go, JavaScript, JSON and TOML.
_NAME = r"(?<![\w-])(?P<name>[\w-]{3,80}+)"
_TYPE = r"(?:[ \t]*:[^=\n\"(),]{1,40}?|[ \t]+(?:string|\[\]byte))?"
_OPERATOR = r"(?:[:!=]?==?|=>|:|\|\||\?\?|\bor\b|\.unwrap_or\w*\((?:\|\w*\|)?)"
_WRAPPER = r"(?:(?:\[\]byte|String::from|Buffer\.from|Some|Secret\w*|bytes\.fromhex|[\w.]*b64decode)?\(\s*|[*&])*"
_LITERAL = r"""(?:[bru]{1,2}#*)?(?P<quote>"{3}|'{3}|["'`])(?P<value>[^\n]{1,500}?)(?<!\\)(?P=quote)"""
_BEFORE_VALUE = rf"""{_NAME}["']?[)\]]?{_TYPE}[ \t]*{_OPERATOR}\s*{_WRAPPER}"""
_ASSIGNMENT = re.compile(rf"(?={_BEFORE_VALUE}{_LITERAL})")
"""Matches may overlap, because in `else: password = "…"` the first name looks like one with a type."""
_JOINED_LITERALS = re.compile(rf"""{_BEFORE_VALUE}(?P<items>(?:(?:"[^"\n]+"|'[^'\n]+')[\s+]*+){{2,50}})""")
_DEFAULT = re.compile(rf"""(?i:get|set|env|setdefault|config)\(\s*["']{_NAME}["'],\s*(?:default=)?{_LITERAL}""")
_COLLECTION = re.compile(
    rf"""{_NAME}["']?{_TYPE}[ \t]*(?::?=|:)\s*(?:&|vec!|\[\]string)?[\[({{](?P<items>[^\])}}]{{1,2000}})"""
)
_ITEM = re.compile(_LITERAL)
_IN_CONNECTION_STRING = re.compile(rf"""(?<=[ ;&?"']){_NAME}=(?P<value>(?=[^\s;&"'(),]*\d)[^\s;&"'(),]+)[ ;&"']""")
_IN_COMMENT = re.compile(rf"""(?:#|//) [^\n]{{0,200}}?{_NAME}(?::| is) (?P<value>(?=\S*\d)[^\s"'`(),]{{7,}})""")
_UNQUOTED_SETTING = re.compile(rf"""{_NAME}[ \t]*[:=][ \t]*(?P<value>[^\s"'$<\[{{!*&|>]\S*)[ \t\r]*(?:#.*)?$""", re.M)
_SETTINGS_FILE = re.compile(r"(?:\.(?:ya?ml|ini|cfg|conf|properties|sh|npmrc|pypirc)|\.env[\w.]*|Dockerfile)$")
_URL_PASSWORD = re.compile(r"""://[^\s:/"'@]{0,200}:([^\s/"'@]{1,200})@""")
_PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]*PRIVATE KEY[A-Z ]*-----(.{60,20000}?)-----END", re.S)
_BASE64_LINE = re.compile(r"\\.|([A-Za-z\d+/]{16,})")

_NO_KEY = re.compile(
    r"\{\w*\}|\{\{|\$[{(]|%[sv(]|^\$[A-Z_]+$|^<.*>|\.{3}|…|^\W+$"  # a template or a placeholder
    r"|^\.|^[a-z_]+\.[a-z_]+\.[a-z_]+\b"  # a module
    r"|^[~^<>=]*\d+\.\d+\.|^[.~]*/|://|\.(?:pem|key|txt|json|html|[jt]s|py)$"  # a version, a path or a URL
    r"|^(?i:password|secret|string|required|optional|hidden|example)$"
)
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
    for form in find_known_forms(text):
        # The forms of private keys and of logins span more than the secret, so they have their own patterns below.
        if _looks_random(form) and not re.search(r"[\s:]", form) and not _NO_KEY.search(form):
            yield form
    for body in _PRIVATE_KEY.findall(text):
        yield from filter(_looks_random, _BASE64_LINE.findall(body))
    yield from (password for password in _URL_PASSWORD.findall(text) if _is_key("password", password))

    patterns = [_ASSIGNMENT, _DEFAULT, _IN_CONNECTION_STRING, _IN_COMMENT]
    if _SETTINGS_FILE.search(path):
        patterns.append(_UNQUOTED_SETTING)
    for pattern in patterns:
        yield from (match["value"] for match in pattern.finditer(text) if _is_key(match["name"], match["value"]))

    # Of several literals, some may be no secret, as in `secrets = {"staging": …}` or `"sk-" + …`.
    for match in (*_COLLECTION.finditer(text), *_JOINED_LITERALS.finditer(text)):
        items = [item["value"] for item in _ITEM.finditer(match["items"])]
        yield from (item for item in items if _is_random_key(item) and _is_key(match["name"], item))


def _is_key(name: str, value: str) -> bool:
    words = split_name(name)
    if len(value) < MIN_PASSWORD_LENGTH or _NO_KEY.search(value):
        return False
    if not _SURE_NAME.search(words):
        return bool(_POSSIBLE_NAME.search(words)) and _is_random_key(value)

    # These only mention a secret: RESET_PASSWORD = "resetPassword", api_key = "SHOP_API_KEY", and most sentences.
    mentions_secret = _SURE_NAME.search(split_name(value))
    if split_name(value) in words or (value.isupper() and mentions_secret):
        return False
    return " " not in value or (name.isupper() and not re.search("passw|secret|key|token", value, re.I))


def _looks_random(value: str) -> bool:
    runs = re.findall(r"[A-Za-z\d]{8,}", value)
    return len(value) >= MIN_RANDOM_LENGTH and any(len(run) >= 16 or not run.isalpha() for run in runs)


def _is_random_key(value: str) -> bool:
    """Like `_looks_random`, but without sentences and names such as `x509Certificate`."""
    return _looks_random(value) and " " not in value and bool(re.search(r"\d{4}|\d[A-Za-z]+\d", value))


def _is_vocabulary(key: str, text: str) -> bool:
    is_plain_word = re.fullmatch(r"[A-Za-z_]+", key) and not _looks_random(key)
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
    if re.fullmatch(r"[\w.]+", key) and not _looks_random(key):
        return rf"""(?:(?<=["'`=:])|(?<=[=:] )|(?<= is )){re.escape(key)}(?=["'`@;& \r\n]|\Z)"""
    return re.escape(key)
