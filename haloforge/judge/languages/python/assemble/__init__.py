"""Python: the tests are statements behind the answer, which may be a whole program or continue the prompt's function.

- An answer that does not define the entry point, and whose prompt ends inside it, is judged as prompt + answer: as it
  came, else with its indent mended (its first line's, or all of it), whichever Python takes first.
- What such an answer writes behind its function ends at its set's stop texts; without a set, if it is cut off.
- A whole answer gets the prompt's declarations that it needs; helpers that the tests call are the prompt's own.
- `if __name__ == "__main__":` blocks go where there are tests: these are the program's end.
- Tests that define `check` and never call it, or only functions `test…` that nothing calls, are called.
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
    add_needed,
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

_TYPES = {name for name in typing.__all__ if name[0].isupper()}
_MOST_STOPS = 20
"""The maximum number of places at which a cut is tried."""
_STAR_IMPORT = re.compile(r"^from [\w.]+ import \*[ \t]*$", re.M)
_GOES_ON = re.compile(r"(?>(?:\n(?:#.*+|[ \t]*+)(?=\n))*)\n[ \t]+\S")
"""Comments at the margin, and then more of the function."""


class _OpenPrompt(NamedTuple):
    code: str
    closed: str
    """The code with `pass` as the function's body. The other fields describe this."""
    tree: ast.Module
    function: ast.FunctionDef | ast.AsyncFunctionDef
    indent: str


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = _called(task.prompt.tests, task.names)
    checks = list_check_lines(tests)
    if task.as_it_stands or not (code.strip() or raw.strip()):
        return Parts(set_up_answer(code, task.prompt), tests, checks)
    began = _began(task.prompt)
    if began and is_indented(text := remove_thoughts(raw)) and not find_fenced_blocks(text):
        stop = get_profile(task.prompt.graded_as).stop.get("python")
        for way in [text] if _defines(code, task.names) else [text, _fit_indent(text, began)]:
            body = cut_at_stop(began.code, way, stop) if stop else way
            body = body if is_python(began.code + body) else cut_at_stop(began.code, body)
            if is_python(began.code + body):
                raw, code = (raw, code) if body == way else (body, body)
                break
    if began and not _defines(code, task.names):
        code = _continued(began, raw, code)
    elif code.strip():
        code = textwrap.dedent(code) if parse_python(code) is None else code
        code = _with_prompts(code, task, began)
    if not is_python(code):
        code = _join_to_prompt(raw, task.prompt) or code
    if tests:
        code = remove_reading_example(_without_main_guard(code), task.names)
    return Parts(set_up_answer(code, task.prompt), tests, checks)


def find_entry_points(task: Task) -> tuple[str, ...]:
    """Return the names that the tests check, or else the name of the function that the prompt ends in."""
    tree = parse_python(task.tests)
    names: list[str] = []
    if tree:
        nodes = list(ast.walk(tree))
        own = {node.name for node in nodes if isinstance(node, DEFINITION_NODES)}
        own |= {name for node in nodes if isinstance(node, IMPORT_NODES) for name in find_bound_names(node)}
        calls = [(n.func.id, n.args) for n in nodes if isinstance(n, ast.Call) and isinstance(n.func, ast.Name)]
        checked = [one.id for name, args in calls if name == "check" for one in args[:1] if isinstance(one, ast.Name)]
        names = checked or [n for n, _ in calls if n not in own and not hasattr(builtins, n) and n != "candidate"]

    # What the prompt imports, such as `Decimal`, is given and not asked for.
    began = _began(task) if not names or "import" in task.text else None
    if began:
        imports = [node for node in began.tree.body if isinstance(node, IMPORT_NODES)]
        given = {name for node in imports for name in find_bound_names(node)} - {began.function.name}
        names = [name for name in names if name not in given] or [began.function.name]
    return tuple(dict.fromkeys(names))


def find_given_code(task: Task, names: tuple[str, ...]) -> list[ast.stmt]:
    """Return what the prompt's code defines besides what it asks for: imports, constants, helpers."""
    began = _began(task)
    kinds = (*IMPORT_NODES, *DEFINITION_NODES, ast.Assign, ast.AnnAssign)
    nodes = began.tree.body[:-1] if began else []
    return [node for node in nodes if isinstance(node, kinds) and not find_bound_names(node) & {*names}]


def _began(task: Task) -> _OpenPrompt | None:
    """Return the prompt's code if it ends inside a function that has no body yet, else None."""
    for code in list_prompt_codes(task) if "def" in task.text else ():
        last = code.rstrip().rpartition("\n")[2]
        margin = last.removesuffix(last.lstrip(" \t"))
        for indent in (margin, margin + "    "):
            closed = f"{code.rstrip()}\n{indent}pass\n"
            tree = parse_python(closed)
            if tree and (function := _last_function(tree)):
                return _OpenPrompt(code, closed, tree, function, indent)
    return None


def _last_function(tree: ast.Module) -> ast.FunctionDef | ast.AsyncFunctionDef | None:
    """Return the function that the code ends in, if it holds only a docstring, imports and the added `pass`."""
    node: ast.AST | None = tree.body[-1] if tree.body else None
    while isinstance(node, ast.ClassDef) and node.body:
        node = node.body[-1]
    if not isinstance(node, FUNCTION_NODES) or not isinstance(node.body[-1], ast.Pass):
        return None
    return node if all(says_nothing(part) for part in node.body[:-1]) else None


def says_nothing(node: ast.stmt) -> bool:
    """Return whether `node` is a docstring or an import, which some prompts put before the docstring."""
    return isinstance(node, IMPORT_NODES) or (isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant))


def _defines(code: str, names: tuple[str, ...]) -> bool:
    """Whether `code` is a whole answer: it defines one of `names` (any function, where there are none) at its top."""
    tree = parse_python(code) or parse_python(textwrap.dedent(code))
    if tree is None:
        one = "|".join(map(re.escape, (*names, "Solution"))) if names else r"\w+"
        return bool(re.search(rf"^(?:(?:async\s+)?def|class)\s+(?:{one})\b", code, re.M))
    if explain_syntax_error(textwrap.dedent(code)).endswith("'return' outside function"):
        return False  # a function's body at the margin
    if not names and any(isinstance(node, DEFINITION_NODES) for node in tree.body):
        return True
    kinds = DEFINITION_NODES if code[:1].isspace() else (*DEFINITION_NODES, ast.Assign, ast.ImportFrom)
    return any(isinstance(node, kinds) and find_bound_names(node) & {*names, "Solution"} for node in tree.body)


def _continued(began: _OpenPrompt, raw: str, code: str) -> str:
    """Join prompt and answer in the first way that is valid Python, else by plain concatenation."""
    text = remove_thoughts(raw)
    bodies = [code] if find_fenced_blocks(text) else [text]
    if text.startswith(code.rstrip("\n")) or text.lstrip()[:1].isupper():  # prose behind it, or a sentence before it
        bodies.append(code)
    bodies = [body for body in dict.fromkeys(bodies) if body.strip()]
    if not bodies or not (code.strip() or is_indented(text)):
        return ""
    lines = began.code if began.code.endswith("\n") else f"{began.code}\n"
    ways = [began.code + body for body in bodies]
    for body in bodies:
        ways += [lines + one for one in (body, began.indent + body.lstrip(" "), _fit_indent(body, began))]
        ways.append(began.code.rstrip(" \t") + body)
    return next(filter(is_python, ways), ways[0])


def _join_to_prompt(raw: str, task: Task) -> str:
    """Return the prompt and an indented text that continues it, as harnesses join them; "" if that is no program.

    The prompt may end anywhere in a function, and the text may go on to define the one that the tests call.
    """
    text = remove_thoughts(raw)
    joined = (code + text for code in list_prompt_codes(task)) if is_indented(text) else ()
    return next(filter(is_python, joined), "")


def _fit_indent(body: str, began: _OpenPrompt) -> str:
    """Give a body the prompt's indent. What follows an indented body at the margin stays there."""
    rows = body.split("\n")
    statements = measure_statements(body, "python")
    end = next((at for at, indent in statements.items() if not indent and is_indented(body)), len(rows))
    return "\n".join([shift_code("\n".join(rows[:end]), began.indent, "python"), *rows[end:]])


def _with_prompts(code: str, task: Assembly, began: _OpenPrompt | None) -> str:
    """Add what a whole answer needs of the prompt: its declarations, and the `typing` names that it uses."""
    if began:
        imports = [ast.unparse(node) for node in began.function.body if isinstance(node, IMPORT_NODES)]
        prompt = "".join(f"{line}\n" for line in imports if line not in code) + began.closed
        code = _add_declarations(code, prompt, began.function.name, task.prompt.tests)
    tree = parse_python(code)
    if tree is None:
        return code
    lacking = parse_piece(code, "python").missing_names
    if grading.wants_solution_class(task.prompt):
        lines = grading.find_missing_lines(tree, lacking, parse_python(task.prompt.tests))
    else:
        names = sorted(lacking & _TYPES & find_identifiers(task.prompt.text))
        has_star = any("*" in find_bound_names(node) for node in tree.body)
        lines = [f"from typing import {', '.join(names)}"] if names and not has_star else []
    return put_first(code, tree, "".join(f"{line}\n" for line in lines))


def _add_declarations(code: str, prompt: str, name: str, tests: str) -> str:
    """Return a whole answer with what it needs of the prompt, unless that would break it."""
    # `from math import *` replaces `pow`, so it comes only if a name is missing without it.
    without_stars = _STAR_IMPORT.sub("", prompt)
    completed = add_needed(code, without_stars, name, tests, "python")
    if without_stars != prompt and grading.lacks_names(f"{completed}\n{tests}"):
        completed = add_needed(code, prompt, name, tests, "python")
    return completed if is_python(completed) else code


def _without_main_guard(code: str) -> str:
    tree = parse_python(code)
    return remove_statements(code, filter(_is_main_guard, tree.body)) if tree else code


def _is_main_guard(node: ast.stmt) -> bool:
    match node:
        case ast.If(test=ast.Compare(left, [ast.Eq()], [right]), orelse=[]):
            return {getattr(one, "id", getattr(one, "value", "")) for one in (left, right)} == {"__name__", "__main__"}
    return False


@lru_cache(1024)
def _called(tests: str, names: tuple[str, ...]) -> str:
    """Append calls of `check` and of `test…` functions that the tests define but never call."""
    tree = parse_python(tests)
    if tree is None:
        return tests
    defined = [node for node in tree.body if isinstance(node, ast.FunctionDef)]
    if not defined:
        return tests
    called = list_callees(tree)
    extra: list[str] = []
    for node in defined:
        if node.name == "check" and "check" not in called and names:
            extra.append(f"check({names[0]})")
        elif node.name.startswith("test") and node.name not in called and not node.args.args:
            extra.append(f"{node.name}()")
    return tests.rstrip("\n") + "\n\n" + "\n".join(extra) + "\n" if extra else tests


def list_callees(tree: ast.AST) -> list[str]:
    """Return the plain names that the code calls, from the outside in."""
    return [node.func.id for node in ast.walk(tree) if isinstance(node, ast.Call) and isinstance(node.func, ast.Name)]


@lru_cache(1024)
def list_check_lines(tests: str) -> tuple[str, ...]:
    """Return one name for each statement outside of a definition that can fail: an assert, a call."""
    tree = parse_python(tests)
    checks = [node for node in tree.body if _checks(node)] if tree else []
    return tuple(f"line {node.lineno}" for node in checks)


def _checks(node: ast.stmt) -> bool:
    if isinstance(node, DEFINITION_NODES):
        return isinstance(node, ast.ClassDef) and any("TestCase" in ast.unparse(base) for base in node.bases)
    return any(isinstance(n, ast.Assert | ast.Call | ast.Raise) for n in ast.walk(node))


def cut_at_stop(began: str, body: str, stop: Sequence[str] = ()) -> str:
    """Cut `body`, which continues the code `began`, at the first stop text after its function.

    Without stop texts, any line at the margin is one. Of the rest it keeps the complete definitions that the
    function uses.
    """
    pattern = "|".join(map(re.escape, stop)) or r"\n(?=\S)"
    ends = [found.start() for found in islice(re.finditer(pattern, body), _MOST_STOPS)]
    for end in ends:
        is_end = body[:end].strip() and not _GOES_ON.match(body, end)
        if is_end and (own := list_declared(began + body[:end], "python")):
            rests = (body[end:last] for last in reversed([*ends, len(body)]) if last >= end)
            rest = list_declared(next(text for text in rests if parse_python(text) is not None), "python")
            needed = choose_needed([one for one in rest if one.names], list_uses(own), own)
            return "\n".join([body[:end], *(one.text for one in needed), ""])
    return body


def remove_reading_example(code: str, names: Sequence[str]) -> str:
    """Remove the statements after the definition of one of `names` that read input or use what was read.

    Tests that call a function give it no input, so such an example could only fail.
    """
    tree = parse_python(code) if "input" in code or "stdin" in code else None
    if tree is None:
        return code
    gone = []
    is_behind = False
    reading = {"input", "stdin"} - {node.name for node in tree.body if isinstance(node, DEFINITION_NODES)}
    for node in find_unshared_lines(tree.body):
        used = find_read_names(node) | {getattr(one, "attr", "") for one in ast.walk(node)} & {"stdin"}
        is_behind |= bool(find_bound_names(node) & {*names, "Solution"})
        if used & reading and not find_bound_names(node) & {*names, "Solution"}:
            reading |= find_bound_names(node)
            if is_behind and not isinstance(node, DEFINITION_NODES):
                gone.append(node)
    return remove_statements(code, gone)
