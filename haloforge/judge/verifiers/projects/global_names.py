"""Tells the uses of a global name, such as `process`, from those of a variable or a member with the same name."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tree_sitter import Node

_DECLARING_POSITION = re.compile(
    r".*\.(?:pattern|parameter)|\w+(?:_declarat\w+|_item|_definition|_spec|_specifier|_parameter)\.name"
    r"|(?:\w*parameters|\w+_pattern|import_clause|typed_parameter)\.None|pair_pattern\.value"
    r"|(?:short_var_declaration|range_clause|for_\w*statement|\w*assignment_pattern|assignment)\.left"
)
"""The places in a syntax tree where a name is declared, each written as "parent_type.field_name"."""
_PATH_NODE_TYPES = ("use_declaration", "import_statement", "scoped_identifier", "macro_invocation", "macro_definition")
"""In these nodes a name may mean a global even where a variable has that name too."""


class _Visit(NamedTuple):
    node: Node
    position: str
    scope: range
    """The bytes of the nearest block, loop or function around the node, or else those of the file."""
    is_in_path: bool


def count_global_uses(root: Node, name: str) -> int:
    """Count the uses of `name` as a global or as a member of a global, such as a package, in a file's syntax tree."""
    leaves = list(_list_leaves(root))
    declared = [(leaf.node.text, leaf.scope) for leaf in leaves if _DECLARING_POSITION.fullmatch(leaf.position)]

    def is_declared(node: Node) -> bool:
        return any(node.start_byte in scope and text == node.text for text, scope in declared)

    def is_global(use: _Visit) -> bool:
        node = use.node
        if use.is_in_path or not node.is_named:
            return True

        dot = node.prev_sibling
        owner = dot.prev_sibling if dot and dot.text in (b".", b"?.") else None
        if owner:
            return owner.type in ("identifier", "package_identifier") and not is_declared(owner)

        is_key = node.type in ("property_identifier", "field_identifier") or use.position == "keyed_element.key"
        is_in_string = node.type.endswith(("_content", "_fragment"))
        return not (is_key or is_in_string or is_declared(node))

    return sum(is_global(leaf) for leaf in leaves if leaf.node.text == name.encode())


def _list_leaves(root: Node) -> Iterator[_Visit]:
    visits = [_Visit(root, position="", scope=range(*root.byte_range), is_in_path=False)]
    for node, position, scope, is_in_path in visits:  # breadth first: the list grows during the loop
        is_scope = node.type.endswith("block") or node.child_by_field_name("body")
        for index, child in enumerate(node.children):
            field = node.field_name_for_child(index)
            child_scope = range(*node.byte_range) if is_scope and field != "name" else scope
            child_position = position if node.type in ("expression_list", "literal_element") else f"{node.type}.{field}"
            visits.append(_Visit(child, child_position, child_scope, is_in_path or node.type in _PATH_NODE_TYPES))
    return (visit for visit in visits if not visit.node.child_count)
