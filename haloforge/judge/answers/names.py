"""Finds the names that a piece of a program imports, defines and lacks, to tell which pieces belong together.

Scopes are ignored: a name that is bound anywhere in a piece is never missing from it.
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
_LEADING_DIRECTIVES = re.compile(r"\A(?:[ \t]*(?:#(?:\\\n|[^\n])*|using\s+namespace\b[^\n]*|//[^\n]*)?\n)+")
"""Matches the directives, `using namespace` lines, comments and blank lines at the start of a C or C++ file."""
_DIRECTIVE = re.compile(r"(?:\\\n|[^\n])+")
_MACRO = re.compile(r"^[ \t]*#[ \t]*define[ \t]+(\w+)", re.M)
_INCLUDE = re.compile(r"^[ \t]*#[ \t]*include\b", re.M)
_DECLARING_DIRECTIVE = re.compile(
    r"^[ \t]*#(?:[ \t]*if.*\n(?:[ \t]*#(?![ \t]*if).*\n)*?[ \t]*#[ \t]*endif"
    r"|[ \t]*(?:include|define)(?:\\\n|.)*|!\[.*\])",
    re.M,
)
"""Matches an #include, a #define, an #if block that holds only directives, or a Rust `#![…]` attribute."""
_BRACKETED = re.compile(r"<[^<>;=]*>|\([^()]*\)|\[[^\[\]]*\]|\{[^{}]*\}")
"""Matches one innermost pair of brackets of any kind, with its content."""
_PROTOTYPE = re.compile(r"\b(\w+)\s*\([^()]*\)\s*;$")
_DECLARING_KEYWORD = re.compile(r"\b(?:import|type|const|static|var|let|struct|macro_rules!)\s+(?:(?:mut|type)\s+)?")
_MAX_DEPTH = 8
"""The deepest nesting of scopes and brackets that is examined."""
_TYPE_AND_NAME = re.compile(r"\b([A-Za-z_]\w*)\b[>\]]*(?:[ \t\n]+|[*&]+[ \t]+|[ \t]+[*&]+)(?=([A-Za-z_]\w*))")
"""Captures two adjacent words that may be a type and a name, as in `int x`, `Node *next` or `vector<int> v`."""
_UNTYPED_BINDING = re.compile(r"\b(\w+)\b(?=[\w, \t]{0,80}:=)|\|[ \t]*&?(\w+)[ \t]*\|")
"""Captures a name that is bound without a type: Go's `x :=`, or a Rust closure's `|x|`."""
_NOT_TYPES = {
    "return", "else", "case", "throw", "new", "in", "goto", "struct", "class", "enum", "union", "if", "while", "do",
    "sizeof", "typeof", "await", "yield", "using", "typename", "range", "match", "as", "is", "not", "and", "or",
    "impl", "for", "dyn", "go", "defer", "co_return", "co_await", "delete", "extends", "where", "const", "static",
    "inline", "extern", "volatile", "constexpr", "friend", "virtual", "public", "private", "protected", "internal",
    "readonly", "override", "typedef", "async", "signed", "unsigned",
}  # fmt: skip
"""Words after which a name is used, not declared."""
_GO_IMPORT_SPEC = re.compile(r"(?:(?<![\w\"/])([\w.]+)[ \t]+)?[\"`]([^\"`\n]+)[\"`]")
"""Captures the optional alias and the path of one Go import, as in `m "math"`."""
_STANDARD_CRATES = ("std", "core", "alloc", "crate", "self", "super")


@dataclass(frozen=True, slots=True)
class Declared:
    """A declaration, an import, or another statement of the same scope."""

    text: str
    names: frozenset[str]
    """The declared names. One that code can use without naming it, such as a method or a trait, is `owner::name`."""
    uses: frozenset[str] = frozenset()
    start: int = 0
    members: Sequence[Declared] = ()
    is_idle: bool = False
    """Whether no answer could need it: it is a docstring, `pass`, or a method stub."""


@dataclass(frozen=True, slots=True)
class Piece:
    """A part of a program, with its names."""

    headers: tuple[Declared, ...]
    """The piece's imports, and other lines that must precede all code, such as a package clause."""
    body: str
    """The code without its headers."""
    defines: frozenset[str]
    missing_names: frozenset[str]
    """The names that the piece uses but neither defines nor imports."""


def list_names(declared: Iterable[Declared]) -> set[str]:
    return {name for declaration in declared for name in declaration.names}


def list_uses(declared: Iterable[Declared]) -> set[str]:
    return {name for declaration in declared for name in declaration.uses}


@lru_cache(32)
def list_declared(code: str, language: str, skips_prose: bool = False) -> Sequence[Declared]:
    """Return the top-level declarations of code in Python or in a language with braces.

    Args:
        skips_prose: ignore lines of prose, which a prompt may have between its declarations.
    """
    if language == "python":
        return _read_module(code)

    mask = mask_literals(code, language, filler='"')
    if skips_prose:
        mask = _blank_prose(mask, code, language)

    # Directives end with their lines, not with `;` or a brace, so they are read apart from the rest.
    declared = [_read_directive(match, code) for match in _DECLARING_DIRECTIVE.finditer(mask)]
    mask = re.sub(r"^[ \t]*#(?!\[)(?:\\\n|.)*", _blank, mask, flags=re.M)
    declared += _read_scope(code, mask, language, start=0, end=len(mask))
    return sorted(declared, key=lambda declaration: declaration.start)


def _blank(match: re.Match[str]) -> str:
    return " " * len(match[0])


def _blank_prose(mask: str, code: str, language: str) -> str:
    for line in re.finditer(r"^\w.* .*", code, re.M):
        if is_prose(line[0], language):
            mask = mask[: line.start()] + _blank(line) + mask[line.end() :]
    return mask


def _read_directive(match: re.Match[str], code: str) -> Declared:
    macros = frozenset(_MACRO.findall(match[0]))
    return Declared(code[match.start() : match.end()], macros, _find_uses(match[0]), match.start())


def _read_module(code: str) -> list[Declared]:
    tree = parse_python(code)
    if tree is None:
        return []

    line_ends = re.finditer(r"\r\n?|\n", code)
    line_starts = [0, *(line_end.end() for line_end in line_ends), len(code) + 1]
    return [_read_statement(node, code, line_starts) for node in tree.body]


def _read_statement(node: ast.stmt, code: str, line_starts: Sequence[int]) -> Declared:
    start = line_starts[find_first_line(node) - 1]
    end = line_starts[_get_last_line(node)] - 1
    uses = frozenset(map(_get_identifier, ast.walk(node)))

    members = []
    if isinstance(node, ast.ClassDef):
        members = [_read_statement(member, code, line_starts) for member in node.body]
    return Declared(code[start:end], frozenset(_find_statement_names(node)), uses, start, members, _is_idle(node))


def _get_identifier(node: ast.AST) -> str:
    """Return the name of a variable or an attribute, or "" for any other node."""
    return getattr(node, "id", "") or getattr(node, "attr", "")


def _find_statement_names(node: ast.stmt) -> set[str]:
    """Return the names that an assignment, a definition or an import declares. Other statements declare none."""
    if isinstance(node, ast.Assign):
        return {name for target in node.targets for name in find_bound_names(target)}
    if isinstance(node, ast.AnnAssign):
        return find_bound_names(node.target)

    is_future = getattr(node, "module", "") == "__future__"
    if isinstance(node, (*DEFINITION_NODES, *IMPORT_NODES)) and not is_future:
        return {f"{ast.unparse(node)}::*" if name == "*" else name for name in find_bound_names(node)}
    return set()


def _is_idle(node: ast.stmt) -> bool:
    if isinstance(node, FUNCTION_NODES) and node.col_offset:
        return all(map(_is_idle, node.body))
    return isinstance(node, ast.Pass) or is_bare_constant(node)


def is_bare_constant(node: ast.stmt) -> bool:
    """Whether a statement is only a constant, such as a docstring or `...`."""
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)


def _read_scope(code: str, mask: str, language: str, start: int, end: int, depth: int = 0) -> Iterator[Declared]:
    header = SYNTAX[language].header
    for item in _join_tails(mask, language, start, end):
        # Imports are left to the assembler of their language, except Rust's and JavaScript's `import … from`.
        is_header = header and re.match(header, item.head)
        if is_header and not re.search(r'\bfrom\s*"', item.head):
            if language == "rust":
                yield from _read_rust_use(item)
            continue

        members = []
        has_members = find_scope_name(item) and not find_function_name(item, language)
        if has_members and depth < _MAX_DEPTH:
            body_end = item.end - 1 if item.closed else item.end
            members = list(_read_scope(code, mask, language, start=item.brace + 1, end=body_end, depth=depth + 1))

        text = code[item.start : item.end].rstrip()
        masked = mask[item.start : item.end]
        names = _find_names(item, masked, language, members)
        yield Declared(text, frozenset(names), _find_uses(masked, text), item.start, members)


def _read_rust_use(item: Declaration) -> Iterator[Declared]:
    """Yield one `use` for each name that the declaration imports."""
    for name, path in parse_rust_use(item.head).items():
        if name == "*":
            imported = path
        elif name.islower():
            imported = name
        else:  # it may be a trait, which works without being named
            imported = f"use::{name}"
        yield Declared(f"use {path};", frozenset({imported}), frozenset({name}), item.start)


def _join_tails(mask: str, language: str, start: int, end: int) -> list[Declaration]:
    """Return a scope's declarations, each merged with its tail (see `_is_tail`)."""
    items: list[Declaration] = []
    for item in find_declarations(mask, language, start, end):
        if items and _is_tail(item, items[-1], mask, language):
            items[-1] = replace(items[-1], end=item.end)
        else:
            items.append(item)
    return items


def _is_tail(item: Declaration, previous: Declaration, mask: str, language: str) -> bool:
    """Whether `item` only ends the previous declaration, as `point;` does in `struct { … } point;`."""
    column = item.start - mask.rfind("\n", 0, item.start)
    previous_column = previous.start - mask.rfind("\n", 0, previous.start)
    if column <= previous_column or mask[previous.end - 1] == ";":
        return False
    return not find_function_name(previous, language) and not find_function_name(item, language)


def _find_uses(mask: str, text: str = "") -> frozenset[str]:
    """Return the names in masked code, and those between braces in `text`, as in the format string "{count}"."""
    placeholders = re.findall(r"\{[^{}\n]*\}", text)
    return frozenset(re.findall(r"[\w$]+", " ".join([mask, *placeholders])))


def _flatten(mask: str) -> str:
    """Blank all brackets and their content."""
    for _ in range(_MAX_DEPTH):
        mask = _BRACKETED.sub(_blank, mask)
    return mask


def _find_names(item: Declaration, mask: str, language: str, members: Sequence[Declared]) -> set[str]:
    """Return the names that a declaration declares. `mask` is the whole declaration, masked."""
    function = find_function_name(item, language)
    if function:
        receiver = re.match(r"func\s*\([^)\[]*\b(\w+)[)\[]", item.head)
        return {f"{receiver[1]}::{function}" if receiver else function}

    # unwrap the name of a function pointer, `(*name)(…)`
    mask = re.sub(r"\(\s*\*\s*(\w+)\s*\)(?=\s*[(\[])", r" \1 ", mask)
    head = re.sub(r"\benum\s+(?:class|struct)\b", "enum", _flatten(item.head))
    scope = None if "=" in head else find_scope_name(replace(item, head=head))
    kind, name = scope or ("", "")
    if kind == "impl":
        owner = "".join(head.split())
        return {f"{owner}::{member}" for member in list_names(members)}

    if SYNTAX[language].function:  # the language begins its declarations with keywords
        return {name} if name else _find_names_after_keyword(mask)

    is_unnamed = re.match(r"using\s+namespace\b|static\s*$|[^=]*\boperator\b", head)
    is_prototype = _PROTOTYPE.search(item.head) and not re.search(r"=|typedef|\(\s*\*", item.head)
    if is_unnamed or is_prototype:
        return set()
    return {name, *_find_names_after_type(mask, kind)} - {""}


def _find_names_after_type(mask: str, kind: str) -> set[str]:
    """Return the variables and constants of a C-style declaration. `kind` is "struct", "enum" and so on, or ""."""
    if not kind:
        return _pick_names(_flatten(mask), place=-1)

    names = _pick_names(mask.rpartition("}")[2], place=-1)
    if kind == "enum":
        names |= _pick_names(_flatten(mask.partition("{")[2]), place=-1)
    return names


def _find_names_after_keyword(mask: str) -> set[str]:
    """Return the names that a `const`, `var`, `import` or the like declares, if it stands outside all brackets."""
    flat = _flatten(mask)
    keyword = _DECLARING_KEYWORD.search(mask)
    if not keyword or flat[keyword.start()] == " ":
        return set()

    rest = mask[keyword.end() :]
    if rest.startswith("("):  # Go: `var ( … )`
        group = rest[1 : find_closing_bracket(rest, 0, len(rest))]
        return _pick_names(_flatten(group).replace("\n", ","), place=0)
    if rest.startswith(("{", "[")) or keyword[0].startswith("import"):  # JavaScript: destructuring, or an import
        pattern = re.split(r"\bfrom\b|[}\]]\s*=", rest)[0]
        return _pick_names(pattern, place=-1)
    return _pick_names(flat[keyword.end() :], place=0)


def _pick_names(declarators: str, place: int) -> set[str]:
    """Return the word at index `place` of each comma-separated declarator, ignoring any `= value`."""
    names = set()
    for declarator in declarators.split(","):
        words = re.findall(r"[A-Za-z_$][\w$]*", declarator.partition("=")[0])
        if words:
            names.add(words[place])
    return names


def parse_piece(code: str, language: str) -> Piece:
    """Split `code` into headers and body, and collect its names. `language` is one of LEXED_LANGUAGES."""
    if language == "python":
        return _parse_python_piece(code)
    if language == "powershell":
        return _parse_powershell_piece(code)
    return _parse_braced_piece(code, language)


def _parse_python_piece(code: str) -> Piece:
    code = textwrap.dedent(code)
    tree = parse_python(code)
    if tree is None:
        defines = set(re.findall(r"^(?:def|class)\s+(\w+)", code, re.M))
        return Piece(headers=(), body=code, defines=frozenset(defines), missing_names=frozenset())

    imports = [node for node in find_unshared_lines(tree.body) if isinstance(node, IMPORT_NODES)]
    headers = tuple(Declared(ast.unparse(node), frozenset(find_bound_names(node))) for node in imports)

    statements = [node for node in tree.body if not isinstance(node, IMPORT_NODES)]
    defines = {name for node in statements for name in find_bound_names(node)}
    missing = find_read_names(tree) - _find_names_of_all_scopes(tree)
    return Piece(headers, remove_statements(code, imports), frozenset(defines), frozenset(missing))


def _find_names_of_all_scopes(tree: ast.Module) -> set[str]:
    """Return the names that are built in, or bound anywhere in the module."""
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
    return bound


def find_read_names(tree: ast.AST) -> set[str]:
    names = (node for node in ast.walk(tree) if isinstance(node, ast.Name))
    return {name.id for name in names if isinstance(name.ctx, ast.Load)}


def find_first_line(node: ast.stmt) -> int:
    """Return the number of a statement's first line, counting its decorators."""
    return min(part.lineno for part in (node, *getattr(node, "decorator_list", ())))


def _get_last_line(node: ast.stmt) -> int:
    return node.end_lineno or node.lineno


def remove_statements(code: str, nodes: Iterable[ast.stmt]) -> str:
    """Return Python code with the lines of these statements emptied."""
    removed_lines: set[int] = set()
    for node in nodes:
        removed_lines.update(range(node.lineno, _get_last_line(node) + 1))

    lines = enumerate(code.split("\n"), start=1)
    return "\n".join("" if number in removed_lines else line for number, line in lines)


def find_unshared_lines(body: list[ast.stmt]) -> Iterator[ast.stmt]:
    """Yield the statements that share no line with their neighbours."""
    for index, node in enumerate(body):
        shares_first_line = index > 0 and _get_last_line(body[index - 1]) >= node.lineno
        shares_last_line = index + 1 < len(body) and body[index + 1].lineno <= _get_last_line(node)
        if not shares_first_line and not shares_last_line:
            yield node


def find_bound_names(node: ast.AST) -> set[str]:
    """Return the names that a top-level statement binds, except by imports inside it."""
    if isinstance(node, IMPORT_NODES):
        return {(alias.asname or alias.name).partition(".")[0] for alias in node.names}

    # Names bound inside a function, a class or a lambda are local to it, so do not descend into those.
    names = set()
    queue = [node]
    for inner in queue:  # the queue grows during the loop
        if isinstance(inner, DEFINITION_NODES):
            names.add(inner.name)
        elif isinstance(inner, ast.Name) and isinstance(inner.ctx, ast.Store):
            names.add(inner.id)
        elif not isinstance(inner, ast.Lambda):
            queue += ast.iter_child_nodes(inner)
    return names


def _parse_powershell_piece(code: str) -> Piece:
    mask = mask_literals(code, "powershell")
    defines = re.findall(r"\bfunction\s+([\w:-]+)", mask, re.I) + re.findall(r"(\$\w+)\s*[-+]?=", mask)
    used = re.findall(r"\$?[A-Za-z_][\w-]*", mask)
    missing = frozenset(used).difference(defines)
    return Piece(headers=(), body=code, defines=frozenset(defines), missing_names=missing)


def _parse_braced_piece(code: str, language: str) -> Piece:
    mask = mask_literals(code, language, directives=True)
    bodiless = [item for item in find_declarations(mask, language) if item.brace < 0]

    header_pattern = SYNTAX[language].header
    if header_pattern:
        imports = [item for item in bodiless if re.match(header_pattern, item.head)]
        headers = [_read_header(code[item.start : item.end].strip(), language) for item in imports]
        body = remove_spans(code, [(item.start, item.end) for item in imports])
    else:
        imports = []
        headers, body = _split_leading_directives(code)

    import_starts = {item.start for item in imports}
    defines = list_names(declared for declared in list_declared(code, language) if declared.start not in import_starts)

    # A prototype declares a name, but its function still counts as missing.
    prototypes = (_PROTOTYPE.search(item.head) for item in bodiless)
    prototyped = {prototype[1] for prototype in prototypes if prototype}
    undeclared = _find_undeclared_names(mask) - list_names(headers)
    missing = (undeclared | prototyped) - defines
    if not headers and not _INCLUDE.search(code):
        missing.add(IMPORTS)
    return Piece(tuple(headers), body, frozenset(defines), frozenset(missing))


def _split_leading_directives(code: str) -> tuple[list[Declared], str]:
    """Split C or C++ into its leading directives and `using namespace` lines, and the code after them."""
    leading = _LEADING_DIRECTIVES.match(code)
    if not leading or not re.search(r"#|using", leading[0]):
        return [], code

    # Lines under an #if only make sense together, so they become a single header.
    text = leading[0]
    has_condition = re.search(r"^[ \t]*#[ \t]*if", text, re.M)
    lines = [text.strip("\n")] if has_condition else _DIRECTIVE.findall(text)

    headers = []
    for line in lines:
        if line.strip():
            macros = _MACRO.findall(line)
            headers.append(Declared(line, names=frozenset([IMPORTS, *macros])))
    return headers, code[len(text) :]


def _find_undeclared_names(mask: str) -> set[str]:
    """Return the names that are used but not declared by a type, `:=` or a closure. Member accesses are ignored."""
    declared = {name for type_word, name in _TYPE_AND_NAME.findall(mask) if type_word not in _NOT_TYPES}
    declared |= {name for groups in _UNTYPED_BINDING.findall(mask) for name in groups}
    used = set(re.findall(r"(?<![.\w])[A-Za-z_]\w*", re.sub(r"->\s*\w+", "", mask)))
    return used - declared


def _read_header(text: str, language: str) -> Declared:
    if language == "go":
        return Declared(text, frozenset(parse_go_imports(text)) or frozenset((IMPORTS,)))
    if language == "rust":
        return Declared(text, frozenset(parse_rust_use(text) or find_identifiers(text) - {"pub", "use"}))
    return Declared(text, frozenset((IMPORTS,)))


def parse_go_imports(text: str) -> dict[str, str]:
    """Map each package's local name to its import spec, for one Go import declaration."""
    specs = {}
    text = re.sub(r"//[^\n]*|/\*.*?\*/", "", text.removeprefix("import"), flags=re.S)
    for alias, path in _GO_IMPORT_SPEC.findall(text):
        # A major version such as the `/v2` in "math/rand/v2" is not the package's name.
        package_name = re.sub(r"/v\d+$", "", path).rpartition("/")[2]
        if alias:
            specs[alias] = f'{alias} "{path}"'
        else:
            specs[package_name] = f'"{path}"'
    return specs


def parse_rust_use(line: str) -> dict[str, str]:
    """Map each name that a Rust `use` imports to its full path. External crates give an empty result."""
    paths = {}
    prefixes = [""]  # a stack with one path prefix for each open `{`
    for path, mark in re.findall(r"([^{},;]*)([{},;]|$)", line.partition("use")[2]):
        full_path = (prefixes[-1] + " ".join(path.split())).removesuffix("::self")
        crate = full_path.lstrip(":").partition("::")[0]
        is_complete = mark != "{" and path.strip()
        if is_complete and crate in _STANDARD_CRATES:
            name = full_path.replace("::", " ").split()[-1]  # the last component, or the name after `as`
            paths[name] = full_path

        if mark == "{":
            prefixes.append(full_path)
        elif mark == "}" and len(prefixes) > 1:
            prefixes.pop()
    return paths


def remove_spans(code: str, spans: list[tuple[int, int]]) -> str:
    """Return `code` with these spans removed. A span that begins inside a line is replaced by a line end."""
    pieces = []
    position = 0
    for start, end in sorted(spans):
        pieces.append(code[position:start].rstrip(" \t"))
        if code[start - 1 : start] != "\n":
            pieces.append("\n")
        position = max(position, end)
    return "".join([*pieces, code[position:]])
