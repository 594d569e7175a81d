"""Builds programs in sandboxes, as their `Language` record describes, and checks whether a toolchain works at all.

A sample can forge compiler messages. So if a failed build's output blames the toolchain, that is verified by building
a minimal program.
"""

from __future__ import annotations

import re
import shlex
import signal
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, replace

from haloforge.core.errors import SandboxFault
from haloforge.core.records import Task
from haloforge.judge import sandbox
from haloforge.judge.answers.assemble import SOURCE_FILES
from haloforge.judge.languages.gnu.precompiled import PrecompiledHeaders
from haloforge.judge.sandbox import MIB, Limits, Outcome, Sandbox
from haloforge.judge.verifiers.base import make_printable
from haloforge.judge.verifiers.builds import (
    LIBRARY_FILE,
    Build,
    Dependency,
    Language,
    Preamble,
    ServerBuild,
    Unit,
    resolve_command,
    run_in_sandbox,
)
from haloforge.judge.verifiers.builds.compile_servers import CompileServerPool
from haloforge.judge.verifiers.harness import UnsupportedTests
from haloforge.judge.verifiers.limits import compute_wall_limit_s, retry_if_idle
from haloforge.judge.verifiers.toolchain import has_tool, list_tool_folders

OpenSandbox = Callable[..., AbstractContextManager[Sandbox]]
"""(files, limits, mounts, flavour=…) → a sandbox."""

_LIMITS = Limits(memory_bytes=1536 * MIB, output_bytes=32 * MIB, processes=32, disk_bytes=128 * MIB)
_BLAMES_THE_TOOLCHAIN = re.compile(
    r"cannot exec|trying to exec|Killed signal|temporarily unavailable|installation problem|linker .{1,40}not found"
    r"|cannot find .?ld\b|could not exec"
    r"|can't find crate for .(?:std|core)|could not import|No space left|cannot allocate memory"
    r"|No such file or directory|could not be found",
    re.I,
)


@dataclass
class BuildResult:
    failed_run: Outcome | None = None
    """The outcome of the failed command, or None if the build succeeded."""
    warnings: bytes = b""
    """The compiler's warnings, if they are penalised."""
    cpu_s: float = 0.0
    run: tuple[str, ...] = ()
    """See `Build.run`."""

    @property
    def error(self) -> str:
        """The output of the failed command."""
        failed = self.failed_run
        return make_printable(failed.stderr) or make_printable(failed.stdout) if failed else ""

    @property
    def blames_the_toolchain(self) -> bool:
        failed = self.failed_run
        killed = failed is not None and failed.signal == signal.SIGKILL and not failed.ended_by
        return killed or bool(_BLAMES_THE_TOOLCHAIN.search(self.error))


class Builder:
    """Builds programs for one verifier, which supplies the sandboxes. Thread-safe."""

    def __init__(self, cpu_s: float, *, warn: bool = False, allow_weak: bool = False) -> None:
        """`cpu_s` is the limit of each command; with `warn`, the compiler's warnings are collected."""
        self.limits = replace(_LIMITS, cpu_s=cpu_s, wall_s=compute_wall_limit_s(cpu_s))
        self.headers = PrecompiledHeaders()
        self._warn = warn
        self._allow_weak = allow_weak
        self._compile_servers: dict[object, CompileServerPool] = {}
        self._probes: dict[tuple[str, str, str], str] = {}
        """(language, program, cflags) → why it does not build, or ""."""

    @contextmanager
    def build(
        self, open_sandbox: OpenSandbox, language: Language, unit: Unit, commands: Sequence[Sequence[str]] = ()
    ) -> Iterator[tuple[Sandbox, BuildResult]]:
        """Build `unit` in a fresh sandbox, and yield the sandbox and the result, even if the build failed.

        Args:
            commands: build commands that replace the language's own.
        """
        build = language.build(unit)
        built = BuildResult(run=build.run)
        sources = {**build.files, **unit.files}
        files: Mapping[str, str | bytes] = sources
        preamble = None if commands else build.preamble
        server = None if commands else build.resident
        commands = commands or build.commands

        # A compile server, if there is one, does the build in place of the commands.
        if server and not self._warn:
            server_files = self._ask_compile_server(server, sources, built)
            if server_files is not None:
                commands = ()
                files = server_files

        if build.library:
            library = self.headers.require_library(build.library, open_sandbox)
            commands = [[library if word == LIBRARY_FILE else word for word in argv] for argv in commands]
        preamble = self.headers.ready(preamble, open_sandbox)
        with open_build_sandbox(language, build, files, open_sandbox, self.limits) as build_sandbox:
            for number, argv in enumerate(commands):
                outcome = self._command(build_sandbox, argv, None if number else preamble, built)
                if not outcome.ok:
                    built.failed_run = outcome
                    break
                message = outcome.stderr or outcome.stdout
                if self._warn and (b"warning:" in message or b"warning CS" in message):
                    built.warnings += message
            yield build_sandbox, built

    def _command(
        self, build_sandbox: Sandbox, argv: Sequence[str], preamble: Preamble | None, built: BuildResult
    ) -> Outcome:
        def attempt() -> Outcome:
            if preamble:
                outcome = self.headers.run(build_sandbox, resolve_command(argv), preamble)
            else:
                outcome = run_in_sandbox(build_sandbox, argv)
            built.cpu_s += outcome.cpu_s
            return outcome

        return retry_if_idle(attempt)

    def _ask_compile_server(
        self, server: ServerBuild, files: Mapping[str, str], built: BuildResult
    ) -> dict[str, str | bytes] | None:
        """Build on a compile server. Return the program's files, or None to fall back to the build commands."""
        new_pool = CompileServerPool(server.start, sandbox.level(self._allow_weak))  # starts no server until it is used
        sources = {name: text for name, text in files.items() if name.endswith(server.sources)}
        compiled = self._compile_servers.setdefault(server.start, new_pool).compile(server.arguments, sources)
        if compiled is None:
            return None

        built.cpu_s = compiled.cpu_s
        if compiled.error:
            built.failed_run = Outcome(1, None, b"", compiled.error.encode(), compiled.cpu_s, 0.0, 0, None, "")
        return {**{name: text for name, text in files.items() if name not in sources}, **compiled.files}

    def explain_refused_flags(self, open_sandbox: OpenSandbox, language: Language, task: Task) -> str:
        """Return a reason if the smallest program does not build with the task's `cflags`; else ""."""
        if not task.cflags or not language.smallest or not all(map(has_tool, language.tools)):
            return ""
        message = self._probe(open_sandbox, language, language.smallest, task.cflags)
        return f"cflags {task.cflags!r}, which make every build fail: {message}" if message else ""

    def explain_lacking(self, open_sandbox: OpenSandbox, language: Language, task: Task) -> str:
        """Describe the first dependency of the task's tests that is missing here, with a remedy; else return ""."""
        if not task.tests or not all(map(has_tool, language.tools)):
            return ""
        for dependency in language.list_dependencies(task):
            if self.lacks(open_sandbox, language, task, dependency):
                return f"tests that need {dependency.name}, which is lacking here; {dependency.remedy}"
        return self._explain_broken_framework(open_sandbox, language, task)

    def _explain_broken_framework(self, open_sandbox: OpenSandbox, language: Language, task: Task) -> str:
        """Compile the framework of the task's tests, unless this machine has done so. Return why that fails, or ""."""
        framework = language.find_framework(task)
        if framework is None:
            return ""
        build = language.build(Unit("", {}, cflags=tuple(shlex.split(task.cflags or "")), framework=framework))
        try:
            if build.library:
                self.headers.require_library(build.library, open_sandbox)
        except UnsupportedTests as e:
            return f"tests for {framework.name}, which does not compile here: {e}"
        return ""

    def lacks(self, open_sandbox: OpenSandbox, language: Language, task: Task, dependency: Dependency) -> bool:
        """Whether a build with the task's `cflags` does not find the dependency."""
        cflags = f"{task.cflags or ''} {dependency.flags}".strip()
        return not dependency.probe or bool(self._probe(open_sandbox, language, dependency.probe, cflags))

    def _probe(self, open_sandbox: OpenSandbox, language: Language, program: str, cflags: str) -> str:
        """Return the compiler's message if the program does not build with these flags; else "". It is built once."""
        key = (language.name, program, cflags)
        if key not in self._probes:
            if message := _try_program(language, program, cflags, open_sandbox, self.limits):
                check_toolchain(language, open_sandbox, self.limits)  # the toolchain may be at fault instead
            self._probes[key] = message
        return self._probes[key]

    def close(self) -> None:
        """Stop the compile servers; the next build starts them again."""
        for pool in list(self._compile_servers.values()):
            pool.close()


def open_build_sandbox(
    language: Language, build: Build, files: Mapping[str, str | bytes], open_sandbox: OpenSandbox, limits: Limits
) -> AbstractContextManager[Sandbox]:
    """Open a sandbox in which the commands of `build` find what they need."""
    limits = replace(
        limits, processes=max(limits.processes, language.processes), reserved_bytes=language.reserved_bytes
    )
    return open_sandbox(files, limits, (*build.mounts, *list_tool_folders(language.tools)), flavour=build.flavour)


def check_toolchain(language: Language, open_sandbox: OpenSandbox, limits: Limits) -> None:
    """Raise SandboxFault if the toolchain cannot build the smallest program, MissingTool if it is absent."""
    if not language.smallest:
        return
    message = _try_program(language, language.smallest, "", open_sandbox, limits)
    if message:
        raise SandboxFault(f"{language.tools[0]} is broken on this node: {message}")


def _try_program(language: Language, program: str, cflags: str, open_sandbox: OpenSandbox, limits: Limits) -> str:
    """Return the compiler's message if it cannot build the program with these flags; else "". Raises MissingTool."""
    name = SOURCE_FILES[language.name]
    build = language.build(Unit(name, {name: program}, cflags=tuple(shlex.split(cflags))))
    with open_build_sandbox(language, build, {name: program, **build.files}, open_sandbox, limits) as opened:
        for argv in build.commands:
            outcome = run_in_sandbox(opened, argv)
            if not outcome.ok:
                return (
                    make_printable(outcome.stderr or outcome.stdout)
                    or f"{argv[0]} ended with exit code {outcome.exit_code}"
                )
    return ""
