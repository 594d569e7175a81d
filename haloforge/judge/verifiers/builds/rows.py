"""The table of all `Language` records by toolchain, from which the verifiers choose."""

from __future__ import annotations

from haloforge.judge.languages import LANGUAGES
from haloforge.judge.verifiers.builds import Language
from haloforge.judge.verifiers.toolchain import read_versions

LANGUAGE_ROWS: dict[str, dict[str, Language]] = {
    name: rows
    for language in LANGUAGES.values()
    if language.toolchains
    for name, rows in language.load(language.toolchains).items()
}
"""Toolchain → language → row."""
EVERY_LANGUAGE: dict[str, Language] = {
    name: found[0] for name in LANGUAGES if (found := [rows[name] for rows in LANGUAGE_ROWS.values() if name in rows])
}
"""Language → the row of its first toolchain, for verifiers that judge any language."""


def read_tool_versions() -> dict[str, str]:
    """Return the version of every language tool that is installed here."""
    return read_versions(tool for rows in LANGUAGE_ROWS.values() for row in rows.values() for tool in row.tools)
