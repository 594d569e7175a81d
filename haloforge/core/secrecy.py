"""Detects and hides secrets in reports, trackers, logs, messages, stored settings and a database's sample values.

A secret is recognised by its name (`api_key`), by its format (`hf_…`), or by having been seen under such a name before.
In doubt it is hidden. `masking/` is for texts that a model must work with, where that would do harm.
This module also runs in the sandbox, so it imports nothing from haloforge.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping
from functools import lru_cache
from typing import Any

HIDDEN = "[hidden]"
SEAL = re.compile(r"\[hidden ([\da-f]{8})\]")
"""Matches what stands for a secret in stored settings and in printed commands (sealing.py)."""
FREE_SETTINGS = ("hardware.env", "verifier.args", "verifier.stages")
"""Settings with arbitrary user content, in which no rule can be sure to find every secret."""
MIN_KEY_LENGTH = 8
"""Shorter values, such as the `x` that people give as a key, would match ordinary words."""
MIN_KNOWN_LENGTH = 6
"""The same limit for values that the caller knows to be secrets."""
KEY_PREFIXES = (
    r"hf_|sk-|[sr]k_(?:live|test)_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abprs]-|gsk_|xai-|npm_|pypi-|AIza"
    r"|nvapi-|r8_|wandb_v1_|ya29\."
)
"""A pattern for the beginnings by which issuers mark their keys."""

_NAME_END = r"(?i:[_.](?:pass|secret|token|key)|(?:api|access|auth)[ -]?(?:key|token))|[a-z](?:Key|Token|Secret)"
_SURE_NAME = re.compile(rf"(?i:passw|pwd|^(?:secret|token)$)|(?:{_NAME_END})$")
"""Matches names that denote a secret even among ordinary words, such as `password` or `apiKey`."""
_LIKELY_NAME = re.compile(
    r"passw|passphrase|passcode|pwd|secret|token|credential|hash|salt|(?:api|private)_?key|_(?:pass|pw|pin|otp|cv[cv])$"
    r"|_(?:ssn|iban)$|card_(?:number|num|no)$"
    r"|(?:otp|mfa)_seed|security_answer|kennwort|wachtwoord|mot_de_passe|contrase[nñ]a|_senha|пароль|密码"
)
_KEY_NAME = re.compile(
    r"._keys?(?:_|$)|^_key_|(?:access|auth|licen[cs]e|signing|encryption)key|_(?:authorization|bearer|jwt)(?:_|$)"
    r"|_(?:auth|cookies?|session_?id|(?:access|auth|backup|recovery|reset|verification)_codes?)$"
)
"""_LIKELY_NAME and _KEY_NAME match the snake-case name of a column, setting or variable. _KEY_NAME also matches
harmless names such as `sort_key`, so it counts only for values of at least MIN_KEY_LENGTH characters."""
_FORMS = re.compile(
    r"(?=\S)(?:(?<!\w)|(?=[$-]))(?:"  # only $ or - can begin a form after a letter; skipping the rest halves the time
    rf"\b(?:{KEY_PREFIXES})"
    r"(?=[\w-]{0,99}(?:\d|[A-Za-z]{11}))[\w-]{8,}|\bA[KS]IA[A-Z\d]{16}\b|\beyJ[\w-]{6,}\.[\w-]+\.[\w-]*"
    r"|(?:\$(?:2[aby]|argon2\w*|[56](?=\$[\w./]{6}))|\bpbkdf2_\w+)\$[\w$=,./+]+|-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*"
    r"|(?:(?<=api-key )|(?<=--token )|(?<=--password )|(?<=: Token ))(?=\S{0,99}\d)[^\s\"']{8,}"
    r"|(?<=hooks\.slack\.com/services/)[\w/]+|\bSG\.[\w-]{16,}\.[\w-]{16,}"
    r"|(?<=Bearer )[\w.~+/=%-]{6,}|(?<=Basic )(?=\w*[\d=])[A-Za-z\d+/]{10,}=*"
    r"""|(?<=://)[^\s:/"'@]{1,200}(?=@)|(?:(?<=://)|(?<=\w:/))[^\s:/"']{0,200}:[^\s"]{1,200}(?=@)"""
    r"""|(?:(?<=[?&](?:key|sig)=)|(?<=[?&]code=))[^\s&"']+)"""
)
"""Matches API keys by their issuers' prefixes, password hashes, and credentials in a flag, a header or a URL."""
_ASSIGNED = re.compile(
    rf"""(?P<head>(?:(?i:(?:passw|pwd)\w{{0,30}}|\b(?:secret|token))|{_NAME_END})"""
    r"""(?:["']? ?[:=] ?(?P<quote>["'])|=|: (?=\S{0,99}\d)(?=\S{8})))"""
    r"""(?(quote)[^"'\n]+(?=(?P=quote))|[^\s&;"']+)"""
)
"""Matches a secret's name and value: `name=value`, `name: "value"`, or `name: value` if that is long and has a digit.
"""
_IN_A_CALL = re.compile(r"(?:\(|, )[\w.]*$")
"""Matches text that ends in the name of a call's keyword argument, such as `connect(db_`."""
_RANDOM = re.compile(r"(?<![\w+])(?:[\da-fA-F]{32,}|(?=(?:[A-Za-z+]*+\d+[A-Za-z+]){2})[A-Za-z\d+]{20,})[\w+/=-]*")
"""Matches random-looking words: at least 32 hexadecimal digits, or at least 20 mixed letters and digits."""
_noted: set[str] = set()


def hide_secrets(data: Any, name: str | None = None, known: Iterable[str] = (), wary: bool = False) -> Any:
    """Return a text, or lists and mappings of texts, with HIDDEN in place of each secret.

    Args:
        name: the column or setting that holds the data, or "" for a mapping of settings. If given, secrets are also
            found by name, and the result depends only on the arguments. If None, this process's secrets are hidden too.
        known: further secrets, which are found even if escaped for a URL, JSON or HTML.
        wary: also hide words that look random, which includes harmless digests.
    """
    known_secrets = {secret for secret in known if len(secret) >= MIN_KNOWN_LENGTH}
    if name is None:
        known_secrets |= _noted | _list_environment_secrets(tuple(os.environ.items()))
    spellings = compile_spellings(frozenset(known_secrets))

    def hide(value: Any, path: str) -> Any:
        goes_by_name = name is not None
        if not isinstance(value, str):
            is_secret_number = goes_by_name and type(value) is int and names_secret(path)
            return HIDDEN if is_secret_number else value
        if goes_by_name and value and _is_named_secret(value, path):
            return HIDDEN

        text = spellings.sub(HIDDEN, value)
        text = _FORMS.sub(HIDDEN, text)
        text = _ASSIGNED.sub(_hide_assigned, text)
        if wary or (goes_by_name and path.startswith(FREE_SETTINGS)):
            text = _RANDOM.sub(HIDDEN, text)
        return text

    return map_values(hide, data, name or "")


def select_shown_settings(settings: Mapping[str, Any]) -> Any:
    """Return the dotted settings that may be shared: without FREE_SETTINGS, and with secrets hidden."""
    return hide_secrets({key: value for key, value in settings.items() if not key.startswith(FREE_SETTINGS)}, "")


def names_secret(text: str) -> bool:
    """Whether a text is certainly the name of a secret. It is strict, for texts that may also be ordinary words."""
    return bool(_SURE_NAME.search(text))


def find_known_forms(text: str) -> list[str]:
    """List the parts of a text that have the form of a key, a password hash or a login."""
    return _FORMS.findall(text)


def split_name(name: str) -> str:
    """Return a name in snake case, with an underscore before each word: `_api_key` for `apiKey`."""
    return "_" + re.sub(r"(?<=[a-z])(?=[A-Z])|[\W_]+", "_", name).lower()


def note_secrets(settings: Mapping[str, Any], wary: bool = False) -> None:
    """Register the secrets in these settings, so that `hide_secrets` hides them in any later text."""
    _noted.update(_list_secrets(settings, wary))


def map_values(change: Callable[[Any, str], Any], data: Any, path: str = "") -> Any:
    """Return the data with `change(value, its dotted key)` for each value inside its lists and mappings."""
    if isinstance(data, Mapping):
        return {key: map_values(change, value, f"{path}.{key}".lstrip(".")) for key, value in data.items()}
    if isinstance(data, list | tuple):
        return [map_values(change, element, path) for element in data]
    return change(data, path)


@lru_cache(1)
def _list_environment_secrets(variables: tuple[tuple[str, str], ...]) -> set[str]:
    """Cached, because every error message asks, and the scan takes longer than reading a row."""
    return _list_secrets({"env": dict(variables)})


def _list_secrets(settings: Mapping[str, Any], wary: bool = False) -> set[str]:
    """List the values that are entirely secret. File paths, as in PWD or an `ssh_key`, are excluded."""
    secret_values: set[str] = set()

    def collect(value: Any, path: str) -> None:
        text = str(value).strip()
        names_file = path.endswith("ssh_key") and text.startswith(("/", "~"))  # even if that file does not exist
        if len(text) >= MIN_KEY_LENGTH and not names_file and hide_secrets(value, path, wary=wary) == HIDDEN:
            secret_values.add(text)

    map_values(collect, settings)
    return {text for text in secret_values if not _is_path(os.path.expanduser(text))}


def _is_path(text: str) -> bool:
    return os.path.exists(text) or os.path.isdir(os.path.dirname(text).rstrip("/"))


def _is_named_secret(value: str, path: str) -> bool:
    # a flag such as TOKENIZERS_PARALLELISM=false is no secret
    if path.startswith(FREE_SETTINGS) and value.lower() in ("true", "false", "0", "1"):
        return False
    snake_name = split_name(path)
    if _LIKELY_NAME.search(snake_name):
        return True
    return len(value) >= MIN_KEY_LENGTH and bool(_KEY_NAME.search(snake_name))


def _hide_assigned(match: re.Match[str]) -> str:
    """Hide the value, unless it is a seal, or an argument in a program: `connect(password=given)`."""
    before = match.string[max(0, match.start() - 50) : match.start()]
    is_keyword_argument = match["head"].endswith("=") and _IN_A_CALL.search(before)
    is_sealed = SEAL.fullmatch(match[0].removeprefix(match["head"]))
    return match[0] if is_keyword_argument or is_sealed else match["head"] + HIDDEN


@lru_cache(8)
def compile_spellings(secrets: frozenset[str]) -> re.Pattern[str]:
    """Return a pattern that matches each of the secrets, however it is escaped."""
    longest_first = sorted(secrets, key=len, reverse=True)
    return re.compile("|".join(map(_build_secret_pattern, longest_first)) or "(?!)")  # "(?!)" matches nothing


def _build_secret_pattern(secret: str) -> str:
    """Return a pattern that matches the secret literally, or escaped as in a URL, JSON or HTML."""

    def spell(character: str) -> str:
        if character.isascii() and character.isalnum():
            return character
        percents = "".join(f"%(?:25)*{byte:02x}" for byte in character.encode(errors="replace"))
        return rf"(?:\\*{re.escape(character)}|(?i:{percents}|\\+u{ord(character):04x})|&#?\w+;|\+)"

    return "".join(map(spell, secret))
