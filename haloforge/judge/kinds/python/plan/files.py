"""Plan the suite of a task whose tests are files, run by a command."""

from __future__ import annotations

import ast
import builtins
import re
import shlex
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import chain
from pathlib import PurePosixPath

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import parse_module, parse_python
from haloforge.judge.kinds.python.marks import MarkInserter, is_check
from haloforge.judge.kinds.python.plan.imports import (
    list_imported_roots,
    list_user_libraries,
    refuse_missing,
    require_packages,
)
from haloforge.judge.kinds.python.plan.names import find_globals
from haloforge.judge.kinds.python.plan.suite import (
    PYTEST,
    UNITTEST,
    Suite,
    UnusableTests,
    asks_identity,
    write_marked_file,
)
from haloforge.judge.languages.python.libraries import Libraries


def plan_project(task: Task, libraries: Libraries) -> Suite:
    path = task.code_path or ""
    if not path.endswith(".py"):
        raise UnusableTests(f"its code_path is {path!r}, which is not a Python file")
    kind, arguments = _parse_command(task.cmd)
    modules = tuple(name for name in _list_module_names(path) if not _is_package(name, path, task.files))

    # The tests' sandbox gets every file but the answer's. The answer's sandbox gets none of the tests.
    files = {name: text for name, text in task.files.items() if name != path}
    non_test_files = {name: text for name, text in files.items() if not _is_test(name, text)}
    tests = {name: text for name, text in files.items() if name not in non_test_files}

    marks = MarkInserter()
    marked = {}
    for name, text in tests.items():
        if name.endswith(".py") and _has_checks(text):
            marked[name] = write_marked_file(parse_module(text), name, marks, libraries.runs_our_bytecode)

    asked = _find_star_imported_names(files.values())
    trees = filter(None, map(parse_python, tests.values()))
    nodes_by_file = [list(ast.walk(tree)) for tree in trees]
    require_packages(nodes_by_file, kind, libraries.list_modules())
    foreign = _find_foreign_imports(task, tests, arguments)
    refuse_missing(foreign, kind, libraries.list_modules())
    imported = list_user_libraries(chain.from_iterable(nodes_by_file), libraries)
    suite = Suite(
        kind,
        asked=asked,
        modules=modules,
        libraries=tuple(name for name in imported if name.partition(".")[0] in foreign),
        code_path=path,
        steady=frozenset(marks.steady),
        compares_identity=any(map(asks_identity, tests.values())),
        files=files | marked,
        beside=non_test_files,
    )

    if kind == PYTEST:
        return replace(suite, targets=tuple(arguments or ["."]))
    if arguments[:1] == ["discover"] or not arguments:
        return replace(suite, discover=arguments[1] if len(arguments) > 1 else ".")
    return replace(suite, targets=tuple(map(_to_dotted_name, arguments)))


def _find_foreign_imports(task: Task, tests: Mapping[str, str], arguments: Sequence[str]) -> set[str]:
    """Return the modules that the test files import at their top, and that are no part of the project."""
    paths = [PurePosixPath(name) for name in (*task.files, task.code_path or "")]
    own = {part for path in paths for part in path.with_suffix("").parts}

    # Only files that the command runs count.
    named = set(re.findall(r"\w+", " ".join(arguments)))
    stems = {name: PurePosixPath(name).stem for name in tests if name.endswith(".py")}
    run = [name for name in stems if stems[name] in named] or [name for name in stems if stems[name].startswith("test")]

    trees = filter(None, (parse_python(tests[name]) for name in run))
    statements = [node for tree in trees for node in tree.body if not getattr(node, "level", 0)]
    return {root for node in statements for root in list_imported_roots(node)} - own


def _to_dotted_name(target: str) -> str:
    """Turn a file on unittest's command line into its module's name."""
    if not target.endswith(".py"):
        return target
    return target.removesuffix(".py").replace("/", ".")


def _has_checks(text: str) -> bool:
    tree = parse_python(text)
    return tree is not None and any(isinstance(node, ast.stmt) and is_check(node) for node in ast.walk(tree))


def _find_star_imported_names(texts: Iterable[str]) -> tuple[str, ...]:
    """Return the names that these files can only have from an `import *`."""
    names: set[str] = set()
    for text in texts:
        if parse_python(text) and re.search(r"^\s*from .+ import \*", text, re.M):
            used, bound = find_globals(text)
            names |= used - bound - set(dir(builtins))
    return tuple(sorted(name for name in names if not name.startswith("__")))


def _parse_command(cmd: str | None) -> tuple[str, list[str]]:
    """Return the kind of a project's tests, and the modules or paths that its command names. Raises UnusableTests."""
    with suppress(ValueError):  # an unclosed quote, or no words
        words = shlex.split(cmd or "", comments=True)
        if words[1:2] == ["-m"] and words[0].startswith("python"):
            words = words[2:]
        runner, *arguments = words
        if runner in ("unittest", "pytest", "py.test"):
            kind = UNITTEST if runner == "unittest" else PYTEST
            return kind, [word for word in arguments if not word.startswith("-")]
    raise UnusableTests(f"its cmd is {cmd!r}; expected python -m unittest or pytest, with modules or paths")


def _list_module_names(path: str) -> tuple[str, ...]:
    """Return the names by which tests may import a file: mod, src.pkg.mod and pkg.mod for `src/pkg/mod.py`."""
    parts = [part for part in PurePosixPath(path).with_suffix("").parts if part != "."]
    if parts[-1] == "__init__" and len(parts) > 1:
        parts.pop()
    names = [".".join(parts[at:]) for at in range(len(parts))]
    return (*names[-1:], *names[:-1])


def _is_package(name: str, path: str, files: Mapping[str, str]) -> bool:
    """Whether `name` is a package, and so not the module at `path`: `slugify/slugify.py` is not `slugify`."""
    init_file = f"/{name.replace('.', '/')}/__init__.py"
    if f"/{path}" == init_file:
        return False
    return any(f"/{file}".endswith(init_file) for file in files if file != path)


def _is_test(name: str, text: str) -> bool:
    path = PurePosixPath(name)
    is_named_as_test = path.name.startswith(("test_", "conftest")) or path.stem.endswith(("_test", "_tests"))
    is_in_test_folder = not {"tests", "test"}.isdisjoint(path.parts[:-1])
    is_hidden = any(part.startswith(".") for part in path.parts)
    if is_named_as_test or is_in_test_folder or is_hidden or "expected" in path.name:
        return True

    tree = parse_python(text) if path.suffix == ".py" else None
    if tree is None:
        return False
    imported = {root for node in ast.walk(tree) for root in list_imported_roots(node)}
    return bool(imported & {"unittest", "pytest"})
