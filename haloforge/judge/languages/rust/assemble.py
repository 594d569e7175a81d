"""Join a Rust answer and its tests into one program.

The tests are a `main` function or a test module. They go after the answer, and replace its own main and tests.
Of the prompt's `use` lines, only the standard library's are kept.
"""

from __future__ import annotations

import re

from haloforge.judge.answers.assemble.parts import Assembly, Parts
from haloforge.judge.answers.lexing import Declaration, find_function_name, find_scope_name
from haloforge.judge.answers.names import parse_rust_use, remove_spans
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout


def assemble(raw: str, code: str, assembly: Assembly) -> Parts:
    """Return the answer's part and the tests' part of the program.

    Args:
        raw: the model's answer, with any prose and Markdown fences.
        code: the code that was extracted from `raw`.
    """
    tests = assembly.task.tests
    code = assembly.complete_answer(raw, code)
    checks = _name_checks(assembly)
    if not code.strip() or assembly.as_it_stands:
        return Parts(code, tests, checks)

    # An open prompt ends inside a function, as in `fn one() -> i32 {`. If the answer was only that function's body,
    # `code` now begins with the prompt's code.
    open_prompt = assembly.find_open_prompt()
    prompt_length = len(open_prompt.code) if open_prompt and code.startswith(open_prompt.code) else 0

    spans_to_remove = []
    for item in assembly.items(assembly.mask(code)):
        is_replaced_by_tests = tests and _is_own_test(item)
        is_unavailable_import = item.end <= prompt_length and _is_foreign_use(item)
        if is_replaced_by_tests or is_unavailable_import:
            spans_to_remove.append((item.start, item.end))
    code = remove_spans(code, spans_to_remove)

    if not prompt_length:  # a standalone answer may still rely on the prompt's imports, types and helpers
        code = assembly.add_prompt_declarations(code)
    return Parts(code, tests, checks)


def _is_own_test(item: Declaration) -> bool:
    attributes = re.sub(r"\s", "", item.head)
    is_test = "#[cfg(test)]" in attributes or bool(re.match(r"(?:#\[[^\]]*\])*#\[test\]", attributes))
    return is_test or find_function_name(item, "rust") == "main"


def _is_foreign_use(item: Declaration) -> bool:
    """Whether `item` imports from outside the standard library."""
    return bool(re.match(r"(?:pub\s+)?use\s", item.head)) and not parse_rust_use(item.head)


def _name_checks(assembly: Assembly) -> tuple[str, ...]:
    tests = assembly.task.tests
    if get_kind(assembly.task).layout is Layout.APPENDED:
        return find_test_names(tests, assembly)
    return ("main",) if tests else ()


def find_test_names(tests: str, assembly: Assembly) -> tuple[str, ...]:
    """Return the paths of the functions marked #[test], as `rustc --test` names them."""
    paths = []
    for item, scopes in assembly.walk(tests):
        name = find_function_name(item, "rust")
        if name and re.search(r"#\s*\[\s*test\s*\]", item.head):
            modules = [module for _, module in filter(None, map(find_scope_name, scopes))]
            paths.append("::".join([*modules, name]))
    return tuple(paths)
