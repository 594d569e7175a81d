"""JavaScript runs as it is. TypeScript is translated first, by a compile server (compile.js).

Types are checked if the task has `cflags`, such as `--strict`, or no tests.

Also finds the packages that tests import.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import partial

from haloforge.core.records import Task
from haloforge.judge.languages.node import harness, jest
from haloforge.judge.languages.node.modules import is_module, list_package_imports, list_packages
from haloforge.judge.languages.node.tools import find_package_folder, find_typescript, read_script
from haloforge.judge.verifiers.builds import (
    MEMORY_MB,
    Build,
    CompilerServer,
    Dependency,
    Language,
    ServerBuild,
    Unit,
    find_begun_code,
    show_to_sandbox,
)
from haloforge.judge.verifiers.toolchain import find_tool_path, list_tool_folders, suggest_installation

_NO_OPENSSL_CONFIG = "--openssl-config=/dev/null"
"""Without namespaces, the host's OpenSSL config is visible but unreadable, which Node treats as an error."""
_RUN = ("node", _NO_OPENSSL_CONFIG, f"--max-old-space-size={MEMORY_MB}", "--stack-size=60000", "--v8-pool-size=1")
"""By default Node sizes its heap by the machine's memory, recurses only 10,000 calls deep, and starts four workers."""


def build_javascript(unit: Unit) -> Build:
    file_to_check = harness.ANSWER if unit.entry else unit.main
    file_to_run = unit.main
    files = {}
    if not unit.entry and is_module(unit.files.get(unit.main, "")):
        file_to_check = file_to_run = "main.mjs"
        files = {file_to_run: unit.files[unit.main]}
    commands = () if unit.checks_by_running else (("node", _NO_OPENSSL_CONFIG, "--check", file_to_check),)
    return _add_packages(Build(commands, files, run=(*_RUN, file_to_run)), unit)


def build_typescript(unit: Unit) -> Build:
    checks_types = bool(unit.cflags) or not (unit.entry or unit.by_output)
    sources = sorted(name for name in unit.files if name.endswith(".ts"))
    arguments = ("check" if checks_types else "translate", *unit.cflags, *sources)

    main = unit.main if unit.entry else "main.js"
    if not unit.entry and is_module(unit.files.get(unit.main, ""), only_if_awaiting=True):
        arguments += ("--module", "esnext")
        main = "main.mjs"

    build = Build(
        (("node", _NO_OPENSSL_CONFIG, "compile.js", find_typescript(), *arguments),),
        {"compile.js": read_script("compile.js")},
        resident=ServerBuild(_describe_server, arguments, ".ts"),
        run=(*_RUN, main),
    )
    return _add_packages(build, unit)


def _add_packages(build: Build, unit: Unit) -> Build:
    """Extend the build so that its program finds the packages that the tests import."""
    folders = [show_to_sandbox(folder) for folder in unit.files.get(harness.FOLDERS_FILE, "").splitlines()]
    if not folders:
        return build
    mounts = tuple(folder for folder in folders if not folder.startswith("/usr/"))
    return replace(build, mounts=mounts, run=("env", f"NODE_PATH={':'.join(folders)}", *build.run))


def _describe_server(level: str) -> CompilerServer:
    argv = (find_tool_path("node"), _NO_OPENSSL_CONFIG, "--max-old-space-size=700", "compile.js", find_typescript())
    return CompilerServer({"compile.js": read_script("compile.js")}, argv, list_tool_folders(("node", "tsc")), 2000)


def list_dependencies(task: Task) -> Iterator[Dependency]:
    prompt_imports = "".join(list_package_imports(find_begun_code(task, "javascript"), task.tests))
    for name in list_packages(prompt_imports + task.tests):
        if not find_package_folder(name):
            remedy = f"npm install --global --prefix /usr/local {name}, or name its node_modules folder in NODE_PATH"
            yield Dependency(f"the package {name}", suggest_installation(name) if name == "lodash" else remedy)

    if not jest.uses_jest(task.tests):
        return
    for name in jest.list_lacking(task.tests):
        if name == "expect(…).to":
            yield Dependency("chai's expect", 'import it in the tests: const { expect } = require("chai")')
        else:
            remedy = "check it in another way (docs/reference/languages.md), or make tasks of the project: data mine"
            yield Dependency(f"their runner's {name}", remedy)


_make_row = partial(
    Language,
    run=_RUN,
    drive=harness.drive,
    list_dependencies=list_dependencies,
    kinds=("append_main",),
    least_memory_mb=32,
    runtime_memory_mb=96,
    reserved_bytes=16 << 30,
    builds_one_file=False,
    smallest="0;\n",
    processes=64,
)
TOOLCHAINS = {
    "node": {
        "javascript": _make_row(
            "javascript", ("node",), build_javascript, only_parsed=True, syntax_error="SyntaxError"
        ),
        "typescript": _make_row("typescript", ("tsc", "node"), build_typescript),
    }
}
