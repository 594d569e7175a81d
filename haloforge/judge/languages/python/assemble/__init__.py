"""Join a Python answer and its tests. The answer may be a whole program, or continue the prompt's function.

- If the prompt ends inside the entry point and the answer does not define it, the program is prompt + answer. If that
  does not parse, the indent of the answer's first line, or of all its lines, is fixed.
- Text after such a function body is cut at the benchmark's stop strings, or, without any, only if it does not parse.
- A whole answer gets the prompt's declarations that it needs. Helpers that the tests call come from the prompt.
- If there are tests, the answer's `if __name__ == "__main__":` blocks are removed.
- If the tests define `check` or `test…` functions and never call them, the calls are added.
"""

from __future__ import annotations

import ast
import builtins
import re
import textwrap
import typing
from collections.abc import Sequence
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

from haloforge.core.records import Task
from haloforge.judge.answers.assemble.parts import (
    Assembly,
    Parts,
    add_prompt_declarations,
    choose_needed,
    is_indented,
    list_prompt_codes,
)
from haloforge.judge.answers.extract import find_fenced_blocks, remove_thoughts
from haloforge.judge.answers.lexing import (
    DEFINITION_NODES,
    FUNCTION_NODES,
    IMPORT_NODES,
    explain_syntax_error,
    find_identifiers,
    is_python,
    measure_statements,
    parse_python,
    shift_code,
)
from haloforge.judge.answers.names import (
    find_bound_names,
    find_read_names,
    find_unshared_lines,
    list_declared,
    list_uses,
    parse_piece,
    remove_statements,
)
from haloforge.judge.languages.python.assemble import grading
from haloforge.judge.languages.python.assemble.grading import put_first, set_up_answer
from haloforge.judge.profiles import get_profile

_TYPING_NAMES = {name for name in typing.__all__ if name[0].isupper()}
_MAX_CUT_POINTS = 20
"""The maximum number of places at which a cut is tried."""
_STAR_IMPORT = re.compile(r"^from [\w.]+ import \*[ \t]*$", re.M)
_FUNCTION_CONTINUES = re.compile(r"(?>(?:\n(?:#.*+|[ \t]*+)(?=\n))*)\n[ \t]+\S")
"""Blank lines or unindented comments, followed by more of the function's body."""


class _OpenPrompt(NamedTuple):
    """A prompt that is code and ends inside a function without a body."""

    code: str
    closed: str
    """The code with `pass` as the function's body. The fields below describe this text."""
    tree: ast.Module
    function: ast.FunctionDef | ast.AsyncFunctionDef
    indent: str


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    tests = _add_missing_calls(assembly.task.tests, assembly.names)
    checks = list_check_lines(tests)
    if assembly.as_it_stands or not (code.strip() or raw.strip()):
        return Parts(set_up_answer(code, assembly.task), tests, checks)

    open_prompt = _find_open_prompt(assembly.task)
    if open_prompt:
        cut_body = _cut_after_function(raw, code, assembly, open_prompt)
        if cut_body is not None:
            raw = code = cut_body

    if open_prompt and not _is_whole_answer(code, assembly.names):
        code = _continue_prompt(open_prompt, raw, code)
    elif code.strip():
        if parse_python(code) is None:
            code = textwrap.dedent(code)
        code = _add_from_prompt(code, assembly, open_prompt)

    if not is_python(code):
        code = _join_to_prompt(raw, assembly.task) or code
    if tests:
        code = remove_reading_example(_remove_main_guard(code), assembly.names)
    return Parts(set_up_answer(code, assembly.task), tests, checks)


def _cut_after_function(raw: str, code: str, assembly: Assembly, open_prompt: _OpenPrompt) -> str | None:
    """Return an unfenced body without what a base model went on to write; None if there is nothing to cut."""
    text = remove_thoughts(raw)
    if not is_indented(text) or find_fenced_blocks(text):
        return None

    stop = get_profile(assembly.task.graded_as).stop.get("python")
    candidates = [text]
    if not _is_whole_answer(code, assembly.names):
        candidates.append(_fit_indent(text, open_prompt))

    for candidate in candidates:
        body = cut_at_stop(open_prompt.code, candidate, stop) if stop else candidate
        if not is_python(open_prompt.code + body):  # the text may be truncated after the function
            body = cut_at_stop(open_prompt.code, body)
        if is_python(open_prompt.code + body):
            return None if body == candidate else body
    return None


def find_entry_points(task: Task) -> tuple[str, ...]:
    """Return the names that the tests check, or else the name of the function that the prompt ends in."""
    tree = parse_python(task.tests)
    names = _list_tested_names(tree) if tree else []

    # A name that the prompt imports, such as `Decimal`, is not an entry point.
    open_prompt = _find_open_prompt(task) if not names or "import" in task.text else None
    if open_prompt:
        imports = [node for node in open_prompt.tree.body if isinstance(node, IMPORT_NODES)]
        imported = {name for node in imports for name in find_bound_names(node)} - {open_prompt.function.name}
        names = [name for name in names if name not in imported]
        if not names:
            return (open_prompt.function.name,)
    return tuple(dict.fromkeys(names))


def _list_tested_names(tests: ast.Module) -> list[str]:
    """Return the names that the tests pass to `check`, or else the names that they call but do not define."""
    defined = {"candidate"}
    called = []
    checked = []
    for node in ast.walk(tests):
        if isinstance(node, DEFINITION_NODES):
            defined.add(node.name)
        elif isinstance(node, IMPORT_NODES):
            defined |= find_bound_names(node)
        elif isinstance(node, ast.Call) and isinstance(node.func, ast.Name):
            called.append(node.func.id)
            if node.func.id == "check" and node.args and isinstance(node.args[0], ast.Name):
                checked.append(node.args[0].id)
    if checked:
        return checked
    return [name for name in called if name not in defined and not hasattr(builtins, name)]


def find_given_code(task: Task, names: tuple[str, ...]) -> list[ast.stmt]:
    """Return what the prompt's code defines besides what it asks for: imports, constants, helpers."""
    open_prompt = _find_open_prompt(task)
    if open_prompt is None:
        return []

    kinds = (*IMPORT_NODES, *DEFINITION_NODES, ast.Assign, ast.AnnAssign)
    before_function = open_prompt.tree.body[:-1]
    return [node for node in before_function if isinstance(node, kinds) and find_bound_names(node).isdisjoint(names)]


def _find_open_prompt(task: Task) -> _OpenPrompt | None:
    """Return the prompt's code if it ends inside a function that has no body yet, else None."""
    if "def" not in task.text:
        return None

    for code in list_prompt_codes(task):
        last_line = code.rstrip().rpartition("\n")[2]
        margin = last_line.removesuffix(last_line.lstrip(" \t"))

        # The body has the indent of a docstring, or one level more than a signature.
        for indent in (margin, margin + "    "):
            closed = f"{code.rstrip()}\n{indent}pass\n"
            tree = parse_python(closed)
            function = _find_last_function(tree) if tree else None
            if tree and function:
                return _OpenPrompt(code, closed, tree, function, indent)
    return None


def _find_last_function(tree: ast.Module) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    """Return the function that the code ends in, if it holds only a docstring, imports and the added `pass`."""
    node: ast.AST | None = tree.body[-1] if tree.body else None
    while isinstance(node, ast.ClassDef) and node.body:
        node = node.body[-1]
    if not isinstance(node, FUNCTION_NODES) or not isinstance(node.body[-1], ast.Pass):
        return None
    return node if all(is_docstring_or_import(part) for part in node.body[:-1]) else None


def is_docstring_or_import(node: ast.stmt) -> bool:
    """Return whether `node` is a docstring or an import, which some prompts put before the docstring."""
    return isinstance(node, IMPORT_NODES) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def _is_whole_answer(code: str, names: tuple[str, ...]) -> bool:
    """Whether `code` defines one of `names` at top level. If `names` is empty, any function or class counts."""
    entry_points = (*names, "Solution")
    tree = parse_python(code) or parse_python(textwrap.dedent(code))
    if tree is None:
        any_name = "|".join(map(re.escape, entry_points)) if names else r"\w+"
        return bool(re.search(rf"^(?:(?:async\s+)?def|class)\s+(?:{any_name})\b", code, re.M))

    if explain_syntax_error(textwrap.dedent(code)).endswith("'return' outside function"):
        return False  # an unindented function body
    if not names and any(isinstance(node, DEFINITION_NODES) for node in tree.body):
        return True

    # In indented code, an assignment to the name may be a variable of the function's body.
    kinds = DEFINITION_NODES if code[:1].isspace() else (*DEFINITION_NODES, ast.Assign, ast.ImportFrom)
    return any(isinstance(node, kinds) and find_bound_names(node).intersection(entry_points) for node in tree.body)


def _continue_prompt(open_prompt: _OpenPrompt, raw: str, code: str) -> str:
    """Join prompt and answer in the first way that is valid Python, else by plain concatenation."""
    text = remove_thoughts(raw)
    bodies = [code] if find_fenced_blocks(text) else [text]
    has_prose_after = text.startswith(code.rstrip("\n"))
    has_sentence_before = text.lstrip()[:1].isupper()
    if has_prose_after or has_sentence_before:
        bodies.append(code)
    bodies = [body for body in dict.fromkeys(bodies) if body.strip()]
    if not bodies or not (code.strip() or is_indented(text)):
        return ""

    whole_lines = open_prompt.code if open_prompt.code.endswith("\n") else f"{open_prompt.code}\n"
    programs = [open_prompt.code + body for body in bodies]
    for body in bodies:
        programs += [
            whole_lines + body,
            whole_lines + open_prompt.indent + body.lstrip(" "),  # only its first line has a wrong indent
            whole_lines + _fit_indent(body, open_prompt),
            open_prompt.code.rstrip(" \t") + body,  # prompt and body both supply the first line's indent
        ]
    return next(filter(is_python, programs), programs[0])


def _join_to_prompt(raw: str, task: Task) -> str:
    """Return the prompt followed by an indented answer, as benchmarks join them, or "" if that does not parse.

    The prompt may end anywhere in a function, and the text may go on to define the one that the tests call.
    """
    text = remove_thoughts(raw)
    if not is_indented(text):
        return ""

    programs = (code + text for code in list_prompt_codes(task))
    return next(filter(is_python, programs), "")


def _fit_indent(body: str, open_prompt: _OpenPrompt) -> str:
    """Shift a body to the prompt's indent. Unindented code after an indented body is left as it is."""
    rows = body.split("\n")
    end = len(rows)
    if is_indented(body):
        unindented_rows = (row for row, indent in measure_statements(body, "python").items() if not indent)
        end = next(unindented_rows, end)

    shifted = shift_code("\n".join(rows[:end]), open_prompt.indent, "python")
    return "\n".join([shifted, *rows[end:]])


def _add_from_prompt(code: str, assembly: Assembly, open_prompt: _OpenPrompt | None) -> str:
    """Add what a whole answer needs of the prompt: its declarations, and the `typing` names that it uses."""
    if open_prompt:
        # The answer replaces the prompt's function, so the imports inside that function move to the top level.
        imports = [ast.unparse(node) for node in open_prompt.function.body if isinstance(node, IMPORT_NODES)]
        prompt = "".join(f"{line}\n" for line in imports if line not in code) + open_prompt.closed
        code = _add_declarations(code, prompt, open_prompt.function.name, assembly.task.tests)

    tree = parse_python(code)
    if tree is None:
        return code

    missing_names = parse_piece(code, "python").missing_names
    if grading.wants_solution_class(assembly.task):
        lines = grading.find_missing_lines(tree, missing_names, parse_python(assembly.task.tests))
    else:
        names = sorted(missing_names & _TYPING_NAMES & find_identifiers(assembly.task.text))
        has_star = any("*" in find_bound_names(node) for node in tree.body)
        lines = [f"from typing import {', '.join(names)}"] if names and not has_star else []
    return put_first(code, tree, "".join(f"{line}\n" for line in lines))


def _add_declarations(code: str, prompt: str, name: str, tests: str) -> str:
    """Return a whole answer with what it needs of the prompt, unless that would break it."""
    # `from math import *` shadows `pow`, so star imports are added only if a name is missing without them.
    without_stars = _STAR_IMPORT.sub("", prompt)
    completed = add_prompt_declarations(code, without_stars, name, tests, "python")
    if without_stars != prompt and grading.lacks_names(f"{completed}\n{tests}"):
        completed = add_prompt_declarations(code, prompt, name, tests, "python")
    return completed if is_python(completed) else code


def _remove_main_guard(code: str) -> str:
    tree = parse_python(code)
    return remove_statements(code, filter(_is_main_guard, tree.body)) if tree else code


def _is_main_guard(node: ast.stmt) -> bool:
    match node:
        case ast.If(test=ast.Compare(left, [ast.Eq()], [right]), orelse=[]):
            sides = {getattr(side, "id", getattr(side, "value", "")) for side in (left, right)}
            return sides == {"__name__", "__main__"}
    return False


@lru_cache(1024)
def _add_missing_calls(tests: str, names: tuple[str, ...]) -> str:
    """Append calls of `check` and of `test…` functions that the tests define but never call."""
    tree = parse_python(tests)
    if tree is None:
        return tests
    functions = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
    if not functions:
        return tests

    called = list_callees(tree)
    calls = []
    for function in functions:
        if function.name in called:
            continue
        if function.name == "check" and names:
            calls.append(f"check({names[0]})")
        elif function.name.startswith("test") and not function.args.args:
            calls.append(f"{function.name}()")

    if not calls:
        return tests
    return tests.rstrip("\n") + "\n\n" + "\n".join(calls) + "\n"


def list_callees(tree: ast.AST) -> list[str]:
    """Return the plain names that the code calls, outermost calls first."""
    return [node.func.id for node in ast.walk(tree) if isinstance(node, ast.Call) and isinstance(node.func, ast.Name)]


@lru_cache(1024)
def list_check_lines(tests: str) -> tuple[str, ...]:
    """Return "line N" for each top-level statement that can fail: an assert, a call, a raise or a TestCase class."""
    tree = parse_python(tests)
    if tree is None:
        return ()
    return tuple(f"line {node.lineno}" for node in tree.body if _can_fail(node))


def _can_fail(node: ast.stmt) -> bool:
    if isinstance(node, DEFINITION_NODES):
        return isinstance(node, ast.ClassDef) and any("TestCase" in ast.unparse(base) for base in node.bases)
    return any(isinstance(inner, ast.Assert | ast.Call | ast.Raise) for inner in ast.walk(node))


def cut_at_stop(began: str, body: str, stop: Sequence[str] = ()) -> str:
    """Cut `body`, which continues the code `began`, at the first stop string after its function.

    Without stop strings, it is cut at the first unindented line. Complete definitions after the cut are kept if the
    function uses them.
    """
    pattern = "|".join(map(re.escape, stop)) or r"\n(?=\S)"
    ends = [match.start() for match in islice(re.finditer(pattern, body), _MAX_CUT_POINTS)]

    for end in ends:
        if not body[:end].strip() or _FUNCTION_CONTINUES.match(body, end):
            continue
        declarations = list_declared(began + body[:end], "python")
        if not declarations:  # it does not parse: the stop string may be inside a literal or a bracket
            continue

        # The rest may be truncated, so use its longest prefix that parses, which may be empty.
        rests = (body[end:last] for last in reversed([*ends, len(body)]) if last >= end)
        rest = next(text for text in rests if parse_python(text) is not None)
        later_declarations = [declared for declared in list_declared(rest, "python") if declared.names]
        needed = choose_needed(later_declarations, list_uses(declarations), declarations)
        return "\n".join([body[:end], *(declared.text for declared in needed), ""])
    return body


def remove_reading_example(code: str, names: Sequence[str]) -> str:
    """Remove the statements after the definition of one of `names` that read input or use what was read.

    Tests that call a function give it no input, so such an example could only fail.
    """
    tree = parse_python(code) if "input" in code or "stdin" in code else None
    if tree is None:
        return code

    entry_points = {*names, "Solution"}
    defined = {node.name for node in tree.body if isinstance(node, DEFINITION_NODES)}
    from_input = {"input", "stdin"} - defined

    example = []
    is_after_entry_point = False
    for node in find_unshared_lines(tree.body):
        bound = find_bound_names(node)
        if bound & entry_points:
            is_after_entry_point = True
            continue

        used = find_read_names(node)
        if any(isinstance(inner, ast.Attribute) and inner.attr == "stdin" for inner in ast.walk(node)):
            used.add("stdin")
        if used & from_input:
            from_input |= bound
            if is_after_entry_point and not isinstance(node, DEFINITION_NODES):
                example.append(node)
    return remove_statements(code, example)
