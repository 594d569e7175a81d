"""Java: compiled by a compile server (Server.java), and run in a JVM of its own."""

from __future__ import annotations

from haloforge.judge.languages.java import harness
from haloforge.judge.languages.java.dependencies import list_dependencies
from haloforge.judge.languages.java.source import find_main_class, fit_any_file
from haloforge.judge.languages.java.tools import find_jdk_program, list_junit_jars, list_settings
from haloforge.judge.verifiers.builds import (
    MEMORY_MB,
    Build,
    CompilerServer,
    Language,
    ServerBuild,
    Unit,
    show_to_sandbox,
)
from haloforge.judge.verifiers.toolchain import list_tool_folders

_JVM = (
    "-XX:+UseSerialGC",
    "-XX:-UsePerfData",
    "-XX:-MaxFDLimit",
    "-XX:ActiveProcessorCount=2",
    "-Dfile.encoding=UTF-8",
)
"""Flags that keep the thread count low on any machine, and turn off what a sandbox would refuse."""
_COMPILER_JVM = (*_JVM, "-XX:TieredStopAtLevel=1", "-Xmx600m", "-Xss16m")
_FLAGS = ("-d", ".", "-sourcepath", "none", "-proc:none", "-encoding", "UTF-8", "-Xmaxerrs", "3")
_INLINE_CONCAT = "-XDstringConcat=inline"
"""Without this flag, a run's first string concatenation costs 20 ms."""
_SOURCE = "Program.java"


def build(unit: Unit) -> Build:
    code = unit.files.get(unit.main, "")
    files = {} if unit.entry else {_SOURCE: fit_any_file(code)}

    uses_junit = any("org.junit" in text for text in unit.files.values())
    jars = [show_to_sandbox(jar) for jar in unit.files.get(harness.JARS_FILE, "").splitlines()]
    mounts = [jar for jar in jars if not jar.startswith("/usr/")]
    junit_jars = list_junit_jars() if uses_junit else ()
    classpath = ("-cp", ":".join([".", *junit_jars, *jars]))

    sources = [name for name in files or unit.files if name.endswith(".java")]
    arguments = (*_FLAGS, _INLINE_CONCAT, *_choose_warnings(unit), *classpath, *unit.cflags, *sources)
    heap = (f"-Xmx{MEMORY_MB}m", "-Xss64m", "-Dstdout.encoding=UTF-8")
    main = ("-ea", f"p{unit.entry}.{unit.entry}") if unit.entry else (find_main_class(code),)
    javac = (find_jdk_program("javac"), *(f"-J{flag}" for flag in _COMPILER_JVM), *arguments)
    return Build(
        commands=(javac,),
        files=files,
        mounts=(*list_settings(), *mounts),
        resident=None if mounts else ServerBuild(_describe_server, arguments, ".java"),
        run=(find_jdk_program("java"), *_JVM, *heap, *classpath, *main),
    )


def _choose_warnings(unit: Unit) -> tuple[str, ...]:
    if "-Werror" in unit.cflags:
        return ("-Xlint:-path,-auxiliaryclass",)  # these two would warn about our own file layout
    return ("-Xlint:all",) if unit.warn else ("-nowarn",)


def _describe_server(level: str) -> CompilerServer:
    argv = (find_jdk_program("java"), *_COMPILER_JVM, "Server.java")
    mounts = (*list_settings(), *list_tool_folders(["javac"]))
    return CompilerServer({"Server.java": harness.read_source("Server.java")}, argv, mounts, 2000)


TOOLCHAINS = {
    "java": {
        "java": Language(
            name="java",
            tools=("javac",),
            build=build,
            has_entry=lambda code: bool(find_main_class(code)),
            run=("bin/java",),  # a placeholder: `build` sets the JDK's real path
            drive=harness.drive,
            list_dependencies=list_dependencies,
            kinds=("append_main",),
            least_memory_mb=32,
            runtime_memory_mb=128,
            reserved_bytes=16 << 30,
            builds_one_file=False,
            smallest="class Smallest { }\n",
            processes=64,
        )
    }
}
