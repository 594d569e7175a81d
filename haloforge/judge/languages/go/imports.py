"""Go refuses a file that imports too much or too little, and an answer can only change its function."""

from __future__ import annotations

import re

from haloforge.judge.answers.lexing import mask_literals

_BLOCK = re.compile(r'^import\s*(?:\([^)]*\)|[\w.]*\s*"[^"]*")', re.M)
_IMPORT = re.compile(r'(?:\b(?!import\b)(\w+)[ \t]+)?"([^"\n]+)"')
_USUAL = (
    "bufio", "bytes", "errors", "fmt", "io", "math", "os", "path/filepath", "reflect", "regexp", "sort", "strconv",
    "strings", "sync", "time", "unicode", "unicode/utf8",
)  # fmt: skip


def mend_imports(file: str, original: str, answer: str) -> str:
    """Return the file without the imports that only the original used, and with those that the answer needs.

    Args: answer: all its code, which may have imports of its own.
    """
    used = _list_qualifiers(file)
    was_used = _list_qualifiers(original)

    def blank(found: re.Match[str]) -> str:
        name = found[1] or _name_package(found[2])
        return f'_ "{found[2]}"' if name in was_used - used else found[0]

    declared = set(re.findall(r"(?<![\w.])(\w+)\b(?!\.)", mask_literals(file, "go")))
    offered = {_name_package(path): path for path in _USUAL} | _list_imports(answer)
    wanted = (used & _list_qualifiers(answer) & offered.keys()) - _list_imports(file).keys() - declared
    added = "".join(f'; import {name} "{offered[name]}"' for name in sorted(wanted))
    file = _BLOCK.sub(lambda block: _IMPORT.sub(blank, block[0]), file)
    return re.sub(r"^package\s+\w+", lambda line: line[0] + added, file, count=1, flags=re.M)


def _list_imports(code: str) -> dict[str, str]:
    return {
        name or _name_package(path): path for block in _BLOCK.findall(code) for name, path in _IMPORT.findall(block)
    }


def _list_qualifiers(code: str) -> set[str]:
    return set(re.findall(r"(?<![\w.])(\w+)\.[A-Z]", mask_literals(code, "go").replace("...", "   ")))


def _name_package(path: str) -> str:
    """Guess a package's name by convention: github.com/a/go-yaml.v3 and a/yaml/v3 are both yaml."""
    return re.sub(r"[./]v\d+$", "", path).rpartition("/")[2].removeprefix("go-").replace("-", "")
