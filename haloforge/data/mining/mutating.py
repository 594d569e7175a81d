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
_MEMBER_ACCESSES = ("attribute", "field_expression", "selector_expression", "member_expression")
_RUST_STATEMENTS = ("expression_statement", "let_declaration", "match_arm")
_NOT_POSITIONAL = re.compile(r"keyword_argument|.*splat|spread_element|.*comment|variadic_argument")
_MAX_GUESSABLE_LENGTH = 3
"""The length up to which a programmer may guess a string literal."""
_RECENT_VARIABLES = 6
"""A wrong-name bug swaps in one of this many most recently introduced variables."""
_STRING_CONTENTS = ("string_content", "literal_content", "string_fragment")
_ESCAPE_OR_LETTER = re.compile(r"(?P<escape>\\[xuU]\w*|\\.|%[-+#\d.]*(?:\(\w+\))?\w|\{[^}]*\})|[^\W\d_]")
"""Matches a letter, or as the group `escape` a backslash escape or a format field such as `%d` or `{name}`."""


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

    if file.language == "python":
        nothing = "pass"
    elif file.language == "rust" and spot.node.type not in _RUST_STATEMENTS:
        nothing = "Default::default()"  # the spot is its block's value
    else:
        nothing = ""
    return [Mutation(spot.lines, file.read_indentation(spot.lines[0]) + nothing)]


def list_bugs(file: SourceFile, function: Function, spot: Spot) -> list[Mutation]:
    """Choose a few bugs of varied kinds, deterministically. Wrong names come last, since they fit nearly anywhere."""
    original = file.read_lines(spot.lines)
    by_kind: dict[str, list[Mutation]] = {}
    for kind, text in _plant_bugs(file, function, spot):
        if text != original:
            by_kind.setdefault(kind, []).append(Mutation(spot.lines, text, kind))

    # Shuffle the kinds, and then the bugs of each kind.
    rng = random.Random(f"{function.path}:{spot.lines}")
    groups = rng.sample(list(by_kind.values()), len(by_kind))
    groups = [rng.sample(bugs, len(bugs)) for bugs in groups]
    groups.sort(key=lambda bugs: bugs[0].kind == "name")

    # Every kind gives its first bug before any gives its second.
    chosen = []
    for rank in range(MAX_BUGS):
        chosen += [bugs[rank] for bugs in groups if rank < len(bugs)]
    return chosen[:MAX_BUGS]


def garble_unshown_texts(file: SourceFile, function: Function, lines: tuple[int, int], prompt: str) -> Mutation | None:
    """Return a mutation that garbles the string literals that the prompt does not show, or None if there are none."""
    first, last = lines
    changes = []
    for node in walk(file.find_node(function)):
        if not node.type.endswith(_STRING_CONTENTS) or not first <= node.start_point.row + 1 <= last:
            continue
        text = read_node(node)
        is_guessable = len(text.strip()) <= _MAX_GUESSABLE_LENGTH or text in prompt
        if not is_guessable:
            changes.append((node, _garble(text)))

    return Mutation(lines, file.replace_nodes(lines, *changes)) if changes else None


def _garble(text: str) -> str:
    """Replace each letter with "q". Escapes and format fields are kept, so that only the words differ."""
    return _ESCAPE_OR_LETTER.sub(lambda match: match["escape"] or "q", text)


def _plant_bugs(file: SourceFile, function: Function, spot: Spot) -> Iterator[tuple[str, str]]:
    """Yield the kind of each possible bug, and the spot's lines with that bug."""

    def change(*changes: tuple[Node, str]) -> str:
        return file.replace_nodes(spot.lines, *changes)

    code = read_node(spot.node)
    for mutant in list_mutants(code.rstrip(), file.language):
        is_constant = re.search(r"(?i)→ (?:\d+|true|false)$", mutant.description)
        kind = "constant" if is_constant else "operator"
        yield kind, change((spot.node, mutant.code))

    if spot.is_condition and not code.startswith(("let ", "not ")):
        yield "condition", change((spot.node, _negate(spot.node, file.language)))

    definition = file.find_node(function)
    variables = _list_variables(definition, before=spot.node.start_byte)
    members = [node for node in walk(definition) if node.type in _MEMBER_ACCESSES and not _is_called(node)]
    for node in walk(spot.node):
        if node.type == "identifier" and read_node(node) in variables and _is_read(node):
            for variable in variables[-_RECENT_VARIABLES:]:
                yield "name", change((node, variable))
        elif node in members:
            for member in _list_members_of_same_owner(node, members):
                yield "name", change((node, member))
        elif node.type in CALLS:
            arguments = _list_positional_arguments(node)
            is_result_used = node.parent and node.parent.type not in ("expression_statement", "raise_statement")
            if len(arguments) > 1:
                first, second = arguments[:2]
                yield "arguments", change((first, read_node(second)), (second, read_node(first)))
            elif arguments and is_result_used:
                yield "call", change((node, read_node(arguments[0])))  # f(x) becomes x


def _negate(condition: Node, language: str) -> str:
    text = read_node(condition)
    if condition.type == "unary_expression":
        return text[1:]
    if condition.type not in ("identifier", *CALLS, *_MEMBER_ACCESSES):
        text = f"({text})"
    return f"not {text}" if language == "python" else f"!{text}"


def _list_members_of_same_owner(member: Node, members: list[Node]) -> list[str]:
    """Return the distinct texts of the members that belong to the same object: for `a.x`, also `a.y`."""
    owner = read_node(member.children[0])
    texts = [read_node(other) for other in members if read_node(other.children[0]) == owner]
    return list(dict.fromkeys(texts))


def _list_positional_arguments(call: Node) -> list[Node]:
    argument_list = call.child_by_field_name("arguments")
    if argument_list is None or argument_list.type == "generator_expression":
        return []
    return [argument for argument in argument_list.named_children if not _NOT_POSITIONAL.fullmatch(argument.type)]


def _list_variables(function: Node, before: int) -> list[str]:
    """Return the function's parameters and the variables assigned before byte offset `before`."""
    names = []
    for node in walk(function):
        for target in _list_targets(node):
            parts = [target] if target.type == "identifier" else target.named_children
            names += [read_node(part) for part in parts if part.type == "identifier" and part.end_byte < before]
    return [name for name in dict.fromkeys(names) if name not in ("self", "cls", "_")]


def _list_targets(node: Node) -> list[Node]:
    """Return the names and patterns that a node binds, as a parameter, a declaration or an assignment."""
    if node.type.endswith(("operator", "binary_expression")):
        return []  # its "left" is an operand

    is_parameter = node.parent and node.parent.type in ("parameters", "parameter_list", "formal_parameters")
    if is_parameter:
        targets = [node] if node.type == "identifier" else node.named_children[:1]
    else:
        fields = ["left", "pattern"]
        if node.type == "variable_declarator":
            fields.append("name")
        targets = list(filter(None, map(node.child_by_field_name, fields)))
    return [target for target in targets if target.type not in _MEMBER_ACCESSES]


def _is_read(node: Node) -> bool:
    """Whether an identifier stands for a variable's value."""
    parent = node.parent
    assert parent is not None
    is_assigned = parent.child_by_field_name("left") == node and "assignment" in parent.type
    return not is_assigned and node not in map(parent.child_by_field_name, ("name", "attribute", "pattern"))


def _is_called(node: Node) -> bool:
    return node.parent is not None and node.parent.child_by_field_name("function") == node
