"""Build C# with the .NET SDK if it is installed, else with mono. Also finds the namespaces that tests depend on."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from haloforge.core.errors import MissingTool
from haloforge.core.records import Task
from haloforge.judge.answers.lexing import find_declarations, find_scope_name, mask_literals
from haloforge.judge.languages.csharp import harness
from haloforge.judge.languages.csharp.compile_server import describe_server
from haloforge.judge.verifiers.builds import Build, Dependency, Language, ServerBuild, Unit, find_begun_code
from haloforge.judge.verifiers.toolchain import find_installed_tool, find_tool_path

_DECLARATION = re.compile(
    r"(?:global\s+)?using\b(?!\s*(?:var\b|\())|namespace\b|extern\b|\[|(?:\w+\s+)*(?:delegate|record)\b"
)
"""The start of a top-level item that declares something, as opposed to a top-level statement."""
_COMPILER_GLOB = "sdk/*/Roslyn/bincore/csc.dll"
RESERVED_BYTES = 16 << 30
"""Address space that .NET reserves for code and heap, given the heap limit in DOTNET_VARIABLES."""
# Write-xor-execute maps the code twice, by a call that sandboxes refuse. Without a limit the heap reserves 256 GB.
DOTNET_VARIABLES = ("DOTNET_EnableWriteXorExecute=0", "DOTNET_GCHeapHardLimit=0x20000000", "DOTNET_NOLOGO=1")
_ENV = ("env", *DOTNET_VARIABLES)
_USING = re.compile(r"^[ \t]*using\s+([A-Z][\w.]*)\s*;", re.M)
_ALWAYS_AVAILABLE = re.compile(
    r"System(?:\.(?:Collections(?:\.Generic)?|Linq|Text(?:\.RegularExpressions)?|IO|Numerics|Diagnostics|Globalization"
    r"|Threading(?:\.Tasks)?|Security\.Cryptography))?"
)
_LIBRARY_USAGE_PATTERNS = {
    "KellermanSoftware": r"\bCompareLogic\b",
    "Newtonsoft": r"\bJ(?:sonConvert|Object|Token|Array)\b",
    "FluentAssertions": r"\.Should\(",
    **dict.fromkeys(("NUnit", "Xunit", "Microsoft"), r"(?<![\w.])\w*Assert\.|\[(?:Test\w*|Fact|Theory)\b"),
}
"""A library's root namespace → a pattern that shows that tests use it. Unused ones are dropped from the program."""


def has_main(code: str) -> bool:
    """Return whether the code has a static Main or top-level statements."""
    mask = mask_literals(code, "csharp", directives=True)
    if harness.MAIN_PATTERN.search(mask):
        return True
    for item in find_declarations(mask, "csharp"):
        is_statement = item.head and not find_scope_name(item) and not _DECLARATION.match(item.head)
        if is_statement:
            return True
    return False


def build_by_mono(unit: Unit) -> Build:
    arguments = ("-r:System.Numerics.dll", "-out:program.exe", *_common_flags(unit))
    return Build((("mcs", *arguments),), resident=ServerBuild(describe_server, arguments, ".cs"))


def build_by_sdk(unit: Unit) -> Build:
    compiler, references, config = _sdk(find_tool_path("dotnet"))
    argv = (*_ENV, find_tool_path("dotnet"), compiler, "-noconfig", "-nostdlib", "-out:program.dll", "@references.rsp")
    return Build(((*argv, *_common_flags(unit)),), {"references.rsp": references, "program.runtimeconfig.json": config})


def _common_flags(unit: Unit) -> tuple[str, ...]:
    """Return the flags that both compilers accept. Neither has a check that is quicker than compiling."""
    target = ("-target:exe",) if unit.link else ("-target:library",)
    entry = (f"-main:{unit.entry}",) if unit.entry else ()
    sources = sorted(name for name in unit.files if name.endswith(".cs"))
    warns = unit.warn or any("warnaserror" in flag for flag in unit.cflags)
    return ("-nologo", "-optimize+", f"-warn:{4 if warns else 0}", *target, *entry, *unit.cflags, *sources)


@cache
def _sdk(dotnet: str) -> tuple[str, str, str]:
    """Return the compiler, references and runtime config of the newest SDK beside `dotnet`. Raises MissingTool."""
    root = Path(dotnet).resolve().parent
    compiler = _find_newest(root, _COMPILER_GLOB)
    library = _find_newest(root, "packs/Microsoft.NETCore.App.Ref/*/ref/net*/System.Runtime.dll").parent
    version = library.parent.parent.name
    references = "".join(f'-r:"{path}"\n' for path in sorted(library.glob("*.dll")))
    framework = {"name": "Microsoft.NETCore.App", "version": version}
    properties = {"System.Globalization.Invariant": True}
    options = {"tfm": library.name, "framework": framework, "configProperties": properties}
    return str(compiler), references, json.dumps({"runtimeOptions": options})


def _read_version_numbers(path: Path) -> list[int]:
    return [int(number) for number in re.findall(r"\d+", str(path))]


def _find_newest(root: Path, pattern: str) -> Path:
    paths = sorted(root.glob(pattern), key=_read_version_numbers)
    if not paths:
        raise MissingTool(
            f"the verifier needs the .NET SDK, and {root} has no {pattern}; install the SDK, not a runtime"
        )
    return paths[-1]


def make_row(sdk: bool) -> Language:
    return Language(
        name="csharp",
        tools=("dotnet", "env") if sdk else ("mcs", "mono"),
        build=build_by_sdk if sdk else build_by_mono,
        has_entry=has_main,
        run=(*_ENV, "dotnet", "program.dll") if sdk else ("mono", "program.exe"),
        drive=harness.drive,
        list_dependencies=list_dependencies,
        kinds=("append_main",),
        least_memory_mb=128,
        reserved_bytes=RESERVED_BYTES if sdk else 0,
        smallest="class Smallest { static void Main() { } }\n",
        processes=256,
    )


def has_sdk() -> bool:
    """Return whether the .NET SDK is installed. A runtime alone cannot compile."""
    dotnet = find_installed_tool("dotnet")
    return bool(dotnet) and any(Path(dotnet).resolve().parent.glob(_COMPILER_GLOB))


def list_dependencies(task: Task) -> Iterator[Dependency]:
    """Yield the external namespaces that the tests need.

    A namespace that the prompt mentions may be defined by the answer, so it counts only if it is a known library's.
    """
    mask = mask_literals(task.tests, "csharp")
    for name in dict.fromkeys(_USING.findall(f"{find_begun_code(task, 'csharp')}\n{mask}")):
        root_namespace = name.partition(".")[0]
        if root_namespace in _LIBRARY_USAGE_PATTERNS:
            is_needed = bool(re.search(_LIBRARY_USAGE_PATTERNS[root_namespace], mask))
        elif root_namespace == "System":
            is_needed = not _ALWAYS_AVAILABLE.fullmatch(name)
        else:
            is_needed = name not in task.text and f"namespace {root_namespace}" not in mask
        if is_needed:
            remedy = "install its assembly for the runtime, and name it in the row's cflags (-r:Name.dll)"
            yield Dependency(name, remedy, f"using {name};\nclass Probe {{ static void Main() {{ }} }}\n")


CSHARP = {"csharp": make_row(has_sdk())}
TOOLCHAINS = {"dotnet": CSHARP}
