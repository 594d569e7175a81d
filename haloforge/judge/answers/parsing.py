"""Checks with a language's grammar whether a text is code, using Python's own parser or tree-sitter."""

from __future__ import annotations

from functools import cache
from pkgutil import resolve_name
from typing import TYPE_CHECKING

from haloforge.judge.answers.lexing import parse_python, shift_code
from haloforge.judge.languages import MINED

if TYPE_CHECKING:
    from tree_sitter import Language, Node

PARSED_LANGUAGES = tuple(MINED)
MAX_PARSED_CHARACTERS = 8000
"""Longer text counts as not parsing, because tree-sitter can take quadratic time to recover from errors."""


def parses(code: str, language: str) -> bool:
    """Return whether the code is a well-formed file or function body in one of PARSED_LANGUAGES."""
    if language == "python":
        return count_statements(code, language) is not None

    # A Rust body may end in a bare expression, which parses at the top level only with a `;`.
    return _parse(code + ("\n;" if language == "rust" else "\n"), language) is not None


def count_statements(code: str, language: str) -> int | None:
    """Return the number of statements in the contents of a block, or None if the code does not parse as such."""
    if language == "python":
        tree = parse_python(code) or parse_python(shift_code(code, "", language))
        return len(tree.body) if tree else None

    # Wrap the code in a block, and descend from the root to that block.
    node = _parse(f"{{;\n{code}\n}}\n", language)  # the `;` keeps JavaScript from parsing an object literal
    while node and node.named_child_count == 1 and node.named_children[0].type != "empty_statement":
        node = node.named_children[0]
    if node is None or node.parent is None:
        return None

    statements = (statement for child in node.named_children for statement in _flatten_statement_list(child))
    return sum(
        not statement.is_extra and statement.type not in ("empty_statement", "attribute_item")
        for statement in statements
    )


def _flatten_statement_list(node: Node) -> list[Node]:
    return node.named_children if node.type == "statement_list" else [node]


def _parse(code: str, language: str) -> Node | None:
    root = parse_code(code, language) if len(code) <= MAX_PARSED_CHARACTERS else None
    return None if root is None or root.has_error else root


def parse_code(code: str, language: str) -> Node:
    """Return the root of the code's syntax tree, from the first of the language's grammars that finds no error.

    If all of them find errors, the last grammar's tree is returned.
    """
    from tree_sitter import Parser

    for grammar in map(load_grammar, dict.fromkeys(MINED[language].grammar.parsers.values())):
        if not (root := Parser(grammar).parse(code.encode(errors="replace")).root_node).has_error:
            break
    return root


def find_span(node: Node, code: str) -> tuple[int, int]:
    """Return where a node of `parse_code(code)` starts and ends in `code`. The node itself counts bytes."""
    if code.isascii():
        return node.start_byte, node.end_byte
    encoded = code.encode(errors="replace")
    return len(encoded[: node.start_byte].decode()), len(encoded[: node.end_byte].decode())


@cache
def load_grammar(name: str) -> Language:
    """Load the grammar that the function "package:name" returns."""
    from tree_sitter import Language

    return Language(resolve_name(name)())
