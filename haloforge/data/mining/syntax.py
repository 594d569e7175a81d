"""Finds the functions, statements and declarations of a source file with tree-sitter.

Tree-sitter reads all languages in the same way, including newer Python than haloforge itself runs on. Lines count from
1. Only code that has its lines to itself is used, so that an answer always replaces whole lines.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterator
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from textwrap import dedent

from tree_sitter import Node, Parser

from haloforge.judge.api.answers import MINED, load_grammar

MAX_SPOT_LINES = 8
MAX_DECLARATION_LINES = 14
"""How many lines of a type or table a prompt shows."""
MAX_KEPT_LINES = 200
"""How many lines of a declaration are stored, from which the shown ones are chosen."""
_FUNCTIONS = ("function_definition", "function_item", "function_declaration", "method_declaration")
_SCOPES = ("class_definition", "impl_item", "trait_item", "mod_item")
_IMPORTS = ("import_statement", "import_from_statement", "use_declaration", "import_declaration")
_VALUES = (
    "expression_statement", "struct_item", "enum_item", "type_item", "const_item", "static_item", "type_declaration",
    "const_declaration", "var_declaration",
)  # fmt: skip
_STATEMENT_BLOCKS = ("block", "statement_list", "match_block", "statement_block")
_NO_SPOTS = re.compile(
    r".*(?:comment|_item|_definition|function_declaration|class_declaration|use_declaration|statement_list|case_clause|label)"
    r"|(?:pass|break|continue|import|import_from|global|nonlocal|empty)_statement"
)
"""Matches the node types that never become a spot: comments, definitions, imports and trivial statements."""
_CONDITIONAL_NODES = ("if_statement", "elif_clause", "while_statement", "if_expression", "while_expression")


@dataclass(frozen=True, slots=True)
class Function:
    path: str
    name: str
    """The name, qualified by its classes or type: `Lexer.wrap`."""
    first: int
    """The function's first line; in Python that of its first decorator."""
    body: tuple[int, int]
    """First and last line, without the docstring."""
    scopes: tuple[str, ...]
    """The heads of the classes, impl blocks and modules around it."""

    @property
    def own_name(self) -> str:
        return self.name.rpartition(".")[2]

    @property
    def public_name(self) -> str:
        """The name that a test is likely to use: for a special method, the name of its class."""
        is_special_method = self.own_name.endswith("__") and "." in self.name
        return self.name.split(".")[-2] if is_special_method else self.own_name


@dataclass(frozen=True, slots=True)
class Declaration:
    """A declaration that a prompt may show. It has no function body, which would leak the answer to another task."""

    names: frozenset[str]
    text: str
    scopes: tuple[str, ...] = ()
    is_import: bool = False
    is_member: bool = False

    def shorten(self, used: Container[str]) -> Declaration:
        """Shorten a long type or table, preferring the lines that begin with a name in `used`."""
        first, *lines = self.text.split("\n")
        if len(lines) <= MAX_DECLARATION_LINES:
            return self

        names = ["".join(re.findall(r"^\W*(?:pub\S* )?(\w+)", line)) for line in lines[:-1]]
        used_first = sorted(range(len(names)), key=lambda index: names[index] not in used)
        kept = sorted(used_first[: MAX_DECLARATION_LINES - 2])
        return replace(self, text="\n".join([first, *(lines[index] for index in kept), "    ...", lines[-1]]))


@dataclass(frozen=True)
class Spot:
    """A statement, a short block, or the line of a condition."""

    lines: tuple[int, int]
    node: Node
    """The statement or block; for the line of a condition, the condition alone."""
    is_condition: bool
    is_block: bool


def read_node(node: Node | None) -> str:
    return (node.text or b"").decode() if node else ""


def read_field(node: Node, *names: str) -> str:
    """Return the text of the first of these fields that the node has, or ""."""
    return read_node(next(filter(None, map(node.child_by_field_name, names)), None))


def walk(node: Node) -> Iterator[Node]:
    """Yield the node and its named descendants in source order."""
    stack = [node]
    while stack:
        current = stack.pop()
        yield current
        stack += reversed(current.named_children)


class SourceFile:
    def __init__(self, path: str, text: str, language: str) -> None:
        self.path = path
        self.text = text
        self.language = language
        self.lines = text.split("\n")
        self.grammar = grammar = MINED[language].grammar
        self._functions = (*_FUNCTIONS, *grammar.functions)
        self._scopes = (*_SCOPES, *grammar.scopes)

        parser = Parser(load_grammar(grammar.parsers[PurePosixPath(path).suffix]))
        self.root = parser.parse(text.encode()).root_node
        self._items = list(self._list_items(self.root, scopes=(), is_test=False))
        self._spots: dict[Function, list[Spot]] = {}

    def list_functions(self) -> Iterator[Function]:
        """Yield the functions that may become tasks, which excludes nested functions and Rust's tests."""
        for node, scopes, is_test in self._items:
            is_wanted = node.type in self._functions and not is_test and self._is_usable(node)
            body = self._find_body(node) if is_wanted else None
            if body:
                heads = tuple(map(self._head, scopes))
                yield Function(self.path, self._qualify_name(node, scopes), self._find_first_line(node), body, heads)

    def _qualify_name(self, function: Node, scopes: tuple[Node, ...]) -> str:
        """Prefix a function's name with its scopes or its Go receiver, without generics and lifetimes."""
        owners = [read_field(scope, "type", "name") for scope in scopes]
        owners += re.findall(r"(\w+)(?:\[.*\])?\)$", read_field(function, "receiver"))
        bare_owners = [re.sub(r"<.*|'\w+|\bmut\b|\W", "", owner) for owner in owners]
        return ".".join([*bare_owners, self._name(function)])

    def list_tests(self) -> Iterator[tuple[str, list[str], str]]:
        """Yield (name, names of its file and scopes, source) for each function that may be a test."""
        for node, scopes, is_test in self._items:
            if node.type in self._functions and (is_test or re.match("(?i)test|example", self._name(node))):
                text = dedent(self.read_lines((self._find_first_line(node), node.end_point.row + 1)))
                yield self._name(node), [PurePosixPath(self.path).stem, *map(self._name, scopes)], text

    def list_test_calls(self) -> Iterator[str]:
        """Yield the text of each test that a call defines, such as `it("adds", …)`."""
        if not self.grammar.test_calls:
            return
        for node in walk(self.root):
            if node.type == "call_expression" and read_node(node.children[0]) in self.grammar.test_calls:
                yield dedent(self.read_lines((node.start_point.row + 1, node.end_point.row + 1)))

    def list_declarations(self) -> Iterator[Declaration]:
        for node, scopes, is_test in self._items:
            if is_test:
                continue
            text = dedent(" " * node.start_point.column + read_node(node))
            heads = tuple(map(self._head, scopes))
            if node.type in _IMPORTS:
                yield from _list_imports(node, text)
            elif node.type in (*self._functions, "class_definition"):
                is_member = bool(scopes) or node.type == "method_declaration"
                decorators = self._list_decorators(node)
                if not any(mark.endswith((".setter", ".deleter")) for mark in decorators):
                    names = frozenset([self._name(node).lstrip("#")])
                    outline = "\n".join([*decorators, self._write_outline(node)])
                    yield Declaration(names, outline, heads, is_member=is_member)
            elif self._is_value(node):
                names = self._list_declared_names(node)
                if not names:
                    continue
                if node.type.endswith("field_definition"):
                    yield Declaration(names, _join_lines(text)[:160], heads, is_member=True)
                elif not scopes or "=" in text:
                    yield Declaration(names, _drop_comments(text), heads, is_member=bool(scopes))

    def find_node(self, function: Function) -> Node:
        functions = (node for node, _, _ in self._items if node.type in self._functions)
        return next(node for node in functions if self._find_first_line(node) == function.first)

    def find_whole_lines(self, function: Function) -> tuple[int, int]:
        """Return the function's first and last line, including its signature and any closing brace."""
        _, body_end = function.body
        last = body_end if self.language == "python" else body_end + 1
        return function.first, last

    def has_description(self, function: Function) -> bool:
        """Whether the function has a docstring or, outside of Python, a comment above it."""
        if self.language == "python":
            body = self.find_node(function).children[-1]
            return self._is_text(body.named_children[0])

        above = (row.strip() for row in reversed(self.lines[: function.first - 1]))
        above_attributes = next((row for row in above if not row.startswith("#[")), "")
        return above_attributes.startswith(("//", "/*", "*"))

    def list_spots(self, function: Function) -> list[Spot]:
        if function not in self._spots:
            self._spots[function] = list(self._find_spots(function))
        return self._spots[function]

    def _find_spots(self, function: Function) -> Iterator[Spot]:
        for node in walk(self.find_node(function)):
            if node.type in _STATEMENT_BLOCKS:
                yield from self._find_statement_spots(node, function)

            condition = node.child_by_field_name("condition") if node.type in _CONDITIONAL_NODES else None
            if condition:
                lines = (node.start_point.row + 1, condition.end_point.row + 1)
                ends_its_line = re.fullmatch(r"\s*[:{]\s*(?:(?:#|//).*)?", self._read_after(condition))
                if ends_its_line:
                    expression = condition.named_children[0] if self.grammar.conditions_have_parentheses else condition
                    yield Spot(lines, expression, is_condition=True, is_block=False)

    def _find_statement_spots(self, block: Node, function: Function) -> Iterator[Spot]:
        for statement in block.named_children:
            first = statement.start_point.row + 1
            last = self._find_last_line(statement)
            if first < function.body[0] or last - first >= MAX_SPOT_LINES:
                continue
            is_trivial = _NO_SPOTS.fullmatch(statement.type)
            if self._has_own_lines(statement) and not is_trivial and not self._is_text(statement):
                holds_statements = any(inner.type in _STATEMENT_BLOCKS for inner in walk(statement))
                yield Spot((first, last), statement, is_condition=False, is_block=holds_statements)

    def read_lines(self, lines: tuple[int, int]) -> str:
        first, last = lines
        return "\n".join(self.lines[first - 1 : last])

    def splice_body(self, function: Function, lines: tuple[int, int], text: str) -> list[str]:
        """Return the lines of the function's body, with `text` in place of some of them."""
        start, end = function.body
        first, last = lines
        return [*self.lines[start - 1 : first - 1], *text.split("\n"), *self.lines[last:end]]

    def read_indentation(self, line: int) -> str:
        """Return the indentation of the first non-empty line at or after `line`."""
        first = next(row for row in self.lines[line - 1 :] if row.strip())
        return first[: len(first) - len(first.lstrip())]

    def replace_nodes(self, lines: tuple[int, int], *changes: tuple[Node, str]) -> str:
        """Return these lines with some nodes replaced. The changes must be in source order."""
        first, last = lines
        rows = [row.encode() for row in self.lines[first - 1 : last]]
        text = b"\n".join(rows)
        for node, new in reversed(changes):
            rows_above = rows[: node.start_point.row + 1 - first]
            start = sum(len(row) + 1 for row in rows_above) + node.start_point.column
            end = start + node.end_byte - node.start_byte
            text = text[:start] + new.encode() + text[end:]
        return text.decode()

    def _list_items(
        self, parent: Node, scopes: tuple[Node, ...], is_test: bool
    ) -> Iterator[tuple[Node, tuple[Node, ...], bool]]:
        """Yield each declaration with its enclosing scopes, and whether a Rust attribute marks it as test code."""
        attributes = ""
        for node in parent.named_children:
            if node.type == "attribute_item":
                attributes += read_node(node)
                continue
            if "comment" in node.type:
                continue
            is_in_test = is_test or bool(re.search(r"(?<!not\()\b(?:test|bench|rstest|proc_macro\w*)\b", attributes))
            attributes = ""
            yield node, scopes, is_in_test

            body = node.child_by_field_name("body") if node.type in self._scopes else None
            if body:
                yield from self._list_items(body, (*scopes, node), is_in_test)
            elif node.type in self.grammar.passages:
                yield from self._list_items(node, scopes, is_in_test)

    def _find_body(self, node: Node) -> tuple[int, int] | None:
        """Return the line range of a function's body, or None if it is empty or does not have its lines to itself."""
        body = node.child_by_field_name("body")
        if body is None:
            return None

        if self.language != "python":
            if not body.type.endswith("block"):
                return None
            beside_braces = self._read_after(body.children[0]) + self._read_before(body.children[-1])
            first = body.start_point.row + 2
            last = body.end_point.row
            if beside_braces.strip() or first > last:
                return None
            return first, last

        statements = [child for child in body.named_children if child.type != "comment"]
        if statements and self._is_text(statements[0]):
            del statements[0]  # the docstring
        if not statements:
            return None

        shares_line = bool(self._read_before(statements[0]).strip())
        is_placeholder = read_node(statements[0]) in ("...", "pass")
        if shares_line or is_placeholder:
            return None
        return statements[0].start_point.row + 1, self._find_last_line(statements[-1])

    def _find_first_line(self, node: Node) -> int:
        if node.parent and node.parent.type == "decorated_definition":
            node = node.parent
        return node.start_point.row + 1

    def _find_last_line(self, node: Node) -> int:
        return node.start_point.row + 1 + read_node(node).rstrip().count("\n")

    def _read_before(self, node: Node) -> str:
        return self.lines[node.start_point.row].encode()[: node.start_point.column].decode()

    def _read_after(self, node: Node) -> str:
        row, column = node.end_point
        return self.lines[row].encode()[column:].decode() if column else ""

    def _has_own_lines(self, node: Node) -> bool:
        return not self._read_before(node).strip() and bool(re.fullmatch(r"\s*(?:(?:#|//).*)?", self._read_after(node)))

    def _is_usable(self, function: Node) -> bool:
        return not function.has_error and bool(re.fullmatch(r"[\w$#]+", self._name(function)))

    def _is_text(self, node: Node) -> bool:
        return node.type == "expression_statement" and node.named_children[0].type in ("string", "concatenated_string")

    def _name(self, node: Node) -> str:
        """Return the node's name. An anonymous function takes the name that it is assigned to."""
        name = node.child_by_field_name("name")
        if name or node.type not in self.grammar.functions or not node.parent:
            return read_node(name)
        target = read_field(node.parent, "name", "left", "key", "property")
        return target.rpartition(".")[2].strip("'\"")

    def _is_value(self, node: Node) -> bool:
        """Whether the node declares a type or constant without a function in it, whose body a prompt would leak."""
        if node.type not in (*_VALUES, *self.grammar.values):
            return False
        holds_function = self.grammar.functions and any(inner.type in self._functions for inner in walk(node))
        return not holds_function

    def _head(self, node: Node) -> str:
        """Return the node's text up to its body, on one line."""
        body = node.child_by_field_name("body")
        ends = [child.start_byte for child in node.children if child == body or "comment" in child.type]
        length = min(ends, default=node.end_byte) - node.start_byte
        head = (node.text or b"")[:length].decode()
        if node.type in self.grammar.functions:
            head = self._read_before(node) + head
        return _join_lines(head)

    def _list_decorators(self, node: Node) -> list[str]:
        """Return the decorators without arguments, which may change how a function is used, as `@property` does."""
        above = node.parent.named_children if node.parent and node.parent.type == "decorated_definition" else ()
        return [text for text in map(read_node, above) if re.fullmatch(r"@[\w.]+", text)]

    def _write_outline(self, node: Node) -> str:
        """Return the signature, in Python with the docstring's first line and a class's fields and constructor."""
        body = node.child_by_field_name("body")
        if self.language != "python" or body is None:
            return f"{self._head(node)} {{ ... }}"

        first = body.named_children[0] if body.named_children else None
        docstring = read_node(first) if first and self._is_text(first) else ""
        summary = docstring.lstrip("rRuU").strip("\"' \n\t").partition("\n")[0]

        members = body.named_children if node.type == "class_definition" else []
        inner = [member.child_by_field_name("definition") or member for member in members]
        fields = [text for text in map(read_node, inner) if re.fullmatch(r"\w+: .{,60}", text)][:MAX_DECLARATION_LINES]
        constructors = [member for member in inner if self._name(member) == "__init__"]
        if constructors:
            fields.append(f"{self._head(constructors[-1])} ...")

        head = self._head(node)
        if not fields:
            head += " ..."
        if summary:
            head += f"  # {summary}"
        return "\n    ".join([head, *fields])

    def _list_declared_names(self, node: Node) -> frozenset[str]:
        children = node.named_children
        grandchildren = [grandchild for child in children for grandchild in child.named_children]
        binders = ("assignment", "_spec", "_declarator")
        holders = [node, *(inner for inner in children + grandchildren if inner.type.endswith(binders))]

        name_nodes = (holder.child_by_field_name("name") or holder.child_by_field_name("left") for holder in holders)
        field = node.child_by_field_name("property")
        return frozenset(read_node(name).lstrip("#") for name in (*name_nodes, field) if name)


def _list_imports(node: Node, text: str) -> Iterator[Declaration]:
    """Yield an import with the names that it binds. A Go import group is split into single imports."""
    imported = node.named_children[0]
    go_specs = imported.named_children if imported.type == "import_spec_list" else ()
    statements = [f"import {read_node(piece)}" for piece in go_specs if "spec" in piece.type]

    for statement in statements or [text]:
        imported_names = re.sub(r"[\w.:]+\s+as\s", "", statement.rpartition("import ")[2])
        words = re.findall(r"\w+", re.sub(r'"[^"]*/', "", imported_names))
        yield Declaration(frozenset(words), _join_lines(statement), is_import=True)


def _join_lines(code: str) -> str:
    """Join code into one line, without comments."""
    line = " ".join(re.sub(r"\s(?:#|//) .*", "", code).split())
    return re.sub(r"(?<=[({]) |,? (?=[)}])", "", line)


def _drop_comments(text: str) -> str:
    rows = [row[:160] for row in text.split("\n") if not re.match(r"\s*(?://|#(?!\[)|$)", row)]
    return "\n".join(rows[:MAX_KEPT_LINES] + rows[MAX_KEPT_LINES:][-1:])
