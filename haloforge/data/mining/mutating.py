"""Makes the mutants of a place in the code: planted bugs, and stubs that do nothing."""

from __future__ import annotations

import random
import re
from collections.abc import Iterator
from typing import NamedTuple

from tree_sitter import Node

from haloforge.data.mining.syntax import Function, SourceFile, Spot, read_node, walk
from haloforge.data.mutants import list_mutants, list_stub_bodies

MAX_BUGS = 4
"""The most bugs that are tried in one spot."""
CALLS = ("call", "call_expression")
_MEMBERS = ("attribute", "field_expression", "selector_expression", "member_expression")
_RUST_STATEMENTS = ("expression_statement", "let_declaration", "match_arm")
_NO_ARGUMENTS = re.compile(r"keyword_argument|.*splat|spread_element|.*comment|variadic_argument")
_GUESSABLE_TEXT = 3
"""The length up to which a programmer may guess a string literal."""


class Mutation(NamedTuple):
    """Replacement text for some lines of a function."""

    lines: tuple[int, int]
    text: str
    kind: str = ""
    """The kind of a planted bug: operator, constant, condition, name, arguments or call."""


def list_stub_functions(file: SourceFile, function: Function) -> list[Mutation]:
    head = file.read_lines((function.first, function.body[0] - 1)).rstrip(" {")
    bodies = list_stub_bodies(head, file.language)
    return [Mutation(function.body, file.read_indentation(function.body[0]) + body) for _, body in bodies]


def list_stub_spots(file: SourceFile, spot: Spot) -> list[Mutation]:
    """Return a spot's stubs: the statement removed, or the condition made always true and always false."""
    if spot.is_condition:
        values = ("True", "False") if file.language == "python" else ("true", "false")
        return [Mutation(spot.lines, file.replace_nodes(spot.lines, (spot.node, value))) for value in values]
    is_value = file.language == "rust" and spot.node.type not in _RUST_STATEMENTS
    nothing = "pass" if file.language == "python" else "Default::default()" if is_value else ""
    return [Mutation(spot.lines, file.read_indentation(spot.lines[0]) + nothing)]


def list_bugs(file: SourceFile, function: Function, spot: Spot) -> list[Mutation]:
    """Choose a few bugs of varied kinds, deterministically. Wrong names come last, since they fit nearly anywhere."""
    original = file.read_lines(spot.lines)
    draw = random.Random(f"{function.path}:{spot.lines}")
    by_kind: dict[str, list[Mutation]] = {}
    for kind, text in _plant_bugs(file, function, spot):
        if text != original:
            by_kind.setdefault(kind, []).append(Mutation(spot.lines, text, kind))
    groups = [draw.sample(bugs, len(bugs)) for bugs in draw.sample(list(by_kind.values()), len(by_kind))]
    groups.sort(key=lambda bugs: bugs[0].kind == "name")
    return [bugs[turn] for turn in range(MAX_BUGS) for bugs in groups if turn < len(bugs)][:MAX_BUGS]


def garble_unshown_texts(file: SourceFile, function: Function, lines: tuple[int, int], prompt: str) -> Mutation | None:
    """Return a mutation that garbles the string literals that the prompt does not show, or None if there are none."""
    kinds = ("string_content", "literal_content", "string_fragment")
    contents = [one for one in walk(file.find_node(function)) if one.type.endswith(kinds)]
    contents = [one for one in contents if lines[0] <= one.start_point.row + 1 <= lines[1]]
    unguessable = [one for one in contents if len(read_node(one).strip()) > _GUESSABLE_TEXT]
    unshown = [one for one in unguessable if read_node(one) not in prompt]
    # Escapes and the fields of a format stay, so that it is the words that differ.
    letters = r"(\\[xuU]\w*|\\.|%[-+#\d.]*(?:\(\w+\))?\w|\{[^}]*\})|[^\W\d_]"
    changes = [(one, re.sub(letters, lambda found: found[1] or "q", read_node(one))) for one in unshown]
    return Mutation(lines, file.replace_nodes(lines, *changes)) if changes else None


def _plant_bugs(file: SourceFile, function: Function, spot: Spot) -> Iterator[tuple[str, str]]:
    def change(*changes: tuple[Node, str]) -> str:
        return file.replace_nodes(spot.lines, *changes)

    for mutant in list_mutants(read_node(spot.node).rstrip(), file.language):
        is_constant = re.search(r"(?i)→ (?:\d+|true|false)$", mutant.description)
        yield "constant" if is_constant else "operator", change((spot.node, mutant.code))
    if spot.is_condition and not read_node(spot.node).startswith(("let ", "not ")):
        text = read_node(spot.node)
        plain = text if spot.node.type in ("identifier", *CALLS, *_MEMBERS) else f"({text})"
        negated = f"not {plain}" if file.language == "python" else f"!{plain}"
        yield "condition", change((spot.node, text[1:] if spot.node.type == "unary_expression" else negated))
    whole = file.find_node(function)
    variables = _list_variables(whole, spot.node.start_byte)
    members = [node for node in walk(whole) if node.type in _MEMBERS and not _is_called(node)]
    for node in walk(spot.node):
        text = read_node(node)
        given = node.child_by_field_name("arguments")
        if node.type == "identifier" and text in variables and _is_read(node):
            yield from (("name", change((node, other))) for other in variables[-6:])
        elif node in members:
            owner = read_node(node.children[0])
            others = dict.fromkeys(read_node(one) for one in members if read_node(one.children[0]) == owner)
            yield from (("name", change((node, other))) for other in others)
        elif node.type in CALLS and given and given.type != "generator_expression":
            arguments = [one for one in given.named_children if not _NO_ARGUMENTS.fullmatch(one.type)]
            if len(arguments) > 1:
                first, second = arguments[:2]
                yield "arguments", change((first, read_node(second)), (second, read_node(first)))
            elif arguments and node.parent and node.parent.type not in ("expression_statement", "raise_statement"):
                yield "call", change((node, read_node(arguments[0])))


def _list_variables(function: Node, before: int) -> list[str]:
    """Return the function's parameters and the variables assigned before byte offset `before`."""
    names: dict[str, None] = {}
    for node in walk(function):
        targets = [node.child_by_field_name(name) for name in ("left", "pattern")]
        targets += [node.child_by_field_name("name")] if node.type == "variable_declarator" else []
        if node.type.endswith(("operator", "binary_expression")):
            continue
        if node.parent and node.parent.type in ("parameters", "parameter_list", "formal_parameters"):
            targets = [node if node.type == "identifier" else next(iter(node.named_children), None)]
        for target in (one for one in targets if one and one.type not in _MEMBERS):
            parts = [target] if target.type == "identifier" else target.named_children
            names |= {read_node(one): None for one in parts if one.type == "identifier" and one.end_byte < before}
    return [name for name in names if name not in ("self", "cls", "_")]


def _is_read(node: Node) -> bool:
    """Whether an identifier stands for a variable's value."""
    parent = node.parent
    assert parent is not None
    is_assigned = parent.child_by_field_name("left") == node and "assignment" in parent.type
    return not is_assigned and node not in map(parent.child_by_field_name, ("name", "attribute", "pattern"))


def _is_called(node: Node) -> bool:
    return node.parent is not None and node.parent.child_by_field_name("function") == node
