"""Prepares an answer of several named files, which import each other, for being joined into one file."""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Collection, Sequence

from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.answers.names import find_unshared_lines, parse_piece
from haloforge.judge.languages.gnu.own_headers import resolve_own_header

_FILE = re.compile(r"\b(\w+)\.(?:py|rs)\b")
_C_FILE = re.compile(r"(?<![\w-])[\w-]+\.(?:[ch]|cc|hh|[ch]pp|[ch]xx)\b")
_MODULE = re.compile(r"^(?:pub )?mod (\w+);", re.M)


def resolve_own_files(codes: Sequence[str], language: str | None, text: str) -> list[str]:
    """Return the blocks of the answer `text`, without their imports of files that are other blocks of the answer."""
    file_stems = {*_FILE.findall(text)}
    if file_stems and language == "python":
        defined = {name for code in codes for name in parse_piece(code, language).defines}
        return [_resolve_python(code, file_stems - sys.stdlib_module_names, defined) for code in codes]
    if file_stems and language == "rust":
        return _resolve_rust(codes, text)
    if language in ("c", "cpp", "cpp-windows"):
        return resolve_own_header(codes, _find_block_names(codes, text, _C_FILE))
    return [*codes]


def _resolve_python(code: str, file_stems: Collection[str], defined: set[str]) -> str:
    """Replace imports of the answer's own files by assignments, if the answer defines every name taken from them."""
    tree = parse_python(code)
    if tree is None:
        return code

    lines = code.split("\n")
    for node in find_unshared_lines(tree.body):
        if not isinstance(node, ast.Import | ast.ImportFrom):
            continue
        source = getattr(node, "module", None) or ""
        if source.rpartition(".")[2] in file_stems:  # from helpers import add
            used = {alias.name for alias in node.names} - {"*"}
            assignments = [f"{alias.asname} = {alias.name}" for alias in node.names if alias.asname]
        elif all(alias.name in file_stems for alias in node.names):  # import helpers
            used, assignments = _build_module_stand_ins(node.names, code)
        else:
            continue

        if used <= defined:
            # Empty lines keep the later statements at their line numbers.
            span = slice(node.lineno - 1, node.end_lineno)
            padding = [""] * (len(lines[span]) - 1)
            lines[span] = ["; ".join(assignments), *padding]
    return "\n".join(lines)


def _build_module_stand_ins(aliases: Sequence[ast.alias], code: str) -> tuple[set[str], list[str]]:
    """Return the names that `code` uses from these modules, and for each module the assignment of a stand-in."""
    used = set()
    assignments = []
    for alias in aliases:
        module = alias.asname or alias.name
        names = set(re.findall(rf"\b{module}\.(?!py\b)(\w+)", code))
        members = ", ".join(f"{name}={name}" for name in sorted(names))
        assignments.append(f"{module} = __import__('types').SimpleNamespace({members})")
        used |= names
    return used, assignments


def _resolve_rust(codes: Sequence[str], text: str) -> list[str]:
    """Inline each `mod name;`, and empty the block that was its file."""
    named_blocks = {name: codes[index] for index, name in _find_block_names(codes, text, _FILE).items()}
    files = {name: code for name, code in named_blocks.items() if not _MODULE.search(code)}
    declared = [name for code in codes for name in _MODULE.findall(code)]
    inlined = {files[name] for name in declared if name in files}

    def inline(declaration: re.Match[str]) -> str:
        name = declaration[1]
        if name not in files:
            return declaration[0]
        return f"{declaration[0].removesuffix(';')} {{\n{files.pop(name)}}}"

    # A file is inlined once, into the last block that declares it.
    resolved = ["" if code in inlined else _MODULE.sub(inline, code) for code in reversed(codes)]
    return resolved[::-1]


def _find_block_names(codes: Sequence[str], text: str, file_name: re.Pattern[str]) -> dict[int, str]:
    """Map the index of a block to its file's name, which appears before the block or in its first line."""
    block_names = {}
    previous_end = 0
    for index, code in enumerate(codes):
        start = max(previous_end, text.find(code.strip(), previous_end))
        first_line = code.partition("\n")[0]
        is_directive = first_line.lstrip().startswith("#")  # an #include names another file
        names = file_name.findall(text[previous_end:start] + ("" if is_directive else first_line))
        if names:
            block_names[index] = names[-1]
        previous_end = start + len(code.strip())
    return block_names
