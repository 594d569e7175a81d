"""Tells the uses of a global name, such as `process`, from those of a variable or a member with the same name."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from tree_sitter import Node

_DECLARING_POSITIONS = (
    r".*\.(?:pattern|parameter)",
    # The name of a variable, function, type or import.
    r"\w+(?:_declarat\w+|_item|_definition|_spec|_specifier|_parameter)\.name",
    # A member of a list of parameters, of a destructuring pattern, or of an import. These have no field name.
    r"(?:\w*parameters|\w+_pattern|import_clause|typed_parameter)\.None",
    r"pair_pattern\.value",
    # The left side of an assignment, or a loop's variable.
    r"(?:short_var_declaration|range_clause|for_\w*statement|\w*assignment_pattern|assignment)\.left",
)
"""Patterns of the positions (see `_PlacedNode`) at which tree-sitter's grammars declare a name."""
_DECLARING_POSITION = re.compile("|".join(_DECLARING_POSITIONS))
_PATH_NODE_TYPES = ("use_declaration", "import_statement", "scoped_identifier", "macro_invocation", "macro_definition")
"""In these nodes a name may mean a global even where a variable has that name too."""
_WRAPPER_NODE_TYPES = ("expression_list", "literal_element")
"""These nodes pass their position on to their children: in Go's `a, b := …`, both names are on the left."""


class _PlacedNode(NamedTuple):
    """A node of the syntax tree, with what its ancestors say about it."""

    node: Node
    position: str
    """The parent's type and the node's field in it, such as "assignment.left"."""
    scope: range
    """The bytes of the nearest block, loop or function around the node, or else those of the file."""
    is_in_path: bool
    """Whether an ancestor is of one of the `_PATH_NODE_TYPES`."""


def count_global_uses(root: Node, name: str) -> int:
    """Count the uses of `name` as a global or as a member of a global, such as a package, in a file's syntax tree."""
    leaves = _list_leaves(root)
    declarations = [leaf for leaf in leaves if _DECLARING_POSITION.fullmatch(leaf.position)]
    uses = [leaf for leaf in leaves if leaf.node.text == name.encode()]
    return sum(_is_global(use, declarations) for use in uses)


def _is_global(use: _PlacedNode, declarations: Sequence[_PlacedNode]) -> bool:
    node = use.node
    is_keyword = not node.is_named
    if use.is_in_path or is_keyword:
        return True

    # In `os.Exit`, it depends on what `os` is.
    owner = _find_owner(node)
    if owner:
        return owner.type in ("identifier", "package_identifier") and not _is_declared(owner, declarations)

    is_key = node.type in ("property_identifier", "field_identifier") or use.position == "keyed_element.key"
    is_in_string = node.type.endswith(("_content", "_fragment"))
    return not (is_key or is_in_string or _is_declared(node, declarations))


def _find_owner(member: Node) -> Node | None:
    """Return the `a` of `a.member` or `a?.member`, or None if the node follows no dot."""
    dot = member.prev_sibling
    return dot.prev_sibling if dot and dot.text in (b".", b"?.") else None


def _is_declared(name: Node, declarations: Sequence[_PlacedNode]) -> bool:
    """Whether the file declares this name in a scope around it."""
    return any(name.start_byte in declared.scope and declared.node.text == name.text for declared in declarations)


def _list_leaves(root: Node) -> list[_PlacedNode]:
    """List the tree's leaves, in no particular order. It uses no recursion, because an answer may nest deeply."""
    leaves = []
    pending = [_PlacedNode(root, position="", scope=range(*root.byte_range), is_in_path=False)]
    while pending:
        placed = pending.pop()
        if placed.node.child_count:
            pending += _place_children(placed)
        else:
            leaves.append(placed)
    return leaves


def _place_children(parent: _PlacedNode) -> Iterator[_PlacedNode]:
    node = parent.node
    opens_scope = node.type.endswith("block") or node.child_by_field_name("body")
    is_in_path = parent.is_in_path or node.type in _PATH_NODE_TYPES

    for index, child in enumerate(node.children):
        field = node.field_name_for_child(index)
        position = parent.position if node.type in _WRAPPER_NODE_TYPES else f"{node.type}.{field}"
        # A function's own name belongs to the scope around the function.
        scope = range(*node.byte_range) if opens_scope and field != "name" else parent.scope
        yield _PlacedNode(child, position, scope, is_in_path)
