"""How programs are built and run, in any language.

A `Language` describes one language with one toolchain. Each language's `build.py` defines its own, and rows.py collects
them in a table, so other modules call one a "row". It turns a `Unit` (source files and options) into a `Build`
(commands), which builder.py runs in a sandbox.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.assemble.parts import Assembly
from haloforge.judge.sandbox import Flavour, Limits, Outcome, Sandbox
from haloforge.judge.sandbox.copies import make_readable_copy
from haloforge.judge.verifiers.harness import FrameworkCode, HarnessProgram, HarnessSecret
from haloforge.judge.verifiers.toolchain import Tool, find_tool_path, has_tool, is_readable

PROGRAM_FILE = "program"
"""What every build produces, in the sandbox's folder."""
MEMORY_MB = "{memory_mb}"
"""The placeholder for the memory limit in a run command, for runtimes that must be told their heap size."""
LIBRARY_FILE = "{library}"
"""The placeholder for the path of `Build.library` in a build command."""


@dataclass(frozen=True, slots=True)
class Unit:
    """The source files and options of one build."""

    main: str
    """File with the entry point, or the only one."""
    files: Mapping[str, str]
    """All files in the sandbox, by relative path."""
    link: bool = True
    """False: code without an entry point, built as a unit or library with code generation."""
    check_only: bool = False
    """Types are checked and nothing is built."""
    warn: bool = False
    cflags: tuple[str, ...] = ()
    """The task's own compiler flags, passed after haloforge's."""
    entry: str = ""
    """The prefix of the harness's identifiers, if there is a harness."""
    by_output: bool = False
    """Whether the program is judged by what it prints for its input, as contest judges do it."""
    checks_by_running: bool = False
    """Whether to skip the syntax check, because a run reports syntax errors (see `Language.syntax_error`)."""
    source_file: str = ""
    framework: FrameworkCode | None = None
    """See `HarnessProgram`."""


@dataclass(frozen=True, slots=True)
class Preamble:
    """Code that many units share, and how it is precompiled (gnu/precompiled.py): their first headers, or a library."""

    argv: tuple[str, ...]
    """Compiler, flags and language; the names of a header and of its output follow."""
    headers: tuple[str, ...]
    """Header names, without the angle brackets."""
    code: str = ""
    """Code that follows those headers."""
    files: tuple[tuple[str, str], ...] = ()
    """The name and text of each file that the code includes from its own folder."""


@dataclass(frozen=True, slots=True)
class CompilerServer:
    """A compiler that is kept running (compile_servers.py)."""

    files: Mapping[str, str | bytes]
    argv: tuple[str, ...]
    mounts: tuple[str, ...] = ()
    most_programs: int = 200
    """The number of programs after which the server is restarted."""


@dataclass(frozen=True, slots=True)
class ServerBuild:
    """A build by a compile server."""

    start: Callable[[str], CompilerServer]
    """Returns the server's description for a sandbox level."""
    arguments: tuple[str, ...]
    sources: str
    """The suffix of the files that the server gets. They are not in the program's sandbox."""


@dataclass(frozen=True, slots=True)
class Build:
    """How a unit is built: commands that run in order in the sandbox, until one fails."""

    commands: tuple[tuple[str, ...], ...]
    """Commands in the form that `run_in_sandbox` takes."""
    files: Mapping[str, str] = field(default_factory=dict)
    """What the commands need besides the unit's files; the harness's files of the same name win."""
    mounts: tuple[str, ...] = ()
    """What sandboxes must see besides the host's toolchain folders and `verifier.mounts`."""
    preamble: Preamble | None = None
    """Headers that may be precompiled for the first command, which must accept `-include`."""
    flavour: Flavour | None = None
    """The Python interpreter to preload in the sandbox, if commands are "module:function" calls."""
    resident: ServerBuild | None = None
    """A build by a compile server, which is tried before the commands."""
    run: tuple[str, ...] = ()
    """What runs this program, if that is not the language's usual command."""
    library: Preamble | None = None
    """Code that is compiled once, and that the commands link as LIBRARY_FILE."""


@dataclass(frozen=True, slots=True)
class Language:
    """One language with one toolchain."""

    name: str
    tools: tuple[str, ...]
    """The required tools, the compiler first; a tool is named as on the command line."""
    build: Callable[[Unit], Build]
    has_entry: Callable[[str], bool] = lambda code: True
    """Whether code is a whole program; otherwise it is built as a unit."""
    run: tuple[str, ...] | None = (f"./{PROGRAM_FILE}",)
    """What runs the built program, as `run_in_sandbox` takes it; None: it cannot be run on this machine, only built."""
    only_parsed: bool = False
    """Whether the build only parses, checking neither names nor types; that alone is too weak to train on."""
    drive: Callable[[Program, HarnessSecret], HarnessProgram] | None = None
    """Puts a harness around tests that share the program's process. Raises UnsupportedTests."""
    kinds: tuple[str, ...] = ()
    """The tests_kinds that `drive` knows."""
    list_dependencies: Callable[[Task], Iterable[Dependency]] = lambda task: ()
    """Lists the dependencies of a task's test code that this machine may lack."""
    least_memory_mb: int = 0
    """Resident memory that the runtime itself needs. A lower memory limit is raised to this value."""
    reserved_bytes: int = 0
    """Address space that the compiler and the runtime reserve and do not use."""
    ready: Callable[[], object] | None = None
    """A warm-up for slow first-time work on a node; called before a run."""
    runtime_memory_mb: int = 0
    """Resident memory that a run may use beside a heap of the task's limit."""
    syntax_error: str = ""
    """The text by which a run reports a syntax error. Set if a syntax check costs as much as a run; the check is then
    made only after a run has reported this text."""
    builds_one_file: bool = True
    """Whether the build yields a single file, the last word of `run`. Checkers need that, to move between sandboxes."""
    smallest: str = ""
    """A minimal program that every working toolchain builds, to tell a broken toolchain from a broken sample."""
    processes: int = 32
    """Threads and processes that a run may have at the same time."""
    asks_for_warnings: Callable[[Sequence[str]], bool] = lambda cflags: False
    """Whether a task's flags enable warnings. If so, the program is first built without the harness, which has some."""
    ignores_cflags: tuple[str, ...] = ("files",)
    """The tests_kinds whose build cannot take a task's compiler flags."""
    find_answers_file: Callable[[Task, Probes], Task] | None = None
    """Returns the task with the `code_path` by which its test code includes the answer. Raises UnsupportedTests."""
    check_linking: Callable[[Program, bytes, Callable[[Dependency], bool]], None] | None = None
    """Gets the messages of a failed build, and `Probes.lacks`. Raises UnsupportedTests if the tests are to blame."""
    find_framework: Callable[[Task], FrameworkCode | None] = lambda task: None
    """Returns the framework of a task's test code, if it must be compiled."""

    def here(self) -> Language:
        """Return this row, with `run` set to None if this machine lacks the tool that runs its programs."""
        absent = self.run and _is_tool(self.run[0]) and not has_tool(self.run[0])
        return replace(self, run=None) if absent else self


def run_in_sandbox(sandbox: Sandbox, argv: Sequence[str], stdin: bytes = b"", limits: Limits | None = None) -> Outcome:
    """Run one command of a row in a sandbox. Raises MissingTool.

    Args:
        argv: starts with a tool's name, with "./file" in the sandbox, or with a "module:function" of the sandbox's
            Python. A function gets the remaining words as one argument, joined by zero bytes.
    """
    if ":" in argv[0]:
        return sandbox.call(argv[0], "\0".join(argv[1:]).encode(), limits, stdin=stdin)
    return sandbox.run(resolve_command(argv), stdin, limits)


def resolve_command(argv: Sequence[str]) -> list[str]:
    """Replace the tool's name in `argv` by its path; after `env`, also that of the next tool. Raises MissingTool."""
    tool_indices = [0]
    if argv[0] == "env":  # env NAME=VALUE … TOOL
        tool_indices.append(next(index for index in range(1, len(argv)) if "=" not in argv[index]))

    resolved = list(argv)
    for index in tool_indices:
        if _is_tool(argv[index]):
            resolved[index] = find_tool_path(argv[index])
    return resolved


def _is_tool(word: str) -> bool:
    return "/" not in word and ":" not in word


@dataclass(frozen=True, slots=True)
class Dependency:
    """A package, header or function that tests need beyond the standard library. Its absence is no answer's fault."""

    name: str
    remedy: str
    """How to supply it, or to do without it."""
    probe: str = ""
    """A program that builds only if the dependency is installed; "" if it is known to be lacking."""
    flags: str = ""
    """Compiler flags that the probe needs besides the task's."""


@dataclass(frozen=True, slots=True)
class Probes:
    """Questions about a task's tests that only the compiler can answer."""

    lacks: Callable[[Dependency], bool]
    builds_without_answer: Callable[[Task], bool]


def find_begun_code(task: Task, language: str) -> str:
    """Return the prompt's starter code, whose imports the tests may rely on, or "" if there is none."""
    open_prompt = Assembly(task, language, names=(), as_it_stands=False).find_open_prompt()
    return open_prompt.code if open_prompt else ""


def list_search_path(variable: str) -> Iterator[str]:
    """Return the existing files and folders that an environment variable such as CLASSPATH names by absolute paths."""
    entries = (path.removesuffix("*") for path in os.environ.get(variable, "").split(os.pathsep))
    return (os.path.realpath(path) for path in entries if os.path.isabs(path) and os.path.exists(path))


def show_to_sandbox(path: str) -> str:
    """Return the path by which a sandbox can read a library: its own, or that of a copy. Raises MissingTool."""
    if path.startswith("/usr/") or is_readable(Tool(path, (path,))):
        return path
    folder, name = os.path.split(path)
    return f"{make_readable_copy(folder, [name])}/{name}"
