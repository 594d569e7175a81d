"""Join a Rust answer and its tests, a main or a test module that is placed after the answer.

Only the standard library's `use` lines are kept from the prompt. The answer's own main and tests are removed.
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

    open_prompt = task.find_open_prompt()
    prompt_length = len(open_prompt.code) if open_prompt and code.startswith(open_prompt.code) else 0
    spans_to_remove = []
    for item in task.items(task.mask(code)):
        is_replaced_by_tests = tests and _is_own_test(item)
        is_unavailable_import = item.end <= prompt_length and _is_foreign_use(item)
        if is_replaced_by_tests or is_unavailable_import:
            spans_to_remove.append((item.start, item.end))
    code = remove_spans(code, spans_to_remove)
    return Parts(code if prompt_length else task.add_needed(code), tests, checks)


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
    for item, scopes in task.walk(tests):
        name = find_function_name(item, "rust")
        if name and re.search(r"#\s*\[\s*test\s*\]", item.head):
            modules = [module for _, module in filter(None, map(find_scope_name, scopes))]
            paths.append("::".join([*modules, name]))
    return tuple(paths)
