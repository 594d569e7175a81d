"""Decides what is secret, for prompts, reports, trackers, logs, messages and stored settings: `hide_secrets`.

A secret shows by the name that it stands under, by its form, or by being a value that was seen under such a name.
This also runs in the sandbox, so it imports nothing of haloforge.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Any

HIDDEN = "[hidden]"
FREE_SETTINGS = ("hardware.env", "verifier.args", "verifier.stages")
"""Settings that hold whatever their user likes, so that no rule is sure to find the secrets in them."""
SHORTEST_KEY = 8
"""Shorter values, such as the `x` that people give as a key, would match ordinary words."""
SHORTEST_KNOWN = 6
"""The same limit for values that the caller knows to be secrets."""

_NAME_END = r"(?i:[_.](?:pass|secret|token|key)|(?:api|access|auth)[ -]?(?:key|token))|[a-z](?:Key|Token|Secret)"
_SURE_NAME = re.compile(rf"(?i:passw|pwd|^(?:secret|token)$)|(?:{_NAME_END})$")
"""A name of a secret among ordinary words."""
_LIKELY_NAME = re.compile(
    r"passw|passphrase|passcode|pwd|secret|token|credential|hash|salt|(?:api|private)_?key|_(?:pass|pw|pin|otp|cv[cv])$"
    r"|_(?:ssn|iban)$|card_(?:number|num|no)$"
    r"|(?:otp|mfa)_seed|security_answer|kennwort|wachtwoord|mot_de_passe|contrase[nñ]a|_senha|пароль|密码"
)
_KEY_NAME = re.compile(
    r"._keys?(?:_|$)|^_key_|(?:access|auth|licen[cs]e|signing|encryption)key|_(?:authorization|bearer|jwt)(?:_|$)"
    r"|_(?:auth|cookies?|session_?id|(?:access|auth|backup|recovery|reset|verification)_codes?)$"
)
"""_LIKELY_NAME and _KEY_NAME match a column, setting or variable in snake case. The latter also fits short labels."""
_FORMS = re.compile(
    r"\b(?:hf_|sk-|[sr]k_(?:live|test)_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abprs]-|gsk_|xai-|npm_|pypi-|AIza"
    r"|nvapi-|r8_|wandb_v1_|ya29\.)"
    r"(?=[\w-]{0,99}(?:\d|[A-Za-z]{11}))[\w-]{8,}|\bA[KS]IA[A-Z\d]{16}\b|\beyJ[\w-]{6,}\.[\w-]+\.[\w-]*"
    r"|(?:\$(?:2[aby]|argon2\w*|[56](?=\$[\w./]{6}))|\bpbkdf2_\w+)\$[\w$=,./+]+|-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]*"
    r"|(?:(?<=api-key )|(?<=--token )|(?<=--password )|(?<=: Token ))(?=\S{0,99}\d)[^\s\"']{8,}"
    r"|(?<=Bearer )[\w.~+/=%-]{6,}|(?<=Basic )(?=\w*[\d=])[A-Za-z\d+/]{10,}=*"
    r"""|(?<=://)[^\s:/"'@]{1,200}(?=@)|(?:(?<=://)|(?<=\w:/))[^\s:/"']{0,200}:[^\s"]{1,200}(?=@)"""
    r"""|(?:(?<=[?&](?:key|sig)=)|(?<=[?&]code=))[^\s&"']+"""
)
"""Keys by their issuers' prefixes, hashed passwords, credentials in a flag or header, and those of an address."""
_ASSIGNED = re.compile(
    rf"""(?P<head>(?:(?i:(?:passw|pwd)\w{{0,30}}|\b(?:secret|token))|{_NAME_END})"""
    r"""(?:["']? ?[:=] ?(?P<quote>["'])|=|: (?=\S{0,99}\d)(?=\S{8})))"""
    r"""(?(quote)[^"'\n]+(?=(?P=quote))|[^\s&;"']+)"""
)
"""A secret's name with its value: `name=value`, `name: "value"`, or `name: value` if that is no word."""
_IN_A_CALL = re.compile(r"(?:\(|, )[\w.]*$")
_RANDOM = re.compile(r"(?<![\w+])(?:[\da-fA-F]{32,}|(?=(?:[A-Za-z+]*+\d+[A-Za-z+]){2})[A-Za-z\d+]{20,})[\w+/=-]*")
_noted: set[str] = set()


def hide_secrets(data: Any, name: str | None = None, known: Iterable[str] = (), wary: bool = False) -> Any:
    """Return a text, or lists and mappings of texts, with HIDDEN in place of each secret.

    Args:
        name: the column or setting that holds the data, or "" for a mapping of settings. Names then count, and the
            result depends on nothing but the arguments. Without one, this process's own secrets are looked for too.
        known: further secrets, which are found however they are escaped.
        wary: also hides words that look random. Digests do too.
    """
    sought = {secret for secret in known if len(secret) >= SHORTEST_KNOWN}
    if name is None:
        sought |= _noted | _list_secrets({"env": os.environ})
    spellings = re.compile("|".join(map(_spell, sorted(sought, key=len, reverse=True))) or "(?!)")

    def hide(value: Any, path: str) -> Any:
        goes_by_name = name is not None
        if not isinstance(value, str):
            return HIDDEN if goes_by_name and type(value) is int and names_secret(path) else value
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
    """Return what others may see of these dotted settings."""
    return hide_secrets({key: value for key, value in settings.items() if not key.startswith(FREE_SETTINGS)}, "")


def names_secret(text: str) -> bool:
    """Whether a text that may as well be an ordinary word, as in a table of settings, is the name of a secret."""
    return bool(_SURE_NAME.search(text))


def note_secrets(settings: Mapping[str, Any], wary: bool = False) -> None:
    """Have the secrets of these settings hidden from now on in whatever text they turn up."""
    _noted.update(_list_secrets(settings, wary))


def map_values(change: Callable[[Any, str], Any], data: Any, path: str = "") -> Any:
    """Return the data with `change(value, its dotted key)` for each value inside its lists and mappings."""
    if isinstance(data, Mapping):
        return {key: map_values(change, value, f"{path}.{key}".lstrip(".")) for key, value in data.items()}
    if isinstance(data, list | tuple):
        return [map_values(change, element, path) for element in data]
    return change(data, path)


def _list_secrets(settings: Mapping[str, Any], wary: bool = False) -> set[str]:
    """List the values that are secret as a whole. The path of a file, as in PWD or an `ssh_key`, is none."""
    found: set[str] = set()

    def take(value: Any, path: str) -> None:
        text = str(value).strip()
        names_file = path.endswith("ssh_key") and text.startswith(("/", "~"))  # also one that is missing
        if len(text) >= SHORTEST_KEY and not names_file and hide_secrets(value, path, wary=wary) == HIDDEN:
            found.add(text)

    map_values(take, settings)
    return {text for text in found if not _is_path(os.path.expanduser(text))}


def _is_path(text: str) -> bool:
    return os.path.exists(text) or os.path.isdir(os.path.dirname(text).rstrip("/"))


def _is_named_secret(value: str, path: str) -> bool:
    if path.startswith(FREE_SETTINGS) and value.lower() in ("true", "false", "0", "1"):  # TOKENIZERS_PARALLELISM
        return False
    words = "_" + re.sub(r"(?<=[a-z])(?=[A-Z])|[\W_]+", "_", path).lower()
    return bool(_LIKELY_NAME.search(words) or (len(value) >= SHORTEST_KEY and _KEY_NAME.search(words)))


def _hide_assigned(found: re.Match[str]) -> str:
    """Hide the value, unless it is an argument in a program: `connect(password=given)`."""
    before = found.string[max(0, found.start() - 50) : found.start()]
    return found[0] if found["head"].endswith("=") and _IN_A_CALL.search(before) else found["head"] + HIDDEN


def _spell(secret: str) -> str:
    """Return a pattern for the secret as it is, and as URLs, JSON and HTML escape it."""

    def spell(sign: str) -> str:
        percents = "".join(f"%(?:25)*{byte:02x}" for byte in sign.encode(errors="replace"))
        return rf"(?:\\*{re.escape(sign)}|(?i:{percents}|\\+u{ord(sign):04x})|&#?\w+;|\+)"

    return "".join(sign if sign.isascii() and sign.isalnum() else spell(sign) for sign in secret)
