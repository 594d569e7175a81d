"""Finds the `#include` lines of C and C++ code, and tells headers from source files by their names."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePosixPath

from haloforge.judge.answers.lexing import mask_literals

SOURCE_SUFFIXES = (".c", ".cc", ".cpp", ".cxx")
HEADER_SUFFIXES = (".h", ".hh", ".hpp", ".hxx")
_DIRECTIVE = re.compile(r"^[ \t]*(?P<hash>#)[ \t]*(?P<word>if|endif|include)[ \t]*(?P<file>[<\"][^>\"\n]+[>\"])?", re.M)


@dataclass(frozen=True, slots=True)
class Include:
    spelling: str
    """The file's name with its quotes or angle brackets."""
    start: int
    end: int
    is_conditional: bool
    """Whether it stands inside an `#if`."""

    @property
    def name(self) -> str:
        return self.spelling[1:-1]

    @property
    def path(self) -> PurePosixPath:
        return PurePosixPath(self.name)

    @property
    def is_quoted(self) -> bool:
        return self.spelling.startswith('"')


def list_includes(code: str) -> list[Include]:
    """List the includes of `code` in order, without those in comments."""
    mask = mask_literals(code, "cpp")
    includes = []
    depth = 0
    for directive in _DIRECTIVE.finditer(code):
        if mask[directive.start("hash")] != "#":
            continue
        if directive["word"] == "if":
            depth += 1
        elif directive["word"] == "endif":
            depth -= 1
        elif directive["file"]:
            includes.append(Include(directive["file"], directive.start(), directive.end(), is_conditional=depth > 0))
    return includes


def is_source(name: str) -> bool:
    return name.endswith(SOURCE_SUFFIXES)


def is_header(name: str) -> bool:
    return name.endswith(HEADER_SUFFIXES)
