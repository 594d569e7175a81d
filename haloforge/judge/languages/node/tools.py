"""Locate Node, TypeScript, packages and our scripts. Sandboxes see only these parts of nvm, conda or npm folders."""

from __future__ import annotations

import json
import os
from functools import cache
from pathlib import Path

from haloforge.core.errors import MissingTool
from haloforge.judge.languages.node import PACKAGE_FOLDERS
from haloforge.judge.verifiers.builds import list_search_path
from haloforge.judge.verifiers.toolchain import Tool, ask_tool, find_tool_path, make_tool


@cache
def read_script(name: str) -> str:
    return (Path(__file__).parent / name).read_text("utf-8")


def locate_node(path: str) -> Tool | None:
    executable = ask_tool(path, "-p", "process.execPath")  # also works through a version manager's shim
    if not executable:
        return None
    root = Path(executable).parents[1]
    return make_tool(root, str(Path(executable).relative_to(root)), ["lib"] if (root / "conda-meta").is_dir() else [])


def locate_tsc(path: str) -> Tool | None:
    package = Path(path).resolve().parents[1]
    return make_tool(package, "bin/tsc", ["lib", "package.json"]) if (package / "lib/typescript.js").exists() else None


def find_typescript() -> str:
    """Return the path of typescript.js, the module that `tsc` runs. Raises MissingTool."""
    module = Path(find_tool_path("tsc")).resolve().parents[1] / "lib/typescript.js"
    if not module.exists():
        raise MissingTool(f"the verifier needs {module}, which TypeScript 4 to 6 have; install one of them")
    return str(module)


def find_package_folder(name: str) -> str:
    """Return the NODE_PATH or system folder that has the package, or ""."""
    folders = (*list_search_path("NODE_PATH"), *PACKAGE_FOLDERS)
    return next((folder for folder in folders if os.path.isfile(f"{folder}/{name}/package.json")), "")


def read_tsc_version(path: str) -> str:
    return json.loads((Path(path).resolve().parents[1] / "package.json").read_bytes())["version"]
