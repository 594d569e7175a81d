import ast

from haloforge.judge import importers
from tests.support.layers import MODULES


def test_code_outside_the_judge_imports_only_the_public_names_and_each_exists():
    used = {
        (node.module, alias.name)
        for name, tree in MODULES.items()
        if not name.startswith("haloforge.judge")
        for node in ast.walk(tree)
        if isinstance(node, ast.ImportFrom) and node.module.startswith(importers.__name__)
        for alias in node.names
    }
    assert used == {(importers.__name__, name) for name in importers._MODULES}
    assert [name for name in importers._MODULES if not hasattr(importers, name)] == []
