"""Build Go programs by calling the compiler and the linker directly (compiler.py).

Also finds the packages that tests import. A project's packages are listed in its go.mod, which project.py reads.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages.go import harness, project
from haloforge.judge.languages.go.compiler import find_toolchain
from haloforge.judge.languages.go.harness import ONLY_STANDARD
from haloforge.judge.languages.go.source import list_imports, read_package_name
from haloforge.judge.verifiers.builds import Build, Dependency, Language, Unit, find_begun_code
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret

_PACKAGE_MAIN = re.compile(r"(?:^|;)[ \t]*package\s+main\b", re.M)
_FUNC_MAIN = re.compile(r"(?:^|[;}])[ \t]*func\s+main\s*\(\s*\)", re.M)


def has_main(code: str) -> bool:
    mask = mask_literals(code, "go")
    return bool(_PACKAGE_MAIN.search(mask) and _FUNC_MAIN.search(mask))


def build(unit: Unit) -> Build:
    """Compile, and link if there is a main. Go has no warnings, and no check that is quicker than compiling."""
    go = find_toolchain()
    compile_command = go.compile("main" if unit.link else "unit", "main.a", [unit.main], flags=unit.cflags)
    commands = (compile_command,) if unit.check_only or not unit.link else (compile_command, go.link("main.a"))
    return Build(commands, go.configs(), go.mounts)


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    return (project if program.layout is Layout.PROJECT else harness).drive(program, secret)


def list_dependencies(task: Task) -> Iterator[Dependency]:
    """Yield the non-standard packages that the tests need. Their paths start with a host name, which has a dot."""
    imports = list_imports(task.tests)
    for path in list_imports(find_begun_code(task, "go")):
        package = path.rpartition("/")[2]
        if f"{package}." in task.tests:
            imports.add(path)

    non_standard = sorted(path for path in imports if "." in path.partition("/")[0])
    has_test_file = get_kind(task).layout is Layout.TEST_FILE
    imports_answer = has_test_file and read_package_name(task.tests).endswith("_test")
    if len(non_standard) > imports_answer:  # an external test package may import one path: the answer's
        yield Dependency(" or ".join(non_standard), ONLY_STANDARD)


GO = {
    "go": Language(
        name="go",
        tools=("go",),
        build=build,
        has_entry=has_main,
        drive=drive,
        ignores_cflags=("files", "go_test", "append_go_test", "append_main"),
        list_dependencies=list_dependencies,
        kinds=("go_test", "append_go_test", "append_main", "files"),
        ready=find_toolchain,
        least_memory_mb=512,
        smallest="package main\n\nfunc main() {}\n",
        processes=256,
    )
}
TOOLCHAINS = {"go": GO}
