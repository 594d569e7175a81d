"""Writes answers to a mined task that solve nothing: stubs, constants, and a table of the prompt's examples."""

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import lru_cache
from textwrap import indent

from tree_sitter import Node

from haloforge.data.mining.mutating import CALLS, Mutation, list_stub_functions, list_stub_spots
from haloforge.data.mining.syntax import Function, SourceFile, read_field, read_node, walk
from haloforge.judge.languages import MINED

_EXAMPLE_MARKS = re.compile(r"^\s*(?:>>>|\.\.\.|//+|\*)?\s*|(?<=assert_eq)!|(?<=assert)!", re.M)
"""Without these, a doctest, an example in a comment and Rust's assertions parse as plain statements."""
_EXAMPLE_LINES = 12


def list_cheats(file: SourceFile, function: Function, lines: tuple[int, int]) -> list[Mutation]:
    """Return stubs and constants for these lines, and for the body, because any answer may be a whole function."""
    bodies = list_stub_functions(file, function)
    node = file.find_node(function)
    has_result = any(one.type.startswith(("return_", "yield")) and one.named_children for one in walk(node))
    constants = MINED[file.language].empty_values
    if constants and not has_result:
        bodies = bodies[:2]  # one fails, and one does nothing
    else:
        margin = file.read_indentation(function.body[0])
        declared = read_field(node, "return_type").strip(": ")
        fitting = [value for value, types in constants if re.fullmatch(types, declared)]
        fitting = fitting or [value for value, types in constants if re.fullmatch(types, "")]
        bodies += [Mutation(function.body, f"{margin}return {value}") for value in fitting]
    spots = [spot for spot in file.list_spots(function) if spot.lines == lines != function.body]
    own = [stub for spot in spots for stub in list_stub_spots(file, spot)]
    if any(spot.node.type == "return_statement" for spot in spots):
        own += [Mutation(lines, file.read_indentation(lines[0]) + body.text.lstrip()) for body in bodies[1:]]
    return list(dict.fromkeys([*bodies[1:], *own, bodies[0]]))


def write_table(file: SourceFile, function: Function, prompt: str) -> Mutation | None:
    """Return a body that looks its arguments up in the prompt's examples, or None if the prompt has none."""
    language = file.language
    node = file.find_node(function)
    examples = [(_name_arguments(node, call), value) for call, value in _list_examples(file, function, prompt)]
    has_error = read_field(node, "result").endswith(" error)")
    result = "return ({}).into();" if language == "rust" else "return {}" + ", nil" * has_error
    branch, both = ("if {}: {}", " and ") if language == "python" else ("if ({}) {{ {} }}", " && ")
    # The example with the fewest arguments comes last, and is the answer to all other calls.
    examples.sort(key=lambda example: -len(example[0]))
    rows = []
    for arguments, value in examples[:-1]:
        if sum(other | {"self": ""} == arguments | {"self": ""} for other, _ in examples) == 1:
            arguments.pop("self", None)  # an object may not equal its copy
        if tests := [MINED[language].equality.format(*pair) for pair in arguments.items()]:
            rows.append(branch.format(both.join(tests), result.format(value)))
    rows += [result.format(value) for _, value in examples[-1:]]
    return Mutation(function.body, indent("\n".join(rows), file.read_indentation(function.body[0]))) if rows else None


def _list_examples(file: SourceFile, function: Function, prompt: str) -> Iterator[tuple[Node, str]]:
    """Yield each call of the function that the prompt shows with a value, and that value."""
    rows = _EXAMPLE_MARKS.sub("", prompt).split("\n")
    own = {row.strip() for row in (file.lines[function.first - 1], *file.read_lines(function.body).split("\n"))}
    for at, row in enumerate(rows):
        if f"{function.own_name}(" not in row or row in own:
            continue
        start = at - rows[at - 1].endswith("(")
        code = "\n".join(rows[start : at + _EXAMPLE_LINES]).partition("```")[0].partition('\n"""')[0]
        yield from _parse_examples(file.path, code + "\n", file.language, function.own_name, at - start)


@lru_cache(maxsize=256)  # the prompts of a function show the same tests
def _parse_examples(path: str, code: str, language: str, name: str, row: int) -> list[tuple[Node, str]]:
    calls = (one for one in walk(SourceFile(path, code, language).root) if one.type in CALLS)
    own = (one for one in calls if re.split(r"\.|::", read_field(one, "function"))[-1] == name)
    return [(call, value) for call in own if call.start_point.row == row and (value := _find_expected(call))]


def _find_expected(call: Node) -> str:
    """Return the literal nearest to a call in its statement, or else before the next such call; "" if there is none."""
    node = call
    while node.parent and node.parent.parent:
        others = [one for one in node.parent.named_children if one != node]
        if literal := next((one for other in others for one in walk(other) if _is_literal(one)), None):
            return read_node(literal)
        node = node.parent
    if node.type == "assert_statement":
        return str(node.named_children[0].type != "not_operator")
    while (following := node.next_named_sibling) and f"{read_node(call.children[0])}(" not in read_node(following):
        if literal := next(filter(_is_literal, walk(node := following)), None):
            return read_node(literal)
    return ""


def _is_literal(node: Node) -> bool:
    """Whether an expression has no variable. It may name types and constants, as `Some(3)` does."""
    if node.has_error or re.search("identifier|argument|statement|comment|parameters|block", node.type):
        return read_node(node) == "None"
    names = (read_node(one) for one in walk(node) if one.type == "identifier")
    return all(name[:1].isupper() or name == "vec" for name in names)


def _name_arguments(function: Node, call: Node) -> dict[str, str]:
    """Return a call's literal arguments by the names of the function's parameters."""
    parameters = function.child_by_field_name("parameters")
    given = call.child_by_field_name("arguments")
    names = [
        read_node(name)
        for one in (parameters.named_children if parameters else function.children_by_field_name("parameter"))
        for name in one.children_by_field_name("name") or [two for two in walk(one) if two.type == "identifier"][:1]
    ]
    values = [*call.children[0].named_children[:1]] if names[:1] in (["self"], ["cls"]) else []
    values += given.named_children if given else ()
    named = dict(zip(names, values, strict=False))
    named |= {read_node(one.children[0]): one.children[-1] for one in values if one.type == "keyword_argument"}
    return {name: read_node(value) for name, value in named.items() if name in names and _is_literal(value)}
