"""Rust: the tests are a main, or a test module, behind the answer.

Of the prompt's `use` lines only those of the standard library count. The answer's main and its own tests go.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import Declaration, find_function_name, find_scope_name
from haloforge.judge.answers.names import parse_rust_use, remove_spans


def assemble(raw: str, code: str, task: Assembly) -> Parts:
    tests = task.prompt.tests
    code = task.complete_answer(raw, code)
    checks = _name_checks(task)
    if not code.strip() or task.as_it_stands:
        return Parts(code, tests, checks)

    began = task.find_open_prompt()
    given = len(began.code) if began and code.startswith(began.code) else 0
    gone = [
        (item.start, item.end)
        for item in task.items(task.mask(code))
        if (tests and _is_own_test(item)) or (item.end <= given and _is_foreign_use(item))
    ]
    code = remove_spans(code, gone)
    return Parts(code if given else task.add_needed(code), tests, checks)


def _is_own_test(item: Declaration) -> bool:
    attributes = re.sub(r"\s", "", item.head)
    is_test = "#[cfg(test)]" in attributes or bool(re.match(r"(?:#\[[^\]]*\])*#\[test\]", attributes))
    return is_test or find_function_name(item, "rust") == "main"


def _is_foreign_use(item: Declaration) -> bool:
    return bool(re.match(r"(?:pub\s+)?use\s", item.head)) and not parse_rust_use(item.head)


def _name_checks(task: Assembly) -> tuple[str, ...]:
    tests = task.prompt.tests
    if task.prompt.tests_kind == "append_cfg_test":
        return find_test_names(tests, task)
    return ("main",) if tests else ()


def find_test_names(tests: str, task: Assembly) -> tuple[str, ...]:
    """Return the paths of the functions marked #[test], as `rustc --test` names them."""
    paths = []
    for item, around in task.walk(tests):
        name = find_function_name(item, "rust")
        if name and re.search(r"#\s*\[\s*test\s*\]", item.head):
            modules = [module for _, module in filter(None, map(find_scope_name, around))]
            paths.append("::".join([*modules, name]))
    return tuple(paths)
