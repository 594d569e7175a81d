"""The registry of languages. Each sub-folder holds a language's record (record.py) and the code that it names.

Folders are discovered automatically, so adding a language changes no file outside its own (docs/guides/extending.md).
"""

from __future__ import annotations

import importlib
import pkgutil
from collections.abc import Iterator
from dataclasses import replace

from haloforge.judge.languages.record import KnownLanguage


def _find_records() -> Iterator[KnownLanguage]:
    for module in pkgutil.iter_modules(__path__, f"{__name__}."):
        if module.ispkg:
            for language in importlib.import_module(module.name).RECORDS:
                yield replace(language, folder=module.name)


LANGUAGES = {language.name: language for language in sorted(_find_records(), key=lambda language: language.rank)}
TOOLS = {tool.name: (language, tool) for language in LANGUAGES.values() for tool in language.tools}
MINED = {name: language.mining for name, language in LANGUAGES.items() if language.mining}
"""The languages whose projects can be mined for tasks."""


def get_title(name: str) -> str:
    return LANGUAGES[name].title if name in LANGUAGES else name


def list_family(name: str) -> set[str]:
    """Return the names of the language and of its variants."""
    family = (LANGUAGES[name].family if name in LANGUAGES else "") or name
    return {family, *(language.name for language in LANGUAGES.values() if language.family == family)}
