"""Inserts an answer into its function. Text only: nothing is compiled or run.

A model may write only the missing lines, those lines with their neighbours, or the whole function, at any indentation.
The project's own signature and docstring are always kept.

An answer that adds a way to exit the process, such as `process.exit`, may be refused; see global_names.py.
"""

from __future__ import annotations

import re
from functools import partial
from itertools import accumulate, islice, product
from typing import NamedTuple

from haloforge.core.records import Answer, Place
from haloforge.judge.answers.lexing import (
    find_identifiers,
    mask_literals,
    measure_nesting,
    measure_statements,
    parse_python,
    shift_code,
)
from haloforge.judge.answers.parsing import MAX_PARSED_CHARACTERS, parse_code
from haloforge.judge.kinds.project.blocks import choose_code
from haloforge.judge.kinds.project.global_names import count_global_uses
from haloforge.judge.kinds.project.helpers import IMPORTS, choose_helpers, free_methods
from haloforge.judge.kinds.project.suites.base import Edit
from haloforge.judge.languages import LANGUAGES, MINED, list_family

# Limits on what is parsed of an answer, because tree-sitter can be slow to recover from errors.
MAX_HEADS = 16
MAX_BRACES = 6
MAX_HEAD_CHARACTERS = 2000


class Refused(Exception):
    """The answer cannot be inserted into its function."""


class Placed(NamedTuple):
    code: str
    """The answer's code as inserted into the function."""
    edit: Edit
    replaced: range
    """Lines of the project's file."""
    is_exact: bool
    """Whether the code equals the original, ignoring white space and comment lines."""


def place_answer(answer: Answer, source: str, guards_exit: bool = True) -> Placed | None:
    """Insert the answer into its function. Return None if the answer has no code. Raises Refused.

    Args:
        source: the project's file.
        guards_exit: refuse answers that could exit the process. Needed if the suite cannot tell a faked end of the
            tests from the real one.
    """
    place = answer.task.place
    language = answer.task.language or "python"
    assert place is not None
    lines = source.split("\n")

    code, other_blocks = _find_code(answer, source, place, language)
    body = _find_body(code, place, language)
    if language == "python" and body is not None and "." in place.function:
        code, methods = free_methods(code, source)
        body = _find_body(code, place, language)
        other_blocks = [*other_blocks, *methods]

    # An answer that defines the function replaces its body; any other replaces the task's lines.
    body_start, body_end = place.body
    start, end = place.lines if body is None else place.body
    after = lines[end:body_end]
    original = "\n".join(lines[start - 1 : end])
    if body is None:
        helper_code, answer_lines = _split_imports(code, language)
        new_code = _drop_neighbours(answer_lines, lines[place.first - 1 : start - 1], original, after)
    else:
        helper_code = code
        new_code = body
    if not _squeeze(new_code, language):
        return None

    # Collect the helpers that the new body uses.
    head = lines[place.first - 1 : body_start - 1]
    before = lines[body_start - 1 : start - 1]
    new_body = "\n".join([*before, new_code, *after])
    name = place.function.rpartition(".")[2]
    codes = [shift_code(text, "", language) for text in (*other_blocks, helper_code) if text.strip()]
    helpers = choose_helpers(codes, new_body, "\n".join(head), name, source, language) if codes else []

    # Helpers that cannot be inside a function go to the file's end, so that no line number changes.
    file_helpers = [helper.text for helper in helpers if helper.kind in MINED[language].outer_helpers]
    margin = _find_indent("\n".join(lines[body_start - 1 : end]))
    local_helpers = [
        shift_code(helper.text.removeprefix("export "), margin, language)
        for helper in helpers
        if helper.text not in file_helpers
    ]

    # In Python, take the first indentation that parses.
    indented_versions = _list_indentations(new_code, _find_indent(original), language)
    edits = [
        replace_lines(source, place, body_start, end, "\n".join([*local_helpers, *before, version]))
        for version in indented_versions
    ]
    chosen = 0
    if language == "python":
        chosen = next((index for index, edit in enumerate(edits) if _parses(edit)), 0)
    new_code = "\n".join([*local_helpers, indented_versions[chosen]])
    edit = edits[chosen]
    edit = edit._replace(text="\n".join([edit.text, *file_helpers]))

    new_mask = mask_literals("\n".join([new_code, *file_helpers]), language)
    original_mask = mask_literals(original, language)
    if language != "python":
        _require_matching_braces(new_mask, original_mask)
    if guards_exit:
        _refuse_new_exits(find_identifiers(new_mask) - find_identifiers(original_mask), edit.text, source, language)
    if MINED[language].mends_imports and edit.text != source:
        mend_imports = LANGUAGES[language].load(MINED[language].mends_imports)
        edit = edit._replace(text=mend_imports(edit.text, original, "\n".join([*other_blocks, code])))

    is_exact = _squeeze(new_code, language) == _squeeze(original, language)
    return Placed(new_code, edit, range(start, end + 1), is_exact)


def _find_indent(code: str) -> str:
    """Return the indentation of the first non-empty line."""
    first_line = next((line for line in code.split("\n") if line.strip()), "")
    return first_line[: len(first_line) - len(first_line.lstrip(" \t"))]


def replace_lines(source: str, place: Place, start: int, end: int, new: str) -> Edit:
    """Return the file with `new` in place of these lines of the function."""
    lines = source.split("\n")
    text = "\n".join([*lines[: start - 1], new, *lines[end:]])
    last = place.body[1] + new.count("\n") - (end - start)
    return Edit(place.path, text, place.function, range(place.first, last + 1))


def _find_code(answer: Answer, source: str, place: Place, language: str) -> tuple[str, list[str]]:
    """Return the answer's code, and the blocks beside it."""
    text = answer.text.replace("\r\n", "\n").replace("\r", "\n")
    if answer.as_it_stands or text.strip() == (answer.task.reference or "").strip():
        return text, []
    return choose_code(text, answer.task, source, lambda code: _find_body(code, place, language))


def _split_imports(code: str, language: str) -> tuple[str, str]:
    """Split code into its leading unindented imports and the lines below them."""
    lines = code.split("\n")
    statements = measure_statements(code, language)
    code_start = 0
    for index, indent in statements.items():
        if indent or not IMPORTS.match(lines[index]):
            code_start = index
            break

    has_separate_imports = code_start and (statements[code_start] or language not in ("python", "rust"))
    if not has_separate_imports:
        return "", code
    return "\n".join(lines[:code_start]), "\n".join(lines[code_start:])


def _find_body(code: str, place: Place, language: str) -> str | None:
    """Return the body of the task's function, if the code defines it; of several, the longest."""
    mask = mask_literals(code, language)
    name = place.function.rpartition(".")[2]
    heads = re.finditer(MINED[language].head.replace("NAME", re.escape(name)), mask, re.M)
    starts = [head.start() for head in islice(heads, MAX_HEADS)]
    cut_body = _cut_python_body if language == "python" else partial(_cut_braced_body, language=language)
    bodies = [cut_body(code, mask, start) for start in starts]
    return max(filter(None, bodies), key=len, default=None)


def _find_signature_colon(mask: str, start: int) -> int:
    """Return the position of the first colon from `start` that is outside of brackets, or the length of the text."""
    depth = 0
    for index in range(start, len(mask)):
        depth += measure_nesting(mask[index], "([{", ")]}")
        if mask[index] == ":" and not depth:
            return index
    return len(mask)


def _cut_python_body(code: str, mask: str, start: int) -> str:
    """Return the body of the Python function whose `def` line begins at `start`."""
    colon = _find_signature_colon(mask, start)
    rest_of_line, *lines = code[colon + 1 :].split("\n")
    if mask[colon + 1 : colon + 1 + len(rest_of_line)].strip():
        return rest_of_line.strip()

    # The body is on the following lines, up to the first statement that is not indented further than the `def`.
    indents = measure_statements("\n".join(lines), "python")
    def_indent = len(mask[start:]) - len(mask[start:].lstrip(" \t"))
    end = next((index for index, indent in indents.items() if indent <= def_indent), len(lines))
    return "\n".join(lines[next(iter(indents), 0) : end])


def _cut_braced_body(code: str, mask: str, start: int, language: str) -> str:
    """Return the body of the function at `start`. Only its head is parsed, so errors elsewhere do not matter."""
    depth = 0
    body_start = -1
    tries = 0
    for index in range(start, len(mask)):
        if not depth and mask[index] in "{;":
            tries += 1
            is_over_limit = index - start > MAX_HEAD_CHARACTERS or tries > MAX_BRACES
            if mask[index] == ";" or is_over_limit:
                return ""
            body_start = index if _is_head(code[start:index].strip(), language) else -1
        depth += measure_nesting(mask[index], "([{", ")]}")
        if body_start >= 0 and not depth:
            return code[body_start + 1 : index].strip("\n").rstrip() or " "
    return ""


def _is_head(text: str, language: str) -> bool:
    """Whether `text` is a complete function head, so that a brace after it opens the body rather than a type."""
    surroundings = (("", ""), *MINED[language].surroundings)
    for dialect, (before, after) in product(list_family(language), surroundings):
        root = parse_code(f"{before}{text} {{}}{after}\n", dialect)
        brace_offset = len(f"{before}{text} ".encode(errors="replace"))
        body = None if root.has_error else root.descendant_for_byte_range(brace_offset, brace_offset + 2)
        if not body or not body.type.endswith("block"):
            continue
        function = body.parent
        if not function or function.child_by_field_name("body") != body:
            continue

        # In `add = (a, b) => {}`, the head begins with the assignment.
        owner = function.parent
        definition = function
        if owner and function in map(owner.child_by_field_name, ("value", "right")):
            definition = owner
        if definition.start_byte == len(before):
            return True
    return False


def _list_indentations(code: str, indent: str, language: str) -> list[str]:
    """Return two indentations of the code; the second is for an answer that lost only its first indent."""
    code = re.sub(r"\A\s*\n", "", code).rstrip()
    return [shift_code(code, indent, language), shift_code(indent + code.lstrip(), indent, language)]


def _parses(edit: Edit) -> bool:
    function = "\n".join(edit.text.split("\n")[edit.lines.start - 1 : edit.lines.stop - 1])
    return parse_python(f"if 1:\n{function}" if function[:1].isspace() else function) is not None


def _drop_neighbours(code: str, before: list[str], original: str, after: list[str]) -> str:
    """Remove the surrounding lines that the answer repeats, unless the replaced lines have them too."""
    lines = re.sub(r"\A\s*\n", "", code).rstrip().split("\n")
    original_lines = [line.strip() for line in original.split("\n")]

    # Trim the start, then the end. The end is handled by reversing the lines.
    for step, neighbours in ((1, before), (-1, after[::-1])):
        lines = lines[::step]
        neighbour_lines = [line.strip() for line in neighbours if line.strip()]
        nonblank_indexes = [index for index, line in enumerate(lines) if line.strip()]
        for count in range(min(len(nonblank_indexes) - 1, len(neighbour_lines)), 0, -1):
            repeated = [lines[index].strip() for index in nonblank_indexes[:count]]
            if repeated == neighbour_lines[-count:] and repeated != original_lines[::step][:count]:
                lines = lines[nonblank_indexes[count] :]
                break
        lines = lines[::step]
    return "\n".join(lines)


def _list_brace_depths(mask: str) -> list[int]:
    return [0, *accumulate(measure_nesting(char, "{", "}") for char in mask)]


def _require_matching_braces(new_mask: str, original_mask: str) -> None:
    """Raise Refused if the new code closes more braces than the original, or ends at another depth."""
    new = _list_brace_depths(new_mask)
    original = _list_brace_depths(original_mask)
    if min(new) < min(original) or new[-1] != original[-1]:
        raise Refused("its braces do not fit its place")


def _refuse_new_exits(new_names: set[str], edited: str, source: str, language: str) -> None:
    """Raise Refused if the edit adds a use of a global that can end the process, or if that cannot be ruled out."""
    for name in sorted(MINED[language].ways_out & new_names):
        if len(edited) - len(source) <= MAX_PARSED_CHARACTERS:
            new = parse_code(edited, language)
            old = parse_code(source, language)
            breaks_syntax = new.has_error and not old.has_error
            if not breaks_syntax and count_global_uses(new, name) <= count_global_uses(old, name):
                continue
        raise Refused(f"it uses {name}, which the tests cannot allow")


def _squeeze(code: str, language: str) -> str:
    """Remove white space and comment lines; in Python, keep the depth of each statement."""
    statements = measure_statements(code, language) if language == "python" else {}
    levels = sorted({*statements.values()})
    comment_mark = "#" if language == "python" else "//"

    lines = []
    for index, line in enumerate(code.split("\n")):
        if line.lstrip().startswith(comment_mark):
            continue
        depth_prefix = f"{levels.index(statements[index])}:" if index in statements else ""
        lines.append(depth_prefix + line)
    return re.sub(r"\s+", "", "".join(lines))
