"""JavaScript runs as it is. TypeScript is translated first, by a compile server (compile.js).

Types are checked if the task has `cflags`, such as `--strict`, or no tests.
"""

from __future__ import annotations

from dataclasses import replace
from functools import partial

from haloforge.judge.languages.node import harness
from haloforge.judge.languages.node.dependencies import list_dependencies
from haloforge.judge.languages.node.modules import is_module
from haloforge.judge.languages.node.tools import find_typescript, read_script
from haloforge.judge.verifiers.builds import (
    MEMORY_MB,
    Build,
    CompilerServer,
    Language,
    ServerBuild,
    Unit,
    show_to_sandbox,
)
from haloforge.judge.verifiers.toolchain import find_tool_path, list_tool_folders

_NO_CONFIG = "--openssl-config=/dev/null"
"""Without namespaces, the host's OpenSSL config is visible but unreadable, which Node treats as an error."""
_RUN = ("node", _NO_CONFIG, f"--max-old-space-size={MEMORY_MB}", "--stack-size=60000", "--v8-pool-size=1")
"""Node would take its heap from the machine's memory, recurse only 10,000 calls deep, and start four more threads."""


def build_javascript(unit: Unit) -> Build:
    checked, run, files = harness.ANSWER if unit.entry else unit.main, unit.main, {}
    if not unit.entry and is_module(unit.files.get(unit.main, "")):
        checked = run = "main.mjs"
        files = {run: unit.files[unit.main]}
    commands = () if unit.checks_by_running else (("node", _NO_CONFIG, "--check", checked),)
    return _add_packages(Build(commands, files, run=(*_RUN, run)), unit)


def build_typescript(unit: Unit) -> Build:
    checks_types = bool(unit.cflags) or not (unit.entry or unit.by_output)
    sources = sorted(name for name in unit.files if name.endswith(".ts"))
    arguments = ("check" if checks_types else "translate", *unit.cflags, *sources)
    is_esm = not unit.entry and is_module(unit.files.get(unit.main, ""), only_if_awaiting=True)
    arguments += ("--module", "esnext") if is_esm else ()
    build = Build(
        (("node", _NO_CONFIG, "compile.js", find_typescript(), *arguments),),
        {"compile.js": read_script("compile.js")},
        resident=ServerBuild(_describe_server, arguments, ".ts"),
        run=(*_RUN, unit.main if unit.entry else "main.mjs" if is_esm else "main.js"),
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
    argv = (find_tool_path("node"), _NO_CONFIG, "--max-old-space-size=700", "compile.js", find_typescript())
    return CompilerServer({"compile.js": read_script("compile.js")}, argv, list_tool_folders(("node", "tsc")), 2000)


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
