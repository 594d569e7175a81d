"""Lists the keys in an environment or in a server's settings, so that they can be hidden wherever they come back."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from urllib.parse import parse_qsl, unquote

from haloforge.core.masking.assignments import find_assigned_secrets
from haloforge.core.masking.formats import find_formats, looks_random
from haloforge.core.masking.names import MIN_TOKEN_LENGTH, Suspicion, is_secret, rate_name
from haloforge.core.secrecy import split_name

Keys = dict[str, str]
"""The label of each key, by its value."""

_SCHEME = re.compile(r"^(?:Bearer|Basic|Token) ", re.I)
_IDENTIFIES = re.compile(r"_(?:id|uuid|sha|commit|ref|revision|name|path|dir|folder|file|bucket)s?$")
"""Matches the names of values that may look random, but which results must show."""
_HEADER = re.compile(r"([\w-]+): ?(?!/)(.+)")
_WORD = re.compile(r"[\w+=-]{20,}")


def list_named_keys(values: Mapping[str, str]) -> Keys:
    """List the keys among variables or headers. Here a name such as SHOP_KEY is enough, as the values are no code."""
    keys = {}
    for name, whole_value in values.items():
        value = _SCHEME.sub("", whole_value.strip())
        is_named_key = rate_name(name) >= Suspicion.LIKELY and len(value) >= MIN_TOKEN_LENGTH
        is_path = value.startswith(("/", "~")) and os.path.exists(os.path.expanduser(value))
        if (is_named_key or is_secret(name, value)) and not is_path:
            keys[value] = name
    return keys


def list_servers_keys(named: Mapping[str, str], words: Sequence[str]) -> Keys:
    """List the keys that a server is given.

    Args:
        named: its variables and headers.
        words: its arguments and its address.
    """
    pairs = list(named.items())
    for previous, word in zip(["", *words], words, strict=False):
        if word.startswith("-"):
            flag, _, value = word.partition("=")
            pairs.append((flag, value))
        elif header := _HEADER.fullmatch(word):
            pairs.append((header[1], header[2]))
        else:
            pairs.append((previous if re.fullmatch(r"-[\w-]+", previous) else "an argument or address", word))

    keys: Keys = {}
    for name, value in pairs:
        if not (_IDENTIFIES.search(split_name(name)) or os.path.exists(value)):
            keys |= {word: name for word in _WORD.findall(value) if looks_random(word)}
        # A value may have a key inside, as a URL or a connection string has.
        keys |= {unquote(secret.value): name for secret in (*find_formats(value), *find_assigned_secrets(value))}
        keys |= list_named_keys({name: value})
        if "://" in value:
            keys |= list_named_keys(dict(parse_qsl(value.partition("?")[2])))
    return keys
