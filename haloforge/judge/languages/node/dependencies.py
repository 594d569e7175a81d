"""The packages that JavaScript and TypeScript tests import."""

from __future__ import annotations

import os
from collections.abc import Iterator

from haloforge.core.records import Task
from haloforge.judge.languages.node import PACKAGE_FOLDERS, jest
from haloforge.judge.languages.node.modules import list_package_imports, list_packages
from haloforge.judge.verifiers.builds import Dependency, find_begun_code, list_search_path
from haloforge.judge.verifiers.toolchain import suggest_installation


def find_package_folder(name: str) -> str:
    """Return the NODE_PATH or system folder that has the package, or ""."""
    folders = (*list_search_path("NODE_PATH"), *PACKAGE_FOLDERS)
    return next((folder for folder in folders if os.path.isfile(f"{folder}/{name}/package.json")), "")


def list_dependencies(task: Task) -> Iterator[Dependency]:
    given = "".join(list_package_imports(find_begun_code(task, "javascript"), task.tests))
    for name in list_packages(given + task.tests):
        if not find_package_folder(name):
            remedy = f"npm install --global --prefix /usr/local {name}, or name its node_modules folder in NODE_PATH"
            yield Dependency(f"the package {name}", suggest_installation(name) if name == "lodash" else remedy)
    for name in jest.list_lacking(task.tests) if jest.uses_jest(task.tests) else ():
        if name == "expect(…).to":
            yield Dependency("chai's expect", 'import it in the tests: const { expect } = require("chai")')
        else:
            remedy = "check it in another way (docs/reference/languages.md), or make tasks of the project: data mine"
            yield Dependency(f"their runner's {name}", remedy)
