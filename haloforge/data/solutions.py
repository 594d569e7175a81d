"""Compares solutions but for names: what an author is free to call otherwise is renamed, and a library's names stay.

Python is compared by its syntax tree. Other languages are compared by their tokens, and since a user's own language
comes without a grammar, its field names and literals count as names too.
"""

from __future__ import annotations

import ast
import logging
import re
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

from haloforge.core.records import Task
from haloforge.judge.api.answers import LEXED_LANGUAGES, extract_code, parse_language, parse_python
from haloforge.judge.api.importers import add_solution

log = logging.getLogger("haloforge")

_TOKEN = re.compile(r""""(?:\\.|[^"\\\n])*"|'(?:\\.|[^'\\\n])*'|\d+(?:\.\d+)?|\w+|\S""")
_FIELD_OR_VARIABLE = re.compile(r"(?<=[.$])(\w+)\b(?!\s*\()|\b(\w+)\s*(?::(?!:)|=(?!=))")
"""Matches `.field` and `$variable` unless they are called, `key:` and `variable =`."""
_DECLARED = re.compile(r"[\w>*&\]]\s+[*&]?(\w+)\s*(?=[,);])")
"""Matches the name in `int count,`."""
_BINDINGS = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef, ast.ExceptHandler)


def find_twins[Key](held_out: Mapping[Key, Task], training: Iterable[Task]) -> dict[Key, bool]:
    """Return, for each held-out task with a solution, whether that equals a training solution but for names."""
    solutions = {id_: anonymise_solution(task) for id_, task in held_out.items()}
    trained = set(map(anonymise_solution, training)) if any(solutions.values()) else set()
    return {id_: solution in trained for id_, solution in solutions.items() if solution}


def report_twins(training: Iterable[Task], held_out: Mapping[str, Collection[Task]]) -> None:
    """Say how many tasks of each set a model can solve by copying a training solution. They are no leaks, and stay."""
    tasks = {(name, index): task for name, members in held_out.items() for index, task in enumerate(members)}
    twins = Counter(name for (name, _), has_twin in find_twins(tasks, training).items() if has_twin)
    if twins:
        counts = ", ".join(f"{count} of {len(held_out[name])} in {name}" for name, count in twins.items())
        log.info("held-out tasks whose solution equals a training solution but for names: %s", counts)


def anonymise_solution(task: Task) -> str:
    """Return a text that is equal for solutions that are equal but for names, or "" if the task has no solution."""
    code = read_solution(task)
    if not code:
        return ""

    if parse_language(task.language) in ("python", None) and (tree := parse_python(code)):
        with suppress(RecursionError):
            if _is_program(tree):
                return _anonymise_python(tree)
    return _anonymise_tokens(code, task)


def read_solution(task: Task) -> str:
    """Return the code of the task's reference, or "" if it has none."""
    reference = add_solution(task).reference or ""
    return (extract_code(reference, task.language).code if "```" in reference else reference).strip()


def _is_program(tree: ast.Module) -> bool:
    """A lone expression that calls nothing parses as Python, but is more likely in another language."""
    return any(not isinstance(node, ast.Expr) or isinstance(node.value, ast.Call) for node in tree.body)


def _anonymise_python(tree: ast.Module) -> str:
    imported = _resolve_imports(tree)
    own = _find_own_names(tree)
    numbers: dict[str, str] = {}

    def rename(name: str) -> str:
        return numbers.setdefault(name, f"#{len(numbers)}") if name in own else imported.get(name, name)

    def write(node: object) -> str:
        if isinstance(node, list):
            return f"[{','.join(write(item) for item in node if not _is_without_effect(item))}]"
        if not isinstance(node, ast.AST):
            return repr(node)

        # `P.closed` and an imported `closed` both become `portion.closed`.
        if isinstance(node, ast.Attribute):
            return f"{write(node.value)}.{node.attr}"
        if isinstance(node, ast.Name):
            return rename(node.id)
        if isinstance(node, ast.arg):
            return rename(node.arg)

        fields = []
        for field, value in ast.iter_fields(node):
            if field == "name" and isinstance(value, str):
                fields.append(rename(value))
            elif field != "returns":
                fields.append(write(value))
        return f"{type(node).__name__}({','.join(fields)})"

    return write(tree)


def _is_without_effect(node: object) -> bool:
    """Whether this is an import or a docstring."""
    is_docstring = isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant)
    return is_docstring or isinstance(node, ast.Import | ast.ImportFrom)


def _resolve_imports(tree: ast.Module) -> dict[str, str]:
    """Return the full name for each name that an import binds."""
    full_names: dict[str, str] = {}
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            full_names |= {alias.asname: alias.name for alias in node.names if alias.asname}
        elif isinstance(node, ast.ImportFrom):
            full_names |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    return full_names


def _find_own_names(tree: ast.Module) -> set[str]:
    names = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.arg):
            names.add(node.arg)
        elif isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names.add(node.id)
        elif isinstance(node, _BINDINGS) and node.name:
            names.add(node.name)
    return names


def _anonymise_tokens(code: str, task: Task) -> str:
    own = {field or variable for field, variable in _FIELD_OR_VARIABLE.findall(code)}
    own.add(task.entry_point or "")
    if parse_language(task.language) in LEXED_LANGUAGES:
        own.update(_DECLARED.findall(code))
    for case in task.cases[:1]:  # the keys of the input, which a language may write without a dot
        own.update(re.findall(r'"(\w+)"\s*:', case.stdin))

    numbers: dict[str, str] = {}
    tokens = []
    for token in _TOKEN.findall(code):
        is_literal = token[0].isdigit() or (token[0] in "\"'" and len(token) > 1)
        tokens.append(numbers.setdefault(token, f"#{len(numbers)}") if is_literal or token in own else token)
    return " ".join(tokens)
