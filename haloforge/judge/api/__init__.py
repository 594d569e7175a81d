"""The entry points of the judge, a module for each purpose. The rest of haloforge imports no other part of it.

A module only lists names. Each is imported on its first use, so that `haloforge status` does not load every verifier.
"""

from __future__ import annotations

import ast
from collections.abc import Callable
from pathlib import Path
from typing import Any


def import_on_use(file: str) -> Callable[[str], Any]:
    """Return a module's `__getattr__`, which performs the imports that its `file` lists for type checkers."""
    statements = [node for node in ast.walk(ast.parse(Path(file).read_bytes())) if isinstance(node, ast.ImportFrom)]
    homes = {alias.name: statement.module for statement in statements for alias in statement.names if statement.module}

    def import_name(name: str) -> Any:
        if name not in homes:
            raise AttributeError(f"{file} lists no {name!r}")
        return getattr(__import__(homes[name], fromlist=[name]), name)  # with `fromlist`, a submodule is found too

    return import_name
