"""Finds the secrets that their form gives away, whatever they are called."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import NamedTuple

from haloforge.core.secrecy import KEY_PREFIXES

MIN_RANDOM_LENGTH = 12
MAX_RANDOM_PIECE_LENGTH = 3
"""Random text changes between digits, capitals and small letters at least this often on average. Names do not."""
TEMPLATE = re.compile(r"\{\w*\}|\{\{|\$[{(]|%[sv(]|^\$[A-Za-z_]+$|^<.*>|^[{%].*[}%]$|^\[.*\]$|\.{3}|…|^\W+$")
"""Matches a value that only stands for another, such as `${PASSWORD}`, `<your key>` or `sk-...`."""

_RUN = re.compile(r"[A-Za-z\d]{8,}")
_PIECE = re.compile(r"[A-Z]?[a-z]+|[A-Z]+|\d+")
_LONG_NUMBER_IN_WORD = re.compile(r"[A-Za-z]\d{6}|\d{6}[A-Za-z]")
_MANY_LETTERS = re.compile(r"[a-z]{20}|[A-Z]{20}")
_UNSPEAKABLE = re.compile(r"[b-df-hj-np-tv-z]{5}", re.I)
_PREFIXED = re.compile(rf"(?<![\w-])(?P<prefix>{KEY_PREFIXES})(?P<body>[\w-]{{8,}})")
_ORDINARY_PREFIXES = ("hf_", "npm_", "pypi-", "sk-", "xai-", "github_pat_")
"""Names begin with these too: `hf_hub_download`, `sk-learn-tools`."""
_KEY_BODY = re.compile(r"[A-Za-z\d]{16}|[A-Za-z]{6}\d{3}")
_SURE_FORMATS = {
    "an AWS key": re.compile(r"\b(A[KS]IA[A-Z\d]{16})\b"),
    "a JWT": re.compile(r"(?<![\w-])(eyJ[\w-]{6,}+\.[\w-]++\.[\w-]*)"),
    "a SendGrid key": re.compile(r"(?<![\w-])(SG\.[\w-]{16,}+\.[\w-]{16,})"),
    "a Slack webhook": re.compile(r"hooks\.slack\.com/services/(\w+/[\w/]+)"),
    "a password hash": re.compile(r"((?:\$(?:2[aby]|argon2\w{1,2}|[56])|pbkdf2_\w{3,9})\$[\w$=,./+]{20,})"),
}
_HEADER = re.compile(r"""(?:Bearer|Basic|(?:: |["'])Token) ([\w.~+/%-]{8,}=*)""")
_URL_LOGIN = re.compile(r"""://(?P<login>(?P<user>[^\s:/"'@]{0,200}+)(?::(?P<password>[^\s/"'?]{1,200}))?)@""")
_PRIVATE_KEY = re.compile(r"-----BEGIN [A-Z ]{0,20}PRIVATE KEY[A-Z ]{0,20}-----(.*?)(?:(-----END)|(?=-----)|\Z)", re.S)
_BASE64_LINE = re.compile(r"\\.|([A-Za-z\d+/]{16,})")
_FULL_LINE_LENGTH = 60


class Secret(NamedTuple):
    """A secret in a text."""

    label: str
    """Its name or its kind, which may be shown."""
    value: str
    start: int
    end: int
    """`text[start:end]` is what to hide: the value, or the whole login that it is the password of."""

    @classmethod
    def from_match(cls, label: str, match: re.Match[str], group: int | str) -> Secret:
        return cls(label, match[group], *match.span(group))


def looks_random(value: str) -> bool:
    """Whether a text looks generated, unlike words, dates and names such as `x509Certificate`."""
    runs = _RUN.findall(value)
    if len(value) < MIN_RANDOM_LENGTH or " " in value or not runs:
        return False
    pieces = _PIECE.findall(" ".join(runs))
    has_short_pieces = sum(map(len, pieces)) <= MAX_RANDOM_PIECE_LENGTH * len(pieces)
    is_gibberish = _MANY_LETTERS.search(value) and _UNSPEAKABLE.search(value)
    return has_short_pieces or bool(is_gibberish or _LONG_NUMBER_IN_WORD.search(value))


def find_formats(text: str) -> Iterator[Secret]:
    """Yield API keys, password hashes, private keys, and the credentials in headers and URLs."""
    for label, pattern in _SURE_FORMATS.items():
        yield from (Secret.from_match(label, match, 1) for match in pattern.finditer(text))

    for match in _PREFIXED.finditer(text):
        body = match["body"]
        if match["prefix"] not in _ORDINARY_PREFIXES or _KEY_BODY.search(body) or looks_random(body):
            yield Secret.from_match(f"a key that begins with {match['prefix']}", match, 0)

    for match in _HEADER.finditer(text):
        if looks_random(match[1]) or re.search(r"\d{3}|\d[A-Za-z]+\d|=$", match[1]):
            yield Secret.from_match("the key in a header", match, 1)

    yield from _find_logins(text)
    yield from _find_private_keys(text)


def _find_logins(text: str) -> Iterator[Secret]:
    for match in _URL_LOGIN.finditer(text):
        password = match["password"]
        if password and not TEMPLATE.search(password):
            yield Secret("the login of a URL", password, *match.span("login"))
        elif looks_random(match["user"]):  # a token in place of the user, unlike `git@`
            yield Secret.from_match("the login of a URL", match, "user")


def _find_private_keys(text: str) -> Iterator[Secret]:
    for block in _PRIVATE_KEY.finditer(text):
        # Without its last line, the block may be a mere mention, which ordinary text follows.
        min_length = 1 if block[2] else _FULL_LINE_LENGTH
        for line in _BASE64_LINE.finditer(text, *block.span(1)):
            if len(line[1] or "") >= min_length:
                yield Secret.from_match("a private key", line, 1)
