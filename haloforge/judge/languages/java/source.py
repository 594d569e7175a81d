"""Find and edit the classes and imports in Java source code."""

from __future__ import annotations

import re

from haloforge.judge.answers.lexing import (
    Declaration,
    find_declarations,
    find_identifiers,
    find_scope_name,
    mask_literals,
    replace_spans,
)
from haloforge.judge.answers.names import remove_spans

TUPLES = "org.javatuples"
"""MultiPL-E's prompts import all of this package, whether or not they need it."""
JDK_IMPORT = re.compile(r"import (?:static )?javax?\.")
_TUPLE_CLASSES = {"Unit", "Pair", "Triplet", "Quartet", "Quintet", "Sextet", "Septet", "Octet", "Ennead", "Decade"}
_HEADER = re.compile(r"(?:^|(?<=;))[ \t]{0,20}((import|package)\s[\w\s.*]{1,300};)", re.M)
_MAIN = re.compile(r"\bvoid\s+main\s*\(")
_PUBLIC = re.compile(r"\bpublic\b")


def split_imports(code: str) -> tuple[list[str], str]:
    """Return the import lines, and the rest without its package line: everything is built in the unnamed package."""
    headers = list(_HEADER.finditer(mask_literals(code, "java")))
    imports = [" ".join(header[1].split()) for header in headers if header[2] == "import"]
    return imports, remove_spans(code, [header.span(1) for header in headers])


def list_classes(code: str) -> list[tuple[str, Declaration]]:
    """Return the top-level classes with their names."""
    classes = []
    for item in find_declarations(mask_literals(code, "java"), "java"):
        if scope := find_scope_name(item):
            classes.append((scope[1], item))
    return classes


def list_annotations(mask: str) -> set[str]:
    """Return the annotations that masked code uses by their simple names."""
    return set(re.findall(r"@([A-Z]\w*)", mask))


def find_main_class(code: str) -> str:
    """Return the class that has a method `main`, a public one first; "" if there is none."""
    mask = mask_literals(code, "java")
    with_main = []
    for name, item in list_classes(code):
        if any(_MAIN.search(member.head) for member in find_declarations(mask, "java", item.brace + 1, item.end)):
            if _PUBLIC.search(item.head):
                return name
            with_main.append(name)
    return with_main[0] if with_main else ""


def fit_any_file(code: str) -> str:
    """Remove `package` and each top-level `public`, which would dictate the file's name. Line numbers are kept."""
    mask = mask_literals(code, "java")
    edits = []
    for item in find_declarations(mask, "java"):
        if re.match(r"package\s", item.head):
            edits.append((item.start, item.end, "\n" * code.count("\n", item.start, item.end)))
        elif item.brace >= 0:
            public = _PUBLIC.search(mask, item.start, item.brace)
            if public:
                edits.append((*public.span(), ""))
    return replace_spans(code, edits)


def list_needed_imports(imports: list[str], code: str) -> list[str]:
    """Return the library imports whose classes `code` uses and does not declare."""
    mask = mask_literals(code, "java")
    used = find_identifiers(mask) - set(re.findall(r"\b(?:class|interface|enum|record)\s+(\w+)", mask))
    library_imports = [line for line in imports if not JDK_IMPORT.match(line)]
    return [line for line in library_imports if used & _find_imported_names(line)]


def _find_imported_names(line: str) -> set[str]:
    if line == f"import {TUPLES}.*;":
        return _TUPLE_CLASSES
    return {line.rstrip("; ").rpartition(".")[2]}
