"""Chooses which block of an answer is the program, and adds what it needs from the other blocks.

The choice depends on the text alone, never on whether a program builds or passes. An answer with several programs
therefore earns only what the chosen one earns.
An answer of several named files that import each other is prepared for being joined into one file.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Collection, Sequence

from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    IMPORT_NODES,
    LEXED_LANGUAGES,
    has_other_definition,
    mask_literals,
    parse_python,
)
from haloforge.judge.answers.names import (
    IMPORTS,
    Declared,
    Piece,
    find_bound_names,
    find_unshared_lines,
    list_declared,
    list_names,
    parse_go_imports,
    parse_piece,
    parse_rust_use,
    remove_spans,
    remove_statements,
)

MAX_BLOCKS = 40
"""Only this many of the last blocks are considered, because an answer may have any number."""
_SCRIPTS = ("python", "powershell")
"""Languages whose programs need no main function."""
_READS = re.compile(r"\binput\s*\(|\bstdin\b|\bopen\(0|\bfileinput\b")
_READS_INPUT = re.compile(
    r"\b(?:w?cin|[sS]tdin|STDIN_FILENO|scanf\w*|getchar\w*|gets|read\s*\(\s*0|fmt\.Scan\w*"
    r"|ReadLine|OpenStandardInput|Console\.(?:In|Read)|System\.in)\b"
)
"""Signs that a program in a compiled language reads its input."""
_PRINTS = re.compile(r"\bprint\b|\bstdout\b")
_CONTINUES = re.compile(r"\A[ \t]|^return\b", re.M)
"""A function's body, whose head is in the prompt."""
_OWN_FILE = re.compile(r"[ \t]*#[ \t]*include[ \t]*\"")
"""Matches the #include of a header that is another block of the answer."""
_MAIN = re.compile(r"\b[mM]ain\s*\(")
_FILE = re.compile(r"\b(\w+)\.(?:py|rs)\b")
_MODULE = re.compile(r"^(?:pub )?mod (\w+);", re.M)


def compile_definition_pattern(names: Sequence[str]) -> re.Pattern[str]:
    """Return a pattern for the definition, in any language, of a function or class with one of these names."""
    one = "|".join(map(re.escape, names))
    return re.compile(
        rf"\b(?:def|fn|class|func(?:\s*\([^()]*\))?)\s+(?:{one})\b"
        rf"|[\w>\]&*][ \t\n]+[&*]*(?:\w+::)?(?:{one})\s*(?:<[^<>]*>)?\([^;{{}}]*\)[^;(){{}}=]*\{{"
    )


def build_program(codes: Sequence[str], language: str | None, entry_points: Sequence[str], ranks: Sequence[int]) -> str:
    """Assemble the program from an answer's blocks, which are all in one language.

    Args:
        entry_points: names that the tests call. Without any it is a program of its own, which reads and prints.
        ranks: one per block. A block of higher rank is the program only if none of the lower ones can be.
    """
    if len(codes) == 1:
        return codes[0]
    pieces = [parse_piece(code, language) for code in codes] if language in LEXED_LANGUAGES else []
    masks = [mask_literals(code, language) for code in codes] if language and pieces else codes
    examples = set()
    mains = []
    if entry_points:
        defines = compile_definition_pattern(entry_points)
        calls = re.compile(rf"\b(?:{'|'.join(map(re.escape, entry_points))})\s*\(")
        able = [
            at
            for at, mask in enumerate(masks)
            if defines.search(mask) or has_other_definition(mask, entry_points, language)
        ]
        examples = {at for at, code in enumerate(codes) if calls.search(masks[at]) and not _CONTINUES.search(code)}
    elif language == "python":
        able = _that_run(masks, pieces)
    else:
        mains = [at for at, mask in enumerate(masks) if _MAIN.search(mask)]
        able = _that_read(mains, codes, pieces) or mains
    core = min(able or range(len(codes)), key=lambda at: (not able and at in examples, ranks[at], -at))
    if not pieces or language is None or (entry_points and not able):
        return codes[core]
    runs_alone = not entry_points and language not in _SCRIPTS and IMPORTS not in pieces[core].missing_names
    group = _Group(pieces, core, entry_points, rivals=mains if runs_alone else ())
    return group.joined(codes, language) if len(group.taken) > 1 or group.borrowed else codes[core]


class _Group:
    """A piece, and what it needs of the others."""

    def __init__(
        self, pieces: Sequence[Piece], core: int, names: Sequence[str] = (), rivals: Collection[int] = ()
    ) -> None:
        """
        Args:
            names: what the program must define besides what it uses.
            rivals: pieces that are whole programs themselves, of which it takes nothing.
        """
        self.pieces = pieces
        self.core = core
        self.taken: dict[int, frozenset[str]] = {core: frozenset()}
        """The pieces that are included, each with its names that the program already has from elsewhere."""
        self.borrowed: list[Declared] = []
        """Headers taken from pieces of which nothing else is needed."""
        known: set[str] = set()
        offered = {name for one in pieces for name in (*one.defines, *list_names(one.headers))}
        nearest = [at for at in (*range(core - 1, -1, -1), *range(core + 1, len(pieces))) if at not in rivals]
        for at in range(core):  # imports in a block of their own, unless the program repeats them
            alone = not pieces[at].body.strip() and IMPORTS in list_names(pieces[at].headers)
            if alone and not {*pieces[at].headers} & {*pieces[core].headers}:
                self.borrowed += pieces[at].headers
        waiting = [core]
        for at in waiting:
            known |= pieces[at].defines | list_names(pieces[at].headers)
            for name in sorted((pieces[at].missing_names | {*names}) & offered):
                if name in known:
                    continue
                for other in nearest:
                    if name in pieces[other].defines:
                        self.taken[other] = frozenset(pieces[other].defines & known)
                        waiting.append(other)
                        known |= pieces[other].defines | list_names(pieces[other].headers)
                        break
                    if name in list_names(pieces[other].headers) and (name != IMPORTS or other < core):
                        lines = [line for line in pieces[other].headers if name in line.names]
                        self.borrowed += lines
                        known |= list_names(lines)
                        break

    def joined(self, codes: Sequence[str], language: str) -> str:
        """Join the group: imports first, each once, then the pieces in order, but none after one that needs it."""
        core = self.pieces[self.core]
        late = [at for at in sorted(self.taken) if at > self.core and not self.pieces[at].missing_names & core.defines]
        order = sorted(self.taken, key=lambda at: (self.core - 0.5 if at in late else at, at))
        headers = [*self.borrowed, *(line for at in order for line in self.pieces[at].headers)]
        bodies = []
        alone = language == "python" and _runs(mask_literals(codes[self.core], language), reads=True)
        for at in order:
            body = self.pieces[at].body
            if at != self.core and alone:
                body = _definitions(body, core.missing_names)
            elif at != self.core and language not in _SCRIPTS:
                gone = [one for one in list_declared(body, language) if one.names and one.names <= self.taken[at]]
                body = remove_spans(body, [(one.start, one.start + len(one.text)) for one in gone])
            bodies.append(body.strip("\n"))
        return "\n\n".join(text for text in (_merge_headers(headers, language), *bodies) if text) + "\n"


def _that_read(mains: Sequence[int], codes: Sequence[str], pieces: Sequence[Piece]) -> list[int]:
    """Return the programs that read input, directly or through other blocks. The others are self-tests."""
    groups = {at: _Group(pieces, at, rivals=mains).taken if pieces else [at] for at in mains}
    return [at for at, group in groups.items() if any(_READS_INPUT.search(codes[one]) for one in group)]


def _that_run(masks: Sequence[str], pieces: Sequence[Piece]) -> list[int]:
    """Return the blocks that turn the pieces they need into a Python program that prints and, preferably, reads."""
    acts = [_acts(one.body) for one in pieces]

    def works(group: set[int], reads: bool) -> bool:
        return any(acts[at] for at in group) and _runs("\n".join(masks[at] for at in group), reads)

    groups = [{*_Group(pieces, core).taken} for core in range(len(masks))]
    for reads in (True, False):
        able = [
            at
            for at, group in enumerate(groups)
            if works(group, reads) and (works({at}, reads=True) or not works(group - {at}, reads))
        ]
        if able:
            return able
    return []


def _runs(mask: str, reads: bool) -> bool:
    return bool(_PRINTS.search(mask) and (not reads or _READS.search(mask)))


def _acts(code: str) -> bool:
    """Whether Python code does more than define and assign."""
    tree = parse_python(code)
    return not tree or any(not _defines(node) for node in tree.body)


def _defines(node: ast.stmt) -> bool:
    kinds = (*DEFINITION_NODES, *IMPORT_NODES, ast.Assign, ast.AnnAssign)
    return isinstance(node, kinds) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def _definitions(code: str, needed: frozenset[str]) -> str:
    """Strip Python code of its own actions and input. Definitions stay, and so does whatever sets a needed name."""
    tree = parse_python(code)
    rows = code.split("\n")
    nodes = [node for node in find_unshared_lines(tree.body) if not find_bound_names(node) & needed] if tree else []
    texts = {node: "\n".join(rows[node.lineno - 1 : node.end_lineno]) for node in nodes}
    reading = [node for node in nodes if isinstance(node, ast.Assign) and _READS.search(texts[node])]
    return remove_statements(code, [*reading, *(node for node in nodes if not _defines(node))])


def _merge_headers(headers: Sequence[Declared], language: str) -> str:
    """Merge import lines, without duplicates that the language would reject."""
    if language == "go":
        packages = [line.text for line in headers if line.text.startswith("package")]
        found = {name: spec for line in headers for name, spec in parse_go_imports(line.text).items()}
        imports = "import (\n" + "".join(f"\t{spec}\n" for spec in found.values()) + ")" if found else ""
        return "\n\n".join(filter(None, (*packages[:1], imports)))
    lines: list[str] = []
    known: set[str] = set()
    for line in dict.fromkeys(headers):
        if _OWN_FILE.match(line.text):
            continue
        if language != "rust" or not line.names & known:
            lines.append(line.text)
        else:
            lines += [f"use {path};" for name, path in parse_rust_use(line.text).items() if name not in known]
        known |= line.names
    return "\n".join(lines)


def resolve_own_files(codes: Sequence[str], language: str | None, text: str) -> list[str]:
    """Return the blocks of the answer `text`, without their imports of files that it names and shows."""
    named = {*_FILE.findall(text)}
    if named and language == "python":
        defined = {name for code in codes for name in parse_piece(code, language).defines}
        return [_resolve_python(code, named - sys.stdlib_module_names, defined) for code in codes]
    if named and language == "rust":
        return _resolve_rust(codes, text)
    return [*codes]


def _resolve_python(code: str, named: Collection[str], defined: set[str]) -> str:
    tree = parse_python(code)
    rows = code.split("\n")
    for node in find_unshared_lines(tree.body) if tree else ():
        if isinstance(node, ast.ImportFrom) and (node.module or "").rpartition(".")[2] in named:
            used = {one.name for one in node.names} - {"*"}
            lines = [f"{one.asname} = {one.name}" for one in node.names if one.asname]
        elif isinstance(node, ast.Import | ast.ImportFrom) and all(one.name in named for one in node.names):
            used = set()
            lines = []
            for module in (one.asname or one.name for one in node.names):
                names = {*re.findall(rf"\b{module}\.(?!py\b)(\w+)", code)}
                members = ", ".join(f"{name}={name}" for name in sorted(names))
                lines.append(f"{module} = __import__('types').SimpleNamespace({members})")
                used |= names
        else:
            continue
        if used <= defined:
            place = slice(node.lineno - 1, node.end_lineno)
            rows[place] = ["; ".join(lines), *[""] * (len(rows[place]) - 1)]
    return "\n".join(rows)


def _resolve_rust(codes: Sequence[str], text: str) -> list[str]:
    """Inline each `mod name;`. Its file is the block that has the file name before it or in its first line."""
    files: dict[str, str] = {}
    at = 0
    for code in codes:
        start = max(at, text.find(code.strip(), at))
        if names := _FILE.findall(text[at:start] + code.partition("\n")[0]):
            files[names[-1]] = code
        at = start + len(code.strip())
    files = {name: code for name, code in files.items() if not _MODULE.search(code)}
    taken = {files[name] for code in codes for name in _MODULE.findall(code) if name in files}

    def insert(found: re.Match[str]) -> str:
        return f"{found[0][:-1]} {{\n{files.pop(found[1])}}}" if found[1] in files else found[0]

    return ["" if code in taken else _MODULE.sub(insert, code) for code in reversed(codes)][::-1]
