"""The table of all `Language` records by toolchain, from which the verifiers choose."""

from __future__ import annotations

from haloforge.judge.languages import LANGUAGES
from haloforge.judge.verifiers.builds import Language
from haloforge.judge.verifiers.toolchain import read_versions


def _load_toolchains() -> dict[str, dict[str, Language]]:
    toolchains: dict[str, dict[str, Language]] = {}
    for language in LANGUAGES.values():
        if language.toolchains:
            toolchains.update(language.load(language.toolchains))
    return toolchains


def _choose_default_rows() -> dict[str, Language]:
    defaults: dict[str, Language] = {}
    for name in LANGUAGES:
        for rows in LANGUAGE_ROWS.values():
            if name in rows:
                defaults.setdefault(name, rows[name])
    return defaults


LANGUAGE_ROWS = _load_toolchains()
"""Toolchain → language → row."""
EVERY_LANGUAGE = _choose_default_rows()
"""Language → the row of its first toolchain, for verifiers that judge any language."""


def read_tool_versions() -> dict[str, str]:
    """Return the version of every language tool that is installed here."""
    tools: list[str] = []
    for rows in LANGUAGE_ROWS.values():
        for row in rows.values():
            tools += row.tools
    return read_versions(tools)
