"""The imports, constants and functions that an answer writes beside its code. Text only."""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from functools import lru_cache
from itertools import pairwise
from typing import NamedTuple

from haloforge.judge.answers.lexing import find_identifiers, mask_literals, measure_statements, shift_code

_MARKS = r"(?:\s*(?:@.*|#\[.*)\n)*"
_DEFINES = re.compile(
    _MARKS + r"(?:pub(?:\(\w+\))?\s+|export\s+)?(?:async\s+|const\s+(?=fn))?"
    r"(?:def|class|fn|func(?:tion\*?)?|type|struct|enum|interface)\s+(\w+)"
)
_ASSIGNS = re.compile(r"(?:pub\s+|export\s+)?(?:const|static|let|var)\s+(\w+|\{[^}]*\})|(\w+)\s*(?::[^=\n]*)?=[^=]")
IMPORTS = re.compile(r"(?:import|from|use)\s(?!\s*[=(.])|import \(")


class Piece(NamedTuple):
    """A top-level statement."""

    text: str
    names: set[str]
    """The names that the statement binds."""
    uses: set[str]
    kind: str
    """import, definition, value, or "" for any other statement."""


def list_pieces(code: str, language: str) -> Iterator[Piece]:
    rows = code.split("\n")
    statements = measure_statements(code, language)
    tops = [at for at, indent in statements.items() if not indent]
    marked = {after for at, after in pairwise(tops) if rows[at].startswith(("@", "#["))}
    starts = [at for at in tops if at not in marked]
    for start, end in zip(starts, [*starts[1:], len(rows)], strict=False):
        text = "\n".join(rows[start:end]).rstrip()
        mask = mask_literals(text, language)
        if IMPORTS.match(mask):
            yield Piece(text, _list_imported(mask), set(), "import")
        elif found := _DEFINES.match(mask):
            yield Piece(text, {found[1]}, find_identifiers(mask), "definition")
        elif found := _ASSIGNS.match(mask):
            yield Piece(text, find_identifiers(found[1] or found[2]), find_identifiers(mask), "value")
        else:
            yield Piece(text, set(), find_identifiers(mask), "")


def _list_imported(mask: str) -> set[str]:
    bound = re.sub(r"[\w.*]+\s+as\s|\w+::|\.\w+", " ", re.sub(r"\Afrom\s+\S+", "", mask))
    return find_identifiers(bound) - {"import", "from", "use", "type", "self"}


def choose_helpers(codes: list[str], body: str, head: str, name: str, source: str, language: str) -> list[Piece]:
    """Return the pieces of an answer's blocks that its code uses, and that the file does not provide.

    Args: body: the function's body with the answer in it. head, name: of the function. source: the project's file.
    """
    body_mask = mask_literals(body, language)
    own = _list_own_pieces(source, language)
    taken = set(re.findall(r"[(,{]\s*(?:[*.&]+|mut\s+)?(\w+)", re.sub(r"\[.*?\]", "", mask_literals(head, language))))
    taken |= {name, *re.findall(r"(?m)^\s*(?:(?:const|let|var|mut)\s+)*(\w+)\s*(?::[^=\n]*)?:?=[^=]", body_mask)}
    provided = {one for piece in own for one in piece.names}
    pieces = {}
    for piece in (piece for code in codes for piece in list_pieces(code, language)):
        is_example = piece.kind == "value" and name in piece.uses
        if piece.kind and not is_example and not (piece.kind == "import" and language == "go"):
            names = piece.names - taken - (set() if _means_another(piece, own, language) else provided)
            if names and (piece.kind == "import" or body.strip() not in piece.text):
                pieces[frozenset(names)] = piece  # the last version counts
    wanted = find_identifiers(body_mask)
    if language == "rust":  # a trait is used without being named
        wanted |= {one for piece in pieces.values() if piece.kind == "import" for one in piece.names}
    for _ in range(3):  # helpers of helpers
        wanted |= {one for names, piece in pieces.items() if names & wanted for one in piece.uses}
    return [piece for names, piece in pieces.items() if names & wanted]


@lru_cache(maxsize=16)
def _list_own_pieces(source: str, language: str) -> tuple[Piece, ...]:
    """Return the file's top-level statements, and in Python also those under `if` and `try`."""
    pieces = list(list_pieces(source, language))
    blocks = [piece.text.partition("\n")[2] for piece in pieces if language == "python" and not piece.kind]
    inner = (one for block in blocks if block for one in list_pieces(shift_code(block, "", language), language))
    return (*pieces, *inner)


def _means_another(piece: Piece, own: tuple[Piece, ...], language: str) -> bool:
    """Return whether a standard-library import binds a name that the file has for another such import."""

    def find_module(one: Piece) -> str:
        return "".join(re.findall(r"\A(?:from|import) [\w.]+", one.text)) if one.kind == "import" else ""

    others = [find_module(one) for one in own if one.names & piece.names]
    modules = [module.partition(" ")[2].partition(".")[0] for module in (find_module(piece), *others)]
    return language == "python" and find_module(piece) not in others and sys.stdlib_module_names.issuperset(modules)


def free_methods(code: str, source: str) -> tuple[str, list[str]]:
    """Turn new methods into functions, since a verdict cannot change a class. Return the code and the functions."""
    rows = code.split("\n")
    statements = measure_statements(code, "python")
    freed = {}
    for at, indent in statements.items():
        head = re.match(r"\s*(?:async )?def (\w+)\(\s*(self|cls)?", rows[at])
        if head and re.search(rf"\b(?:self|cls)\.{head[1]}\(", code) and not re.search(rf"\b{head[1]}\b", source):
            end = next((later for later, depth in statements.items() if later > at and depth <= indent), len(rows))
            freed[head[1]] = (head[2], shift_code("\n".join(rows[at:end]), "", "python"))

    def call_as_function(call: re.Match[str]) -> str:
        if call[2] not in freed:
            return call[0]
        first = freed[call[2]][0]
        return f"{call[2]}(" + ("" if not first else f"{call[1]}, " if call[1] == first else "type(self), ")

    code, *functions = (
        re.sub(r"\b(self|cls)\.(\w+)\(", call_as_function, text)
        for text in (code, *(text for _, text in freed.values()))
    )
    return code, functions
