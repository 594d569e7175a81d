"""Fix a Go file's imports after an answer has replaced one of its functions.

An unused or missing import is a compile error, and the answer itself can change only its function.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.lexing import mask_literals

_IMPORT_DECLARATION = re.compile(r'^import\s*(?:\([^)]*\)|[\w.]*\s*"[^"]*")', re.M)
_IMPORT_SPEC = re.compile(r'(?:\b(?!import\b)(\w+)[ \t]+)?"([^"\n]+)"')
"""One import inside a declaration. The groups are its alias, if any, and its path."""
_COMMON_PACKAGES = (
    "bufio", "bytes", "errors", "fmt", "io", "math", "os", "path/filepath", "reflect", "regexp", "sort", "strconv",
    "strings", "sync", "time", "unicode", "unicode/utf8",
)  # fmt: skip
"""Standard packages that an answer may use without importing them."""


def mend_imports(file: str, original: str, answer: str) -> str:
    """Return `file` with the imports that the answer needs. Those that only the original used become blank imports.

    Args:
        file: the file's text with the answer in place.
        original: the file's text before that.
        answer: all the answer's code, which may have imports of its own.
    """
    used = _list_qualifiers(file)
    was_used = _list_qualifiers(original)

    def blank_if_unused(spec: re.Match[str]) -> str:
        name = spec[1] or _name_package(spec[2])
        return f'_ "{spec[2]}"' if name in was_used - used else spec[0]

    # A name that also occurs without a dot after it is taken for a variable, not a package.
    bare_names = set(re.findall(r"(?<![\w.])(\w+)\b(?!\.)", mask_literals(file, "go")))
    importable = {_name_package(path): path for path in _COMMON_PACKAGES} | _list_imports(answer)
    missing = (used & _list_qualifiers(answer) & importable.keys()) - _list_imports(file).keys() - bare_names
    import_text = "".join(f'; import {name} "{importable[name]}"' for name in sorted(missing))

    # New imports go on the package line, so that line numbers do not change.
    file = _IMPORT_DECLARATION.sub(lambda block: _IMPORT_SPEC.sub(blank_if_unused, block[0]), file)
    return re.sub(r"^package\s+\w+", lambda line: line[0] + import_text, file, count=1, flags=re.M)


def _list_imports(code: str) -> dict[str, str]:
    imports = {}
    for block in _IMPORT_DECLARATION.findall(code):
        for alias, path in _IMPORT_SPEC.findall(block):
            imports[alias or _name_package(path)] = path
    return imports


def _list_qualifiers(code: str) -> set[str]:
    """Return each `pkg` that the code uses as `pkg.Name`. The dots of `...pkg.Name` are masked, or they hide it."""
    return set(re.findall(r"(?<![\w.])(\w+)\.[A-Z]", mask_literals(code, "go").replace("...", "   ")))


def _name_package(path: str) -> str:
    """Guess a package's name by convention: github.com/a/go-yaml.v3 and a/yaml/v3 are both yaml."""
    return re.sub(r"[./]v\d+$", "", path).rpartition("/")[2].removeprefix("go-").replace("-", "")
