"""Tests lie in folders named as the packages, and share code through tests/support only."""

from __future__ import annotations

import ast

from tests.support.paths import ROOT

TESTS = ROOT / "tests"
NOT_OF_A_PACKAGE = {"benchmarks", "docs", "end_to_end", "rehearsals", "rehearsals/card", "toolbox"}


def test_each_folder_of_tests_is_named_as_a_package():
    folders = {file.parent.relative_to(TESTS) for file in TESTS.rglob("test_*.py")}
    strays = [str(f) for f in folders if str(f) not in NOT_OF_A_PACKAGE and not (ROOT / "haloforge" / f).is_dir()]
    assert strays == []
    assert [str(f) for f in folders if not (TESTS / f / "__init__.py").exists()] == []


def test_nothing_imports_a_test_file():
    files = [*TESTS.rglob("*.py"), *(ROOT / "benchmarks").rglob("*.py")]
    wrong = [
        f"{file.relative_to(ROOT)}: {ast.unparse(node)}"
        for file in files
        if TESTS / "hostile/forgeries" not in file.parents
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Import | ast.ImportFrom) and names_a_test_file(node)
    ]
    assert wrong == [], "move what they share into tests/support"


def names_a_test_file(node):
    module = getattr(node, "module", None) or ""
    names = [f"{module}.{alias.name}".strip(".").split(".") for alias in node.names]
    ours = [parts for parts in names if parts[0] == "tests" or getattr(node, "level", 0)]
    return any(part.startswith("test_") for parts in ours for part in parts)
