"""Translates Python's names of types, which function-calling data sets write into their schemas, to JSON Schema."""

from __future__ import annotations

import ast
from typing import Any

from haloforge.judge.answers.lexing import parse_python

_JSON_TYPES = {
    **dict.fromkeys(("str", "string", "callable"), "string"),  # a function is passed as the text of a lambda
    **dict.fromkeys(("int", "integer"), "integer"),
    **dict.fromkeys(("float", "number"), "number"),
    **dict.fromkeys(("bool", "boolean"), "boolean"),
    **dict.fromkeys(("list", "tuple", "set", "array"), "array"),
    **dict.fromkeys(("dict", "object"), "object"),
    **dict.fromkeys(("none", "null"), "null"),
}


def convert_type(hint: str) -> dict[str, Any]:
    """Return the schema of a hint such as `List[int]`. That of an unknown type is empty, and so allows any value."""
    module = parse_python(hint.strip())
    statement = module.body[0] if module and module.body else None
    return _convert_node(statement.value) if isinstance(statement, ast.Expr) else {}


def _convert_node(node: ast.expr) -> dict[str, Any]:
    if isinstance(node, ast.BinOp):
        return _unite([_convert_node(node.left), _convert_node(node.right)])

    members = []
    if isinstance(node, ast.Subscript):
        inner = node.slice.elts if isinstance(node.slice, ast.Tuple) else [node.slice]
        members = [_convert_node(member) for member in inner if ast.unparse(member) != "..."]
        node = node.value

    name = ast.unparse(node).lower()
    if name == "union":
        return _unite(members)
    if name == "optional":
        return _unite([*members, {"type": "null"}])
    if name not in _JSON_TYPES:
        return {}

    items = _unite(members) if _JSON_TYPES[name] == "array" else {}
    return {"type": _JSON_TYPES[name]} | ({"items": items} if items else {})


def _unite(schemas: list[dict[str, Any]]) -> dict[str, Any]:
    if not schemas or not all(schemas):
        return {}
    return schemas[0] if all(schema == schemas[0] for schema in schemas) else {"anyOf": schemas}
