"""The record that describes a C or C++ test framework, and the interface that its reporter implements."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from haloforge.judge.languages.record import KnownTool

INTERFACE = """
#ifdef __cplusplus
extern "C" {
#endif
typedef void (*haloforge_reporter)(const char *event, const char *test);
void haloforge_watch(haloforge_reporter);
int haloforge_run(int argc, char **argv);
#ifdef __cplusplus
}
#endif
"""
"""What the harness calls in a framework's library."""


def _call_runner(tests: str, mask: str) -> str:
    # The semicolon parts main from a macro call before it.
    return f"{tests}\n;\nint main(int argc, char **argv) {{ return haloforge_run(argc, argv); }}\n"


@dataclass(frozen=True, slots=True)
class Framework:
    """A test framework. It is compiled once into a library, together with a reporter."""

    name: str
    header: str
    """Pattern of the names by which tests include it."""
    system_header: str
    """The header to use if the tests include it by a name that does not exist here."""
    package: KnownTool
    macros: str
    """Pattern of its macros. An answer that defines or undefines one does not compile."""
    private_names: tuple[str, ...]
    """Its namespaces or state, which an answer cannot refer to."""
    reporter: str
    """Code that follows the header in the library, and defines `haloforge_run`, which runs all tests.

    It calls `report(event, test)`: with "planned" once for each test that is to run, with "started" before the test,
    and with "passed" or "failed" after it. A skipped test has failed.
    """
    implementation: str = ""
    """Code that precedes the header in the library, such as the macro that makes it define its functions."""
    declarations: str = ""
    """Code that follows the header in the tests."""
    settings: str = ""
    """Pattern of the macros by which tests configure it."""
    files: tuple[str, ...] = ()
    """Its files, the header first, if a task brings it along. Each is a glob pattern for the end of a path."""
    sources: str = ""
    """Code that includes its source files, if a task brings them along. They take the place of `libraries`."""
    libraries: tuple[str, ...] = ()
    """The linker's flags for an installed copy."""
    link_flags: tuple[str, ...] = ()
    """The linker's flags for any copy."""
    add_main: Callable[[str, str], str] = _call_runner
    """Gets tests without a main function, and the same with their literals masked. Returns them with one."""
    works_in_c: bool = False
    unsupported: tuple[tuple[str, str], ...] = ()
    """Headers of its add-ons that the reporter cannot follow, each with what to write instead."""
