"""Chooses which block of an answer is the program, and adds what it needs from the other blocks.

The choice depends on the text alone, never on whether a program builds or passes. An answer with several programs
therefore earns only what the chosen one earns.
"""

from __future__ import annotations

import ast
import re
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
    is_bare_constant,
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
_SCRIPT_LANGUAGES = ("python", "powershell")
"""Languages whose programs need no main function."""
_PYTHON_READS_INPUT = re.compile(r"\binput\s*\(|\bstdin\b|\bopen\(0|\bfileinput\b")
_READS_INPUT = re.compile(
    r"\b(?:w?cin|[sS]tdin|STDIN_FILENO|scanf\w*|getchar\w*|gets|read\s*\(\s*0|fmt\.Scan\w*"
    r"|ReadLine|OpenStandardInput|Console\.(?:In|Read)|System\.in)\b"
)
"""Signs that a program in a compiled language reads its input."""
_PRINTS = re.compile(r"\bprint\b|\bstdout\b")
_BARE_BODY = re.compile(r"\A[ \t]|^return\b", re.M)
"""Matches a bare function body, whose signature is in the prompt: it starts indented, or has a top-level `return`."""
_LOCAL_INCLUDE = re.compile(r"[ \t]*#[ \t]*include[ \t]*\"")
"""Matches the #include of a header that is another block of the answer."""
_MAIN = re.compile(r"\b[mM]ain\s*\(")


def compile_definition_pattern(names: Sequence[str]) -> re.Pattern[str]:
    """Return a pattern for the definition, in any language, of a function or class with one of these names."""
    any_name = "|".join(map(re.escape, names))
    after_keyword = rf"\b(?:def|fn|class|func(?:\s*\([^()]*\))?)\s+(?:{any_name})\b"
    after_type = rf"[\w>\]&*][ \t\n]+[&*]*(?:\w+::)?(?:{any_name})\s*(?:<[^<>]*>)?\([^;{{}}]*\)[^;(){{}}=]*\{{"
    return re.compile(f"{after_keyword}|{after_type}")


def build_program(codes: Sequence[str], language: str | None, entry_points: Sequence[str], ranks: Sequence[int]) -> str:
    """Assemble the program from an answer's blocks, which are all in one language.

    Args:
        entry_points: names that the tests call. If empty, the answer is a standalone program that reads and prints.
        ranks: one per block. A block of higher rank is chosen only if no block of lower rank can be the program.
    """
    if len(codes) == 1:
        return codes[0]

    pieces = []
    masks = codes
    if language and language in LEXED_LANGUAGES:
        pieces = [parse_piece(code, language) for code in codes]
        masks = [mask_literals(code, language) for code in codes]

    # Find the blocks that could be the program. From here on, blocks are referred to by index.
    examples = set()
    mains = []
    if entry_points:
        candidates = _find_defining_blocks(masks, entry_points, language)
        examples = _find_example_blocks(codes, masks, entry_points)
    elif language == "python":
        candidates = _find_running_blocks(masks, pieces)
    else:
        mains = [index for index, mask in enumerate(masks) if _MAIN.search(mask)]
        candidates = _find_reading_mains(mains, codes, pieces) or mains

    # Choose the core block. Ties go to the last one, because a model corrects itself further down.
    if candidates:
        core = min(candidates, key=lambda index: (ranks[index], -index))
    else:
        core = min(range(len(codes)), key=lambda index: (index in examples, ranks[index], -index))

    lacks_entry_point = entry_points and not candidates
    if not pieces or language is None or lacks_entry_point:
        return codes[core]

    # Add what the core needs from the other blocks.
    runs_alone = not entry_points and language not in _SCRIPT_LANGUAGES and IMPORTS not in pieces[core].missing_names
    group = _Group(pieces, core, entry_points, rivals=mains if runs_alone else ())
    needs_others = len(group.taken) > 1 or group.borrowed
    return group.join(codes, language) if needs_others else codes[core]


class _Group:
    """The core piece of a program, together with the other pieces and imports that it needs."""

    def __init__(
        self, pieces: Sequence[Piece], core: int, names: Sequence[str] = (), rivals: Collection[int] = ()
    ) -> None:
        """Collect what the piece at index `core` needs.

        Args:
            names: names that the program must define, besides those that it uses.
            rivals: indices of pieces that are complete programs themselves. Nothing is taken from them.
        """
        self.pieces = pieces
        self.core = core
        self.taken: dict[int, frozenset[str]] = {core: frozenset()}
        """Maps the index of each included piece to those of its names that another piece already provides."""
        self.borrowed: list[Declared] = []
        """Headers taken from pieces of which nothing else is needed."""
        self._known: set[str] = set()

        self._borrow_lone_imports()
        self._take_missing_names(names, rivals)

    def _borrow_lone_imports(self) -> None:
        """Borrow the imports of each earlier block that has only imports, unless the core repeats any of them."""
        core_headers = set(self.pieces[self.core].headers)
        for piece in self.pieces[: self.core]:
            has_only_imports = not piece.body.strip() and IMPORTS in list_names(piece.headers)
            if has_only_imports and core_headers.isdisjoint(piece.headers):
                self.borrowed += piece.headers

    def _take_missing_names(self, names: Sequence[str], rivals: Collection[int]) -> None:
        """Take what the core lacks, and then what the taken pieces lack in turn."""
        provided_names = {name for piece in self.pieces for name in _list_provided(piece)}
        before = range(self.core - 1, -1, -1)
        after = range(self.core + 1, len(self.pieces))
        sources = [index for index in (*before, *after) if index not in rivals]

        queue = [self.core]
        for index in queue:  # the queue grows during the loop
            piece = self.pieces[index]
            self._known |= _list_provided(piece)
            for name in sorted(piece.missing_names.union(names) & provided_names):
                if name not in self._known:
                    queue += self._take_name(name, sources)

    def _take_name(self, name: str, sources: Sequence[int]) -> list[int]:
        """Take a name from the first source that defines or imports it. Return the indices of newly included pieces."""
        for index in sources:
            piece = self.pieces[index]
            if name in piece.defines:
                self.taken[index] = frozenset(piece.defines & self._known)
                self._known |= _list_provided(piece)
                return [index]

            may_borrow = name != IMPORTS or index < self.core
            if may_borrow and name in list_names(piece.headers):
                lines = [line for line in piece.headers if name in line.names]
                self.borrowed += lines
                self._known |= list_names(lines)
                break
        return []

    def join(self, codes: Sequence[str], language: str) -> str:
        """Join the group into one program: the merged imports first, and then the pieces' bodies."""
        order = self._order_pieces()
        headers = list(self.borrowed)
        for index in order:
            headers += self.pieces[index].headers

        is_whole_script = language == "python" and _runs(mask_literals(codes[self.core], language), reads=True)
        texts = [_merge_headers(headers, language)]
        for index in order:
            body = self.pieces[index].body
            if index != self.core and is_whole_script:
                body = _keep_definitions(body, self.pieces[self.core].missing_names)
            elif index != self.core and language not in _SCRIPT_LANGUAGES:
                body = _remove_declarations(body, self.taken[index], language)
            texts.append(body.strip("\n"))
        return "\n\n".join(filter(None, texts)) + "\n"

    def _order_pieces(self) -> list[int]:
        """Return the taken pieces in the answer's order, but move later ones before the core unless they need it."""
        core_names = self.pieces[self.core].defines
        before = []
        after = []
        for index in sorted(self.taken.keys() - {self.core}):
            if index > self.core and self.pieces[index].missing_names & core_names:
                after.append(index)
            else:
                before.append(index)
        return [*before, self.core, *after]


def _list_provided(piece: Piece) -> frozenset[str]:
    """Return the names that a piece defines or imports."""
    return piece.defines | list_names(piece.headers)


def _remove_declarations(code: str, names: frozenset[str], language: str) -> str:
    """Remove the declarations that declare nothing but these names, since a compiler rejects a second definition."""
    spans = []
    for declared in list_declared(code, language):
        if declared.names and declared.names <= names:
            spans.append((declared.start, declared.start + len(declared.text)))
    return remove_spans(code, spans)


def _find_defining_blocks(masks: Sequence[str], entry_points: Sequence[str], language: str | None) -> list[int]:
    definition = compile_definition_pattern(entry_points)

    def defines_entry_point(mask: str) -> bool:
        return bool(definition.search(mask)) or has_other_definition(mask, entry_points, language)

    return [index for index, mask in enumerate(masks) if defines_entry_point(mask)]


def _find_example_blocks(codes: Sequence[str], masks: Sequence[str], entry_points: Sequence[str]) -> set[int]:
    """Return the blocks that are usage examples: they call an entry point, and are not a bare (recursive) body."""
    any_name = "|".join(map(re.escape, entry_points))
    call = re.compile(rf"\b(?:{any_name})\s*\(")
    callers = [index for index, mask in enumerate(masks) if call.search(mask)]
    return {index for index in callers if not _BARE_BODY.search(codes[index])}


def _find_reading_mains(mains: Sequence[int], codes: Sequence[str], pieces: Sequence[Piece]) -> list[int]:
    """Return the programs that read input, directly or through other blocks. The others are self-tests."""
    reading = []
    for main in mains:
        group = _Group(pieces, main, rivals=mains).taken if pieces else [main]
        if any(_READS_INPUT.search(codes[index]) for index in group):
            reading.append(main)
    return reading


def _find_running_blocks(masks: Sequence[str], pieces: Sequence[Piece]) -> list[int]:
    """Return the blocks that, with the pieces they need, form a Python program that prints and, preferably, reads."""
    has_actions = [_has_actions(piece.body) for piece in pieces]
    groups = [{*_Group(pieces, core).taken} for core in range(len(masks))]

    def works(group: set[int], reads: bool) -> bool:
        if not any(has_actions[index] for index in group):
            return False
        return _runs("\n".join(masks[index] for index in group), reads)

    def is_program(core: int, reads: bool) -> bool:
        group = groups[core]
        if not works(group, reads):
            return False
        # A block that only uses a working program is an example of it.
        return works({core}, reads=True) or not works(group - {core}, reads)

    reading = [core for core in range(len(masks)) if is_program(core, reads=True)]
    if reading:
        return reading
    return [core for core in range(len(masks)) if is_program(core, reads=False)]


def _runs(mask: str, reads: bool) -> bool:
    """Whether Python code prints and, if `reads` is true, also reads its input."""
    if not _PRINTS.search(mask):
        return False
    return not reads or bool(_PYTHON_READS_INPUT.search(mask))


def _has_actions(code: str) -> bool:
    """Whether Python code does more than define and assign."""
    tree = parse_python(code)
    return not tree or any(not _is_definition(node) for node in tree.body)


def _is_definition(node: ast.stmt) -> bool:
    kinds = (*DEFINITION_NODES, *IMPORT_NODES, ast.Assign, ast.AnnAssign)
    return isinstance(node, kinds) or is_bare_constant(node)


def _keep_definitions(code: str, needed: frozenset[str]) -> str:
    """Remove Python code's top-level actions and reads of input. Keep definitions, and whatever sets a needed name."""
    tree = parse_python(code)
    if tree is None:
        return code

    lines = code.split("\n")
    unwanted = []
    for node in find_unshared_lines(tree.body):
        if find_bound_names(node) & needed:
            continue
        text = "\n".join(lines[node.lineno - 1 : node.end_lineno])
        reads_input = isinstance(node, ast.Assign) and _PYTHON_READS_INPUT.search(text)
        if reads_input or not _is_definition(node):
            unwanted.append(node)
    return remove_statements(code, unwanted)


def _merge_headers(headers: Sequence[Declared], language: str) -> str:
    """Merge import lines, without duplicates that the language would reject."""
    if language == "go":
        return _merge_go_headers(headers)

    lines: list[str] = []
    known: set[str] = set()
    for line in dict.fromkeys(headers):
        if _LOCAL_INCLUDE.match(line.text):
            continue
        if language == "rust" and line.names & known:
            paths = parse_rust_use(line.text)
            lines += [f"use {path};" for name, path in paths.items() if name not in known]
        else:
            lines.append(line.text)
        known |= line.names
    return "\n".join(lines)


def _merge_go_headers(headers: Sequence[Declared]) -> str:
    """Return the first package clause, and all imports as one group."""
    clauses = [line.text for line in headers if line.text.startswith("package")]
    parts = clauses[:1]

    specs: dict[str, str] = {}
    for line in headers:
        specs |= parse_go_imports(line.text)
    if specs:
        parts.append("import (\n" + "".join(f"\t{spec}\n" for spec in specs.values()) + ")")
    return "\n\n".join(parts)
