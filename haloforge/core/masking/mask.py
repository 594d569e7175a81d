"""Replaces secrets by HIDDEN, and tells the user which."""

from __future__ import annotations

import logging
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from haloforge.core.masking.assignments import find_assigned_secrets
from haloforge.core.masking.formats import Secret, find_formats, looks_random
from haloforge.core.masking.given import Keys, list_named_keys
from haloforge.core.masking.names import is_secret
from haloforge.core.secrecy import HIDDEN, MIN_KNOWN_LENGTH, compile_spellings, map_values

log = logging.getLogger("haloforge")

_DEFAULT_IN_SCHEMA = re.compile(r"\bproperties\.([^.]+)\.(?:default|const|examples?)$")
_WORD = re.compile(r"[\w+!@#$%^*-]+")


class Mask:
    """Hides the keys that it is given, and those of a known format. It guesses nothing from names, so it suits data.

    Args:
        keys: the label of each key, by its value.
    """

    def __init__(self, keys: Mapping[str, str]) -> None:
        self._keys = {key: label for key, label in keys.items() if len(key) >= MIN_KNOWN_LENGTH}
        self._spellings = compile_spellings(frozenset(self._keys))
        self._told: set[tuple[str, str]] = set()

    def hide(self, data: Any, place: str) -> Any:
        """Return a text, or lists and mappings of texts, without secrets. Each kind is logged once for each place."""
        labels: dict[str, None] = {}

        def hide_in_value(value: Any, path: str) -> Any:
            if not isinstance(value, str):
                return value
            secrets = _join_overlapping(self._find(value, place, path))
            labels.update(dict.fromkeys(secret.label for secret in secrets))
            return _replace(value, secrets)

        hidden = map_values(hide_in_value, data)
        if new_labels := [label for label in labels if (place, label) not in self._told]:
            self._told.update((place, label) for label in new_labels)
            log.warning("hidden in %s: %s", place, ", ".join(new_labels))
        return hidden

    def _find(self, text: str, place: str, path: str = "") -> Iterator[Secret]:
        """`path` is the text's dotted key, if it is a value in a mapping."""
        for match in self._spellings.finditer(text):
            yield Secret.from_match(self._keys.get(match[0], "an escaped key"), match, 0)
        yield from find_formats(text)


class SourceMask(Mask):
    """Also hides what a text assigns to names such as `password`, and the keys in this process's environment.

    It suits what the user has written, such as docs. A `place` that is a file's path tells the language.
    """

    def __init__(self) -> None:
        super().__init__(list_named_keys(os.environ))
        self._distinctive: Keys = {}
        """The secrets found so far that mean nothing else. They are also hidden where they have no name."""

    def hide_again(self, text: str) -> str:
        """Hide the secrets in a text that was put together from those that `hide` has seen, and log nothing."""
        return _replace(text, _join_overlapping(self._find(text, "")))

    def _find(self, text: str, place: str, path: str = "") -> Iterator[Secret]:
        default = _DEFAULT_IN_SCHEMA.search(path)
        if default and is_secret(default[1], text):
            yield Secret(f"the default of {default[1]}", text, 0, len(text))

        for secret in find_assigned_secrets(text, place):
            if _is_distinctive(secret.value):
                self._distinctive[secret.value] = secret.label
            yield secret
        yield from super()._find(text, place)

        if self._distinctive:
            for word in _WORD.finditer(text):
                if word[0] in self._distinctive:
                    yield Secret.from_match(self._distinctive[word[0]], word, 0)


def _is_distinctive(value: str) -> bool:
    has_letters_and_digits = any(map(str.isdigit, value)) and not value.isdigit()
    return looks_random(value) or (has_letters_and_digits and len(value) >= MIN_KNOWN_LENGTH)


def _join_overlapping(secrets: Iterable[Secret]) -> list[Secret]:
    """Return the secrets in the text's order, with one for all that overlap."""
    joined: list[Secret] = []
    for secret in sorted(secrets, key=lambda secret: secret.start):
        if joined and secret.start < joined[-1].end:
            joined[-1] = joined[-1]._replace(end=max(joined[-1].end, secret.end))
        else:
            joined.append(secret)
    return joined


def _replace(text: str, secrets: Iterable[Secret]) -> str:
    parts = []
    position = 0
    for secret in secrets:
        parts += [text[position : secret.start], HIDDEN]
        position = secret.end
    return "".join([*parts, text[position:]])
