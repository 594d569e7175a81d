"""Writes answers to a mined task that solve nothing: stubs, constants, and a table of the prompt's examples."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from textwrap import indent
from typing import NamedTuple

from tree_sitter import Node

from haloforge.data.mining.mutating import CALLS, Mutation, list_stub_functions, list_stub_spots
from haloforge.data.mining.syntax import Function, SourceFile, read_field, read_node, walk
from haloforge.judge.api.answers import MINED

_EXAMPLE_MARKS = re.compile(r"^\s*(?:>>>|\.\.\.|//+|\*)?\s*|(?<=assert_eq)!|(?<=assert)!", re.M)
"""Without these, a doctest, an example in a comment and Rust's assertions parse as plain statements."""
_EXAMPLE_LINES = 12


class _Example(NamedTuple):
    """A call that the prompt shows, as source text."""

    arguments: dict[str, str]
    """The literal arguments, by the names of their parameters."""
    expected: str


def list_cheats(file: SourceFile, function: Function, lines: tuple[int, int]) -> list[Mutation]:
    """Return stubs and constants for these lines, and for the whole body, since any answer may be a whole function."""
    failing, *returning = _list_trivial_bodies(file, function)

    spots = []
    if lines != function.body:
        spots = [spot for spot in file.list_spots(function) if spot.lines == lines]
    spot_cheats = [stub for spot in spots for stub in list_stub_spots(file, spot)]
    if any(spot.node.type == "return_statement" for spot in spots):
        indentation = file.read_indentation(lines[0])
        spot_cheats += [Mutation(lines, indentation + body.text.lstrip()) for body in returning]

    return list(dict.fromkeys([*returning, *spot_cheats, failing]))


def _list_trivial_bodies(file: SourceFile, function: Function) -> list[Mutation]:
    """Return a body that fails, then those that do nothing or return a constant."""
    stubs = list_stub_functions(file, function)
    definition = file.find_node(function)
    constants = MINED[file.language].empty_values
    has_result = any(node.type.startswith(("return_", "yield")) and node.named_children for node in walk(definition))
    if constants and not has_result:
        return stubs[:2]  # one fails, and one does nothing

    return_type = read_field(definition, "return_type").strip(": ")
    values = [value for value, types in constants if re.fullmatch(types, return_type)]
    if not values:
        values = [value for value, types in constants if re.fullmatch(types, "")]

    indentation = file.read_indentation(function.body[0])
    return stubs + [Mutation(function.body, f"{indentation}return {value}") for value in values]


def write_table(file: SourceFile, function: Function, prompt: str) -> Mutation | None:
    """Return a body that looks its arguments up in the prompt's examples, or None if the prompt has none."""
    definition = file.find_node(function)
    examples = [
        _Example(_name_arguments(definition, call), expected)
        for call, expected in _list_examples(file, function, prompt)
    ]
    if not examples:
        return None

    # The example with the fewest arguments comes last, and is the default for all other calls.
    examples.sort(key=lambda example: -len(example.arguments))
    *special_cases, default = examples

    return_template = _choose_return_template(file.language, definition)
    statements = []
    for example in special_cases:
        arguments = _drop_self(example.arguments)
        # An object may not equal its copy, so `self` is compared only where nothing else tells the examples apart.
        is_ambiguous = sum(_drop_self(other.arguments) == arguments for other in examples) > 1
        if is_ambiguous:
            arguments = example.arguments
        if arguments:
            statements.append(_write_branch(file.language, arguments, return_template.format(example.expected)))
    statements.append(return_template.format(default.expected))

    indentation = file.read_indentation(function.body[0])
    return Mutation(function.body, indent("\n".join(statements), indentation))


def _drop_self(arguments: dict[str, str]) -> dict[str, str]:
    return {name: value for name, value in arguments.items() if name != "self"}


def _choose_return_template(language: str, definition: Node) -> str:
    if language == "rust":
        return "return ({}).into();"
    returns_go_error = read_field(definition, "result").endswith(" error)")
    return "return {}, nil" if returns_go_error else "return {}"


def _write_branch(language: str, arguments: dict[str, str], statement: str) -> str:
    """Return an `if` that runs the statement when the parameters have these values."""
    comparisons = [MINED[language].equality.format(name, value) for name, value in arguments.items()]
    if language == "python":
        return f"if {' and '.join(comparisons)}: {statement}"
    return f"if ({' && '.join(comparisons)}) {{ {statement} }}"


def _list_examples(file: SourceFile, function: Function, prompt: str) -> Iterator[tuple[Node, str]]:
    """Yield each call of the function that the prompt shows with a value, and that value."""
    lines = _EXAMPLE_MARKS.sub("", prompt).split("\n")
    signature = file.lines[function.first - 1]
    body = file.read_lines(function.body).split("\n")
    own_lines = {line.strip() for line in (signature, *body)}

    for index, line in enumerate(lines):
        if f"{function.own_name}(" not in line or line in own_lines:
            continue

        # An assertion may open its bracket on the line before the call.
        start = index - 1 if lines[index - 1].endswith("(") else index
        code = "\n".join(lines[start : index + _EXAMPLE_LINES])
        code = code.partition("```")[0]
        code = code.partition('\n"""')[0]
        yield from _parse_examples(file.path, code + "\n", file.language, function.own_name, row=index - start)


@lru_cache(maxsize=256)  # the prompts of a function show the same tests
def _parse_examples(path: str, code: str, language: str, name: str, row: int) -> list[tuple[Node, str]]:
    """Return the calls of `name` that begin in this row of the code, each with the value that is expected of it."""
    examples = []
    for node in walk(SourceFile(path, code, language).root):
        if node.type not in CALLS or node.start_point.row != row:
            continue
        callee = re.split(r"\.|::", read_field(node, "function"))[-1]
        expected = _find_expected(node) if callee == name else ""
        if expected:
            examples.append((node, expected))
    return examples


def _find_expected(call: Node) -> str:
    """Return the value that is expected of a call, or "".

    It is the nearest literal in the call's statement, or else the first one before the function's next call.
    """
    # Climb from the call to its statement, looking at the siblings on the way.
    node = call
    while node.parent and node.parent.parent:
        for sibling in node.parent.named_children:
            if sibling == node:
                continue
            if literal := _find_literal(sibling):
                return read_node(literal)
        node = node.parent

    if node.type == "assert_statement":
        is_negated = node.named_children[0].type == "not_operator"
        return "False" if is_negated else "True"

    # A doctest gives the value on a later line.
    call_start = f"{read_node(call.children[0])}("
    following = node.next_named_sibling
    while following and call_start not in read_node(following):
        if literal := _find_literal(following):
            return read_node(literal)
        following = following.next_named_sibling
    return ""


def _find_literal(root: Node) -> Node | None:
    return next(filter(_is_literal, walk(root)), None)


def _is_literal(node: Node) -> bool:
    """Whether an expression has no variable. It may name types and constants, as `Some(3)` does."""
    if node.has_error or re.search("identifier|argument|statement|comment|parameters|block", node.type):
        return read_node(node) == "None"
    names = (read_node(part) for part in walk(node) if part.type == "identifier")
    return all(name[:1].isupper() or name == "vec" for name in names)


def _name_arguments(function: Node, call: Node) -> dict[str, str]:
    """Return a call's literal arguments by the names of the function's parameters."""
    names = _list_parameter_names(function)

    arguments: list[Node] = []
    is_method = names[:1] in (["self"], ["cls"])
    if is_method:
        callee = call.children[0]
        arguments += callee.named_children[:1]  # the receiver
    if argument_list := call.child_by_field_name("arguments"):
        arguments += argument_list.named_children

    by_name = dict(zip(names, arguments, strict=False))
    for argument in arguments:
        if argument.type == "keyword_argument":
            by_name[read_node(argument.children[0])] = argument.children[-1]

    return {name: read_node(value) for name, value in by_name.items() if name in names and _is_literal(value)}


def _list_parameter_names(function: Node) -> list[str]:
    parameter_list = function.child_by_field_name("parameters")
    # An arrow function may have a single parameter without brackets.
    parameters = parameter_list.named_children if parameter_list else function.children_by_field_name("parameter")

    names: list[Node] = []
    for parameter in parameters:
        identifiers = [node for node in walk(parameter) if node.type == "identifier"]
        names += parameter.children_by_field_name("name") or identifiers[:1]
    return [read_node(name) for name in names]
