"""Says whether a name and its value make a secret. The less a name says, the more its value must look like a key."""

from __future__ import annotations

import re
from enum import IntEnum
from functools import lru_cache

from haloforge.core.masking.formats import TEMPLATE, looks_random
from haloforge.core.secrecy import split_name

MIN_PASSWORD_LENGTH = 4
MIN_TOKEN_LENGTH = 8
MIN_KINDS_OF_CHARACTERS = 24
MIN_NUMBERS = 4
"""A generated key with signs, such as Django's, has at least so many different characters, and runs of digits."""


class Suspicion(IntEnum):
    NONE = 0
    POSSIBLE = 1
    """Such as `key` or `token_for_tests`: the value must look random."""
    LIKELY = 2
    """Such as `token` or `stripe_key`: the value must not be a word."""
    SURE = 3
    """Such as `password` or `api_key`: any value counts, but for a placeholder."""


# These match names in snake case, with a leading underscore.
_ENDING = r"s?(?:_?\d+|_(?:dev|prod|live|test|base))?$"
_ORDINARY_NAME = re.compile(
    r"_(?:sort|order|group|primary|foreign|partition|row|object|cache|lookup|issue|project|space|public|idempotency"
    r"|page|next|continuation|cursor|sync|[be]os|pad|unk|sep|cls|mask|start|end|stop|image|audio|video)_(?:key|token)s?$"
)
_NAMES = {
    Suspicion.SURE: re.compile(
        r"(?:passw(?:or)?d|pass_?phrase|passcode|_pwd|[^_]_pw|secret"
        r"|(?:db|sql|pg|smtp|mail|ftp|ssh|redis|mongo|ldap|proxy|admin|root|user|auth|key|store)_?pass"
        r"|(?:api|access|auth|account|secret|private|signing|encryption|master|licen[cs]e|app|client|hmac|jwt)_?key"
        rf"|(?:api|access|auth|bearer|refresh|admin|bot|secret|service)_?token){_ENDING}"
    ),
    Suspicion.LIKELY: re.compile(rf"(?:token|[^_]_key|_(?:pass|pw|credential|auth|authorization|cookie)){_ENDING}"),
    Suspicion.POSSIBLE: re.compile(r"_(?:key|token|secret|password|credential|salt|pepper|auth|webhook|sig)s?(?:_|$)"),
}
_NO_SECRET = re.compile(
    r"^\.|^[a-z_]+\.[a-z_]+\.[a-z_]+\b|^\w+\[.*\]$"  # a module or a type
    r"|^[~^<>=]*\d+\.\d+\.|^[.~]+/|^/.*/|://|\.(?:pem|key|txt|json|html|[jt]s|py)$"  # a version, a path or a URL
    r"|^(?i:password|secret|str|string|bytes|bool|boolean|text|true|false|none|null|nil|undefined"
    r"|required|optional|hidden|example|default)$"
)
_BASE64_KEY = re.compile(r"[A-Za-z\d+/]{32,}=*")
_MENTION = re.compile(r"passw|secret|key|token", re.I)
_NUMBERED = re.compile(r"[A-Za-z]\d|\d[A-Za-z]")
_NOT_ONLY_NUMBERED = re.compile(r"[A-Za-z]\d{3}(?![A-Za-z])|\d[A-Za-z]+\d|[a-z]\d+[a-z]{2}")
"""Matches `abc123` and `s3cret`, but not `address_line1` or `SHOP-1234`, which keys of dicts and tables may be."""


@lru_cache(4096)
def rate_name(name: str) -> Suspicion:
    words = split_name(name.strip("_-"))
    if _ORDINARY_NAME.search(words):
        return Suspicion.NONE
    return next((suspicion for suspicion, pattern in _NAMES.items() if pattern.search(words)), Suspicion.NONE)


def is_secret(name: str, value: str) -> bool:
    suspicion = rate_name(name)
    if not suspicion or len(value) < MIN_PASSWORD_LENGTH:
        return False
    if suspicion == Suspicion.SURE and _is_long_key(value):
        return True
    if TEMPLATE.search(value) or _NO_SECRET.search(value) or _only_mentions_secret(name, value):
        return False

    # In capitals, such a name is that of an environment variable, which is where keys are kept.
    is_variable = name.isupper() and name.endswith(("_TOKEN", "_PASS")) and len(value) >= MIN_TOKEN_LENGTH
    if suspicion == Suspicion.SURE or is_variable:
        return True
    if suspicion == Suspicion.LIKELY and re.fullmatch(r"[^\s.:]+", value):
        digits = _NOT_ONLY_NUMBERED if name.lower().endswith(("key", "keys")) else _NUMBERED
        if digits.search(value):
            return True
    return looks_random(value)


def _is_long_key(value: str) -> bool:
    """Whether the value is surely generated. By chance it may begin as a path does, or have a template's signs."""
    if _BASE64_KEY.fullmatch(value):
        return looks_random(value)
    is_varied = len(set(value)) >= MIN_KINDS_OF_CHARACTERS and len(re.findall(r"\d+", value)) >= MIN_NUMBERS
    return is_varied and not re.search(r"\s|://", value)


def _only_mentions_secret(name: str, value: str) -> bool:
    """Whether the value repeats the name, names a variable such as SHOP_API_KEY, or is a sentence."""
    if split_name(value) in split_name(name):
        return True
    if " " in value:
        may_be_passphrase = name.isupper() or value.islower()
        return bool(_MENTION.search(value)) or not may_be_passphrase
    return bool(re.fullmatch(r"[A-Z]+(?:_[A-Z]+)+", value) and rate_name(value))
