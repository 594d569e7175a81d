"""What LeetCode has around the `class Solution` of a Python answer: imports, nodes, and room for deep recursion."""

from __future__ import annotations

import ast
import re

from haloforge.core.long_numbers import parse_module
from haloforge.core.records import Task
from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.answers.names import find_bound_names, find_read_names
from haloforge.judge.languages.python.assemble.grading import list_imports
from haloforge.judge.profiles import STAR_IMPORTS

RECURSION_LIMIT = 50_000
_NODES = {
    "ListNode": "class ListNode:\n    def __init__(self, val=0, next=None):\n        self.val, self.next = val, next",
    "TreeNode": "class TreeNode:\n    def __init__(self, val=0, left=None, right=None):\n"
    "        self.val, self.left, self.right = val, left, right",
}
_NODE_NAMES = {*_NODES, "Node"}
_CLASS = re.compile(r"\bclass\s+Solution\b|\bSolution\s*\(\s*\)")


def wants_solution_class(task: Task) -> bool:
    """Whether an answer is a `class Solution`."""
    return bool(_CLASS.search(task.text) or _CLASS.search(task.tests))


def makes_own_nodes(task: Task) -> bool:
    """Whether the tests of a `class Solution` make lists or trees out of classes of their own: no plain data."""
    tree = parse_python(task.tests) if "Node" in task.tests and wants_solution_class(task) else None
    body = tree.body if tree else []
    defined = {node.name: node for node in body if isinstance(node, ast.ClassDef | ast.FunctionDef)}
    helpers = {name: node for name, node in defined.items() if not re.search("test|^check$", name, re.I)}
    reached = [node for node in body if node not in helpers.values()]
    for node in reached:
        reached += [helpers.pop(name) for name in find_read_names(node) & helpers.keys()]
    return bool(_NODE_NAMES & defined.keys() - helpers.keys())


def find_missing_lines(tree: ast.Module, lacking: frozenset[str], tests: ast.Module | None) -> list[str]:
    """Return the lines that an answer lacks to run as it would on LeetCode.

    Args:
        lacking: names that it uses, and neither binds nor imports.
        tests: their node classes take precedence over LeetCode's.
    """
    used, bound = {*lacking}, {name for node in tree.body for name in find_bound_names(node)}
    theirs = {node.name: ast.unparse(node) for node in (tests.body if tests else ()) if isinstance(node, ast.ClassDef)}
    nodes = _NODES | {name: theirs[name] for name in _NODE_NAMES & theirs.keys()}
    used |= find_read_names(tests) & _NODES.keys() - theirs.keys() if tests else set()
    classes = [nodes[name] for name in sorted(used - bound) if name in nodes]
    used |= {name for text in classes for name in find_read_names(parse_module(text))}
    lines = list_imports(STAR_IMPORTS, used - bound)
    lines += classes
    if any(map(_recurses, ast.walk(tree))):
        lines.append(f"__import__('sys').setrecursionlimit({RECURSION_LIMIT})")
    return lines


def _recurses(node: ast.AST) -> bool:
    """Return whether `node` is a function that refers to itself."""
    return isinstance(node, ast.FunctionDef) and any(
        (isinstance(inner, ast.Name) and inner.id == node.name)
        or (isinstance(inner, ast.Attribute) and inner.attr == node.name)
        for part in node.body
        for inner in ast.walk(part)
    )
