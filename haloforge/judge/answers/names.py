"""Finds what a piece of a program imports, defines and lacks, to tell which pieces belong together.

Scopes are ignored: a name that is bound anywhere in a piece counts as its own.
"""

from __future__ import annotations

import ast
import builtins
import re
import textwrap
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
    IMPORT_NODES,
    SYNTAX,
    Declaration,
    find_closing_bracket,
    find_declarations,
    find_function_name,
    find_identifiers,
    find_scope_name,
    mask_literals,
    parse_python,
)
from haloforge.judge.answers.prose import is_prose

IMPORTS = ""
"""A placeholder for the names that an import brings in without listing them, as `#include` does."""
_LEADING = re.compile(r"\A(?:[ \t]*(?:#(?:\\\n|[^\n])*|using\s+namespace\b[^\n]*|//[^\n]*)?\n)+")
_DIRECTIVE = re.compile(r"(?:\\\n|[^\n])+")
_MACRO = re.compile(r"^[ \t]*#[ \t]*define[ \t]+(\w+)", re.M)
_INCLUDE = re.compile(r"^[ \t]*#[ \t]*include\b", re.M)
_DECLARING_DIRECTIVE = re.compile(
    r"^[ \t]*#(?:[ \t]*if.*\n(?:[ \t]*#(?![ \t]*if).*\n)*?[ \t]*#[ \t]*endif"
    r"|[ \t]*(?:include|define)(?:\\\n|.)*|!\[.*\])",
    re.M,
)
_BRACKETED = re.compile(r"<[^<>;=]*>|\([^()]*\)|\[[^\[\]]*\]|\{[^{}]*\}")
_PROTOTYPE = re.compile(r"\b(\w+)\s*\([^()]*\)\s*;$")
_KEYWORD = re.compile(r"\b(?:import|type|const|static|var|let|struct|macro_rules!)\s+(?:(?:mut|type)\s+)?")
_MAX_DEPTH = 8
"""Scopes and brackets are followed this far inwards."""
_PAIR = re.compile(r"\b([A-Za-z_]\w*)\b[>\]]*(?:[ \t\n]+|[*&]+[ \t]+|[ \t]+[*&]+)(?=([A-Za-z_]\w*))")
_BOUND = re.compile(r"\b(\w+)\b(?=[\w, \t]{0,80}:=)|\|[ \t]*&?(\w+)[ \t]*\|")
_NO_TYPE = {
    "return", "else", "case", "throw", "new", "in", "goto", "struct", "class", "enum", "union", "if", "while", "do",
    "sizeof", "typeof", "await", "yield", "using", "typename", "range", "match", "as", "is", "not", "and", "or",
    "impl", "for", "dyn", "go", "defer", "co_return", "co_await", "delete", "extends", "where", "const", "static",
    "inline", "extern", "volatile", "constexpr", "friend", "virtual", "public", "private", "protected", "internal",
    "readonly", "override", "typedef", "async", "signed", "unsigned",
}  # fmt: skip
"""Words after which a name is used, not declared."""
_SPEC = re.compile(r"(?:(?<![\w\"/])([\w.]+)[ \t]+)?[\"`]([^\"`\n]+)[\"`]")
_STANDARD_CRATES = ("std", "core", "alloc", "crate", "self", "super")


@dataclass(frozen=True, slots=True)
class Declared:
    """A declaration, an import, or a statement among them."""

    text: str
    names: frozenset[str]
    """What it declares. What works without being named, such as a method or a trait, is `owner::name`."""
    uses: frozenset[str] = frozenset()
    start: int = 0
    members: Sequence[Declared] = ()
    is_idle: bool = False
    """Whether it does nothing that an answer could need: a docstring, or a method that is left to be written."""


@dataclass(frozen=True, slots=True)
class Piece:
    """A part of a program, with its names."""

    headers: tuple[Declared, ...]
    """The piece's imports, and what else stands before all code."""
    body: str
    """The code without its headers."""
    defines: frozenset[str]
    missing_names: frozenset[str]
    """The names that the piece uses but neither defines nor imports."""


def list_names(declared: Iterable[Declared]) -> set[str]:
    return {name for one in declared for name in one.names}


def list_uses(declared: Iterable[Declared]) -> set[str]:
    return {name for one in declared for name in one.uses}


@lru_cache(32)
def list_declared(code: str, language: str, skips_prose: bool = False) -> Sequence[Declared]:
    """Return the outermost declarations of Python, or of a language with braces. A prompt needs `skips_prose`."""
    if language == "python":
        tree = parse_python(code)
        starts = [0, *(end.end() for end in re.finditer(r"\r\n?|\n", code)), len(code) + 1]
        return [_read_statement(node, code, starts) for node in tree.body] if tree else []
    mask = mask_literals(code, language, filler='"')
    for line in re.finditer(r"^\w.* .*", code, re.M) if skips_prose else ():
        if is_prose(line[0], language):
            mask = mask[: line.start()] + " " * len(line[0]) + mask[line.end() :]
    directives = [
        Declared(code[slice(*at.span())], frozenset(_MACRO.findall(at[0])), _find_uses(at[0]), at.start())
        for at in _DECLARING_DIRECTIVE.finditer(mask)
    ]
    mask = re.sub(r"^[ \t]*#(?!\[)(?:\\\n|.)*", lambda line: " " * len(line[0]), mask, flags=re.M)
    return sorted([*directives, *_read_scope(code, mask, language, 0, len(mask))], key=lambda one: one.start)


def _read_statement(node: ast.stmt, code: str, starts: Sequence[int]) -> Declared:
    start = starts[find_first_line(node) - 1]
    end = starts[node.end_lineno or node.lineno] - 1
    targets = node.targets if isinstance(node, ast.Assign) else [node.target] if isinstance(node, ast.AnnAssign) else []
    names = {name for one in targets for name in find_bound_names(one)}
    if isinstance(node, (*DEFINITION_NODES, *IMPORT_NODES)) and getattr(node, "module", "") != "__future__":
        names = {f"{ast.unparse(node)}::*" if name == "*" else name for name in find_bound_names(node)}
    uses = frozenset(getattr(one, "id", "") or getattr(one, "attr", "") for one in ast.walk(node))
    members = [_read_statement(one, code, starts) for one in node.body] if isinstance(node, ast.ClassDef) else []
    return Declared(code[start:end], frozenset(names), uses, start, members, _is_idle(node))


def _is_idle(node: ast.stmt) -> bool:
    if isinstance(node, FUNCTION_NODES) and node.col_offset:
        return all(map(_is_idle, node.body))
    return isinstance(node, ast.Pass) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def _read_scope(code: str, mask: str, language: str, start: int, end: int, depth: int = 0) -> Iterator[Declared]:
    for item in _join_tails(mask, language, start, end):
        text = code[item.start : item.end].rstrip()
        masked = mask[item.start : item.end]
        has_members = find_scope_name(item) and not find_function_name(item, language) and depth < _MAX_DEPTH
        inside = (item.brace + 1, item.end - item.closed, depth + 1)
        members = [*_read_scope(code, mask, language, *inside)] if has_members else []
        names = _find_names(item, masked, language, members)
        uses = _find_uses(masked, text)
        header = SYNTAX[language].header
        if not (header and re.match(header, item.head)) or re.search(r'\bfrom\s*"', item.head):
            yield Declared(text, frozenset(names), uses, item.start, members)
        elif language == "rust":  # other imports are left to the assembler of their language
            for name, path in parse_rust_use(item.head).items():  # a name in capitals may be a trait
                imported = frozenset({path if name == "*" else name if name.islower() else f"use::{name}"})
                yield Declared(f"use {path};", imported, frozenset({name}), item.start)


def _join_tails(mask: str, language: str, start: int, end: int) -> list[Declaration]:
    """Return a scope's declarations, each with what follows its brace or its line further to the right."""
    items: list[Declaration] = []
    for item in find_declarations(mask, language, start, end):
        pair = (*items[-1:], item)
        columns = [one.start - mask.rfind("\n", 0, one.start) for one in pair]
        is_open = columns[0] < columns[-1] and mask[pair[0].end - 1] != ";"
        if is_open and not any(find_function_name(one, language) for one in pair):
            item = replace(items.pop(), end=item.end)
        items.append(item)
    return items


def _find_uses(mask: str, text: str = "") -> frozenset[str]:
    """Return the names in masked code, and those that the strings of its text have between braces."""
    return frozenset(re.findall(r"[\w$]+", " ".join([mask, *re.findall(r"\{[^{}\n]*\}", text)])))


def _flatten(mask: str) -> str:
    """Blank all brackets, with what is in them."""
    for _ in range(_MAX_DEPTH):
        mask = _BRACKETED.sub(lambda found: " " * len(found[0]), mask)
    return mask


def _find_names(item: Declaration, mask: str, language: str, members: Sequence[Declared]) -> set[str]:
    """Return the names that a declaration declares. `mask` is all of it."""
    if name := find_function_name(item, language):
        receiver = re.match(r"func\s*\([^)\[]*\b(\w+)[)\[]", item.head)
        return {f"{receiver[1]}::{name}" if receiver else name}
    mask = re.sub(r"\(\s*\*\s*(\w+)\s*\)(?=\s*[(\[])", r" \1 ", mask)  # a pointer to a function
    flat = _flatten(mask)
    head = re.sub(r"\benum\s+(?:class|struct)\b", "enum", _flatten(item.head))
    kind, name = ("=" not in head and find_scope_name(replace(item, head=head))) or ("", "")
    if kind == "impl":
        return {f"{''.join(head.split())}::{member}" for member in list_names(members)}
    if not SYNTAX[language].function:  # the name stands behind the type
        lists = [mask.rpartition("}")[2], _flatten(mask.partition("{")[2]) * (kind == "enum")] if kind else [flat]
        is_unnamed = re.match(r"using\s+namespace\b|static\s*$|[^=]*\boperator\b", head)
        is_prototype = _PROTOTYPE.search(item.head) and not re.search(r"=|typedef|\(\s*\*", item.head)
        return set() if is_unnamed or is_prototype else {name, *_pick_names(",".join(lists), -1)} - {""}
    if name or not (keyword := _KEYWORD.search(mask)) or flat[keyword.start()] == " ":
        return {name} - {""}
    rest = mask[keyword.end() :]
    if rest.startswith("("):  # a group of Go
        return _pick_names(_flatten(rest[1 : find_closing_bracket(rest, 0, len(rest))]).replace("\n", ","), 0)
    if rest.startswith(("{", "[")) or keyword[0].startswith("import"):  # a pattern of JavaScript
        return _pick_names(re.split(r"\bfrom\b|[}\]]\s*=", rest)[0], -1)
    return _pick_names(flat[keyword.end() :], 0)


def _pick_names(declarators: str, place: int) -> set[str]:
    """Return the word at this place of each part between commas, without its value."""
    parts = (re.findall(r"[A-Za-z_$][\w$]*", part.partition("=")[0]) for part in declarators.split(","))
    return {words[place] for words in parts if words}


def parse_piece(code: str, language: str) -> Piece:
    """Split `code` into headers and body, and collect its names. `language` is one of LEXED_LANGUAGES."""
    if language == "python":
        return _python(code)
    if language == "powershell":
        return _powershell(code)
    return _braced(code, language)


def _python(code: str) -> Piece:
    code = textwrap.dedent(code)
    tree = parse_python(code)
    if tree is None:
        return Piece((), code, frozenset(re.findall(r"^(?:def|class)\s+(\w+)", code, re.M)), frozenset())
    headers = [node for node in find_unshared_lines(tree.body) if isinstance(node, IMPORT_NODES)]
    brought = tuple(Declared(ast.unparse(node), frozenset(find_bound_names(node))) for node in headers)
    own = frozenset(name for node in tree.body if not isinstance(node, IMPORT_NODES) for name in find_bound_names(node))
    bound = set(dir(builtins)) | {"__file__"}
    for node in ast.walk(tree):
        if isinstance(node, ast.Name) and not isinstance(node.ctx, ast.Load):
            bound.add(node.id)
        elif isinstance(node, ast.arg):
            bound.add(node.arg)
        elif isinstance(node, ast.ExceptHandler | ast.MatchAs | ast.MatchStar) and node.name:
            bound.add(node.name)
        elif isinstance(node, (*DEFINITION_NODES, *IMPORT_NODES)):
            bound |= find_bound_names(node)
    return Piece(brought, remove_statements(code, headers), own, frozenset(find_read_names(tree) - bound))


def find_read_names(tree: ast.AST) -> set[str]:
    return {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)}


def find_first_line(node: ast.stmt) -> int:
    """Return the number of a statement's first line, counting its decorators."""
    return min(one.lineno for one in (node, *getattr(node, "decorator_list", ())))


def remove_statements(code: str, nodes: Iterable[ast.stmt]) -> str:
    """Return Python code with the lines of these statements emptied."""
    gone = {at for node in nodes for at in range(node.lineno - 1, node.end_lineno or node.lineno)}
    return "\n".join("" if at in gone else row for at, row in enumerate(code.split("\n")))


def find_unshared_lines(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the statements that share no line with their neighbours."""
    for number, node in enumerate(body):
        before = body[number - 1].end_lineno or 0 if number else 0
        behind = body[number + 1].lineno if number + 1 < len(body) else float("inf")
        if before < node.lineno and (node.end_lineno or node.lineno) < behind:
            yield node


def find_bound_names(node: ast.AST) -> set[str]:
    """Return the names that a top-level statement binds, except by imports inside it."""
    if isinstance(node, IMPORT_NODES):
        return {(alias.asname or alias.name).partition(".")[0] for alias in node.names}
    nodes = [node]
    for one in nodes:
        nodes += () if isinstance(one, (*DEFINITION_NODES, ast.Lambda)) else ast.iter_child_nodes(one)
    stored = {one.id for one in nodes if isinstance(one, ast.Name) and isinstance(one.ctx, ast.Store)}
    return stored | {one.name for one in nodes if isinstance(one, DEFINITION_NODES)}


def _powershell(code: str) -> Piece:
    mask = mask_literals(code, "powershell")
    defines = re.findall(r"\bfunction\s+([\w:-]+)", mask, re.I) + re.findall(r"(\$\w+)\s*[-+]?=", mask)
    used = re.findall(r"\$?[A-Za-z_][\w-]*", mask)
    return Piece((), code, frozenset(defines), frozenset(used) - frozenset(defines))


def _braced(code: str, language: str) -> Piece:
    mask = mask_literals(code, language, directives=True)
    own = list(find_declarations(mask, language))
    heads = []
    if header := SYNTAX[language].header:
        heads = [item for item in own if item.brace < 0 and re.match(header, item.head)]
        headers = [_header(code[item.start : item.end].strip(), language) for item in heads]
        body = remove_spans(code, [(item.start, item.end) for item in heads])
    else:
        leading = _LEADING.match(code)
        text = leading[0] if leading and re.search(r"#|using", leading[0]) else ""
        lines = [text.strip("\n")] if re.search(r"^[ \t]*#[ \t]*if", text, re.M) else _DIRECTIVE.findall(text)
        headers = [Declared(line, frozenset((IMPORTS, *_MACRO.findall(line)))) for line in lines if line.strip()]
        body = code[len(text) :]
    imports = {item.start for item in heads}
    defines = list_names(one for one in list_declared(code, language) if one.start not in imports)
    declared = {name for before, name in _PAIR.findall(mask) if before not in _NO_TYPE}
    declared |= {name for found in _BOUND.findall(mask) for name in found}
    promised = {found[1] for item in own if item.brace < 0 and (found := _PROTOTYPE.search(item.head))}
    used = set(re.findall(r"(?<![.\w])[A-Za-z_]\w*", re.sub(r"->\s*\w+", "", mask)))
    missing = ((used - declared - list_names(headers)) | promised) - defines
    if not headers and not _INCLUDE.search(code):
        missing.add(IMPORTS)
    return Piece(tuple(headers), body, frozenset(defines), frozenset(missing))


def _header(text: str, language: str) -> Declared:
    if language == "go":
        return Declared(text, frozenset(parse_go_imports(text)) or frozenset((IMPORTS,)))
    if language == "rust":
        return Declared(text, frozenset(parse_rust_use(text) or find_identifiers(text) - {"pub", "use"}))
    return Declared(text, frozenset((IMPORTS,)))


def parse_go_imports(text: str) -> dict[str, str]:
    """Map each package's local name to its import spec, for one Go import declaration."""
    found = {}
    text = re.sub(r"//[^\n]*|/\*.*?\*/", "", text.removeprefix("import"), flags=re.S)
    for alias, path in _SPEC.findall(text):
        last = re.sub(r"/v\d+$", "", path).rpartition("/")[2]
        found[alias or last] = f'{alias} "{path}"' if alias else f'"{path}"'
    return found


def parse_rust_use(line: str) -> dict[str, str]:
    """Map each name that a Rust `use` imports to its full path. External crates give an empty result."""
    found = {}
    prefixes = [""]
    for path, mark in re.findall(r"([^{},;]*)([{},;]|$)", line.partition("use")[2]):
        full = (prefixes[-1] + " ".join(path.split())).removesuffix("::self")
        if mark != "{" and path.strip() and full.lstrip(":").partition("::")[0] in _STANDARD_CRATES:
            found[full.replace("::", " ").split()[-1]] = full
        prefixes = [*prefixes, full] if mark == "{" else prefixes[:-1] or [""] if mark == "}" else prefixes
    return found


def remove_spans(code: str, spans: list[tuple[int, int]]) -> str:
    """Return `code` with these stretches taken out; each leaves one line end."""
    pieces = []
    at = 0
    for start, end in sorted(spans):
        pieces += [code[at:start].rstrip(" \t"), "" if code[start - 1 : start] == "\n" else "\n"]
        at = max(at, end)
    return "".join([*pieces, code[at:]])
