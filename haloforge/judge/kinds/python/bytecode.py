"""Send compiled tests to a sandbox: as bytecode, or as a syntax tree if it has another version of Python."""

from __future__ import annotations

import ast
import base64
import marshal
import types
from typing import Any

_COMMON_FORMAT = 4
"""The version of marshal's format that every supported Python reads."""


def dump_code(tree: ast.Module, path: str, as_bytecode: bool) -> str:
    """Return what `load_code` reads, or "" for an empty module."""
    if not tree.body:
        return ""
    code = compile(tree, path, "exec", dont_inherit=True)  # also for a tree, so that errors show at once
    content = marshal.dumps(code) if as_bytecode else marshal.dumps((_flatten(tree), path), _COMMON_FORMAT)
    return base64.b64encode(content).decode()


def load_code(text: str) -> types.CodeType:
    content = marshal.loads(base64.b64decode(text))
    if isinstance(content, types.CodeType):
        return content
    tree, path = content
    return compile(_rebuild(tree), path, "exec", dont_inherit=True)


def _flatten(node: Any) -> Any:
    if isinstance(node, ast.AST):
        return {type(node).__name__: {name: _flatten(value) for name, value in vars(node).items()}}
    return list(map(_flatten, node)) if isinstance(node, list) else node


def _rebuild(node: Any) -> Any:
    if isinstance(node, dict):
        ((kind, fields),) = node.items()
        return getattr(ast, kind)(**{name: _rebuild(value) for name, value in fields.items()})
    return list(map(_rebuild, node)) if isinstance(node, list) else node
