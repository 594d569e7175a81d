"""Finds the imports, constants and helper functions that an answer adds beside the requested code. Text only."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from haloforge.judge.answers.lexing import find_identifiers, mask_literals, measure_statements, shift_code

_DECORATORS = r"(?:\s*(?:@.*|#\[.*)\n)*"
# These patterns cover all mined languages, and capture the name that is bound.
_DEFINITION = re.compile(
    _DECORATORS + r"(?:pub(?:\(\w+\))?\s+|export\s+)?(?:async\s+|const\s+(?=fn))?"
    r"(?:def|class|fn|func(?:tion\*?)?|type|struct|enum|interface)\s+(\w+)"
)
_ASSIGNMENT = re.compile(r"(?:pub\s+|export\s+)?(?:const|static|let|var)\s+(\w+|\{[^}]*\})|(\w+)\s*(?::[^=\n]*)?=[^=]")
IMPORTS = re.compile(r"(?:import|from|use)\s(?!\s*[=(.])|import \(")
_PARAMETER = re.compile(r"[(,{]\s*(?:[*.&]+|mut\s+)?(\w+)")
_LOCAL_ASSIGNMENT = re.compile(r"(?m)^\s*(?:(?:const|let|var|mut)\s+)*(\w+)\s*(?::[^=\n]*)?:?=[^=]")
_HELPER_DEPTH = 3
"""How far helpers of helpers are followed."""


class Piece(NamedTuple):
    """A top-level statement."""

    text: str
    names: set[str]
    """The names that the statement binds."""
    uses: set[str]
    kind: str
    """import, definition, value, or "" for any other statement."""


def list_pieces(code: str, language: str) -> Iterator[Piece]:
    """Yield the top-level statements. A decorator or attribute belongs to the statement below it."""
    lines = code.split("\n")
    top_level = [index for index, indent in measure_statements(code, language).items() if not indent]
    decorated = {following for index, following in pairwise(top_level) if lines[index].startswith(("@", "#["))}
    starts = [index for index in top_level if index not in decorated]

    for start, end in pairwise([*starts, len(lines)]):
        yield _read_piece("\n".join(lines[start:end]).rstrip(), language)


def _read_piece(text: str, language: str) -> Piece:
    mask = mask_literals(text, language)
    if IMPORTS.match(mask):
        return Piece(text, names=_list_imported(mask), uses=set(), kind="import")

    uses = find_identifiers(mask)
    if definition := _DEFINITION.match(mask):
        return Piece(text, names={definition[1]}, uses=uses, kind="definition")
    if assignment := _ASSIGNMENT.match(mask):
        return Piece(text, names=find_identifiers(assignment[1] or assignment[2]), uses=uses, kind="value")
    return Piece(text, names=set(), uses=uses, kind="")


def _list_imported(mask: str) -> set[str]:
    """Return the names that an import binds: not the module that they are from, a path, or what `as` renames."""
    without_module = re.sub(r"\Afrom\s+\S+", "", mask)
    bound = re.sub(r"[\w.*]+\s+as\s|\w+::|\.\w+", " ", without_module)
    return find_identifiers(bound) - {"import", "from", "use", "type", "self"}


def choose_helpers(codes: list[str], body: str, head: str, name: str, source: str, language: str) -> list[Piece]:
    """Return the statements from an answer's blocks that its code uses, and that the file does not provide.

    Args:
        codes: the answer's code blocks.
        body: the function's body with the answer inserted.
        head: the function's signature.
        name: the function's name.
        source: the project's file.
    """
    body_mask = mask_literals(body, language)
    head_without_generics = re.sub(r"\[.*?\]", "", mask_literals(head, language))
    local_names = {name, *_PARAMETER.findall(head_without_generics), *_LOCAL_ASSIGNMENT.findall(body_mask)}
    file_pieces = _list_file_pieces(source, language)
    file_names = {bound for piece in file_pieces for bound in piece.names}

    # Candidate helpers, keyed by the new names that they bind. A later version replaces an earlier one.
    candidates: dict[frozenset[str], Piece] = {}
    for code in codes:
        for piece in list_pieces(code, language):
            if not _may_be_helper(piece, body, name, language):
                continue
            new_names = piece.names - local_names
            if not _conflicts_with_file_import(piece, file_pieces, language):
                new_names -= file_names
            if new_names:
                candidates[frozenset(new_names)] = piece

    # Keep those that the body uses, directly or through other helpers.
    used_names = find_identifiers(body_mask)
    if language == "rust":  # a trait is used without being named
        for piece in candidates.values():
            if piece.kind == "import":
                used_names |= piece.names

    def list_used() -> list[Piece]:
        return [piece for names, piece in candidates.items() if names & used_names]

    for _ in range(_HELPER_DEPTH):
        for piece in list_used():
            used_names |= piece.uses
    return list_used()


def _may_be_helper(piece: Piece, body: str, function_name: str, language: str) -> bool:
    if piece.kind == "import":
        return language != "go"  # Go's imports are fixed afterwards, for the whole file
    is_usage_example = piece.kind == "value" and function_name in piece.uses
    holds_the_answer = body.strip() in piece.text
    return bool(piece.kind) and not is_usage_example and not holds_the_answer


@lru_cache(maxsize=16)
def _list_file_pieces(source: str, language: str) -> tuple[Piece, ...]:
    """Return the file's top-level statements, and in Python also those under `if` and `try`."""
    pieces = list(list_pieces(source, language))
    if language != "python":
        return tuple(pieces)

    nested: list[Piece] = []
    for piece in pieces:
        _, _, block = piece.text.partition("\n")
        if block and not piece.kind:
            nested += list_pieces(shift_code(block, "", language), language)
    return (*pieces, *nested)


def _conflicts_with_file_import(piece: Piece, file_pieces: tuple[Piece, ...], language: str) -> bool:
    """Whether the answer and the file import different standard-library objects under the same name.

    For example, the answer has `from datetime import datetime`, and the file has `import datetime`.
    """
    if language != "python":
        return False

    origin = _read_origin(piece)
    file_origins = [_read_origin(other) for other in file_pieces if other.names & piece.names]
    modules = [text.partition(" ")[2] for text in (origin, *file_origins)]
    are_standard = all(module.partition(".")[0] in sys.stdlib_module_names for module in modules)
    return are_standard and origin not in file_origins


def _read_origin(piece: Piece) -> str:
    """Return the first two words of a Python import, such as "from os.path"; "" for another statement."""
    start = re.match(r"(?:from|import) [\w.]+", piece.text)
    return start[0] if start and piece.kind == "import" else ""


class _Method(NamedTuple):
    receiver: str | None
    """`self` or `cls`; None for a static method."""
    text: str


def free_methods(code: str, source: str) -> tuple[str, list[str]]:
    """Turn new methods into functions, since a verdict cannot change a class. Return the code and the functions."""
    methods = _find_new_methods(code, source)

    def call_as_function(call: re.Match[str]) -> str:
        owner, name = call.groups()
        if name not in methods:
            return call[0]
        receiver = methods[name].receiver
        if receiver is None:
            return f"{name}("
        first_argument = owner if owner == receiver else "type(self)"
        return f"{name}({first_argument}, "

    def rewrite_calls(text: str) -> str:
        return re.sub(r"\b(self|cls)\.(\w+)\(", call_as_function, text)

    return rewrite_calls(code), [rewrite_calls(method.text) for method in methods.values()]


def _find_new_methods(code: str, source: str) -> dict[str, _Method]:
    """Return, by name, the methods that the code defines and calls, and that the project's file does not mention."""
    lines = code.split("\n")
    indents = measure_statements(code, "python")

    methods = {}
    for start, indent in indents.items():
        head = re.match(r"\s*(?:async )?def (\w+)\(\s*(self|cls)?", lines[start])
        if head is None:
            continue
        name, receiver = head.groups()
        is_called = re.search(rf"\b(?:self|cls)\.{name}\(", code)
        if is_called and not re.search(rf"\b{name}\b", source):
            statements_after = (index for index, depth in indents.items() if index > start and depth <= indent)
            end = next(statements_after, len(lines))
            methods[name] = _Method(receiver, shift_code("\n".join(lines[start:end]), "", "python"))
    return methods
