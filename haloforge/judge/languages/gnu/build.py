"""Build C and C++ with compilers that take gcc's options: gcc, clang, and gcc for Windows (mingw-w64).

Also finds the non-standard headers that tests include.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from functools import partial

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.languages.gnu import harness
from haloforge.judge.languages.gnu.precompiled import UNORDERED_HEADERS, find_leading_headers
from haloforge.judge.verifiers.builds import PROGRAM_FILE, Build, Dependency, Language, Preamble, Unit, find_begun_code
from haloforge.judge.verifiers.toolchain import find_lenient_flags, find_linker_flags, find_tool_path, has_tool

_MAIN = re.compile(r"\b(?:w?main|w?WinMain)\s*\)?\s*\(|^[ \t]*#[ \t]*define[ \t]+\w+[ \t]+main[ \t]*$", re.M)
"""An entry point (main, wmain, WinMain or wWinMain), or a macro that expands to `main`."""

# -O1 costs no more than -O0 here; errors past the third only cost time.
_GCC_FLAGS = ("-O1", "-fmax-errors=3", "-fno-diagnostics-show-caret", "-fdiagnostics-color=never")
_CLANG_FLAGS = ("-O1", "-ferror-limit=3", "-fno-caret-diagnostics", "-fno-color-diagnostics")
_STANDARD = {"c": "-std=gnu17", "cpp": "-std=gnu++20"}
_HEADER = {"c": "c-header", "cpp": "c++-header"}
_PRECOMPILE_SAFE_FLAG = re.compile(
    r"-(?:std=[\w+]+|O\w*|g\d?|[DU]\w+(?:=\w*)?|W(?![lap],)[\w=+-]*|pthread|m\w+(?:=[\w.-]+)?)"
)
"""Flags that neither change the header search nor load code. Any other flag turns precompiled headers off."""
_WARNING_FLAG = re.compile(r"-W(?![lap],|no-)|--?pedantic")
# Fails if the program defines a listed symbol. The symbol table also shows those made by a label, alias or assembly.
_SYMBOL_CHECK_SCRIPT = (
    "nm --defined-only {program} > {names}.nm || exit 3; "
    'found=$(sed "s/^.* //; s/[.].*//" {names}.nm | grep -m1 -xFf {names}) || exit 0; '
    'echo "error: {refused} $found()" >&2; exit 1'
)
WINE = "wine"
_MINGW = "x86_64-w64-mingw32-"
# These must follow the source file, or nothing is linked from them. Together they cost 4 ms.
# The libraries that gcc links by default are not listed.
_WINDOWS_LIBRARIES = tuple(
    f"-l{name}"
    for name in (
        "ntdll", "ws2_32", "gdi32", "ole32", "oleaut32", "uuid", "psapi", "iphlpapi", "netapi32", "wininet", "winhttp",
        "crypt32", "bcrypt", "dbghelp", "version", "winmm", "shlwapi", "wtsapi32", "userenv", "comdlg32", "setupapi",
        "rpcrt4",
    )
)  # fmt: skip
_DIRECTIVE = re.compile(r"^[ \t]*#[ \t]*(?:(if)|(endif)|include[ \t]*([<\"][^>\"\n]+[>\"]))", re.M)
_COMMENT = re.compile(r"/\*.*?\*/", re.S)
_DEBIAN_PACKAGES = {"boost": "libboost-dev", "openssl": "libssl-dev", "gtest": "libgtest-dev", "gmp.h": "libgmp-dev"}


def has_main(code: str) -> bool:
    return bool(_MAIN.search(mask_literals(harness.join_lines(code), "cpp")))


def build(source: str, compiler: str, unit: Unit) -> Build:
    """Return the commands that build the unit as `source`, which is c or cpp."""
    flags = _CLANG_FLAGS if compiler.startswith("clang") else _GCC_FLAGS
    lenient = find_lenient_flags(find_tool_path(compiler)) if source == "c" else ()
    argv = (compiler, _STANDARD[source], *flags, *lenient, *_choose_warnings(unit), *unit.cflags)

    preamble = None
    if all(map(_PRECOMPILE_SAFE_FLAG.fullmatch, unit.cflags)):
        headers = find_leading_headers(unit.files.get(unit.main, ""))
        if headers:
            preamble = Preamble((*argv, "-x", _HEADER[source]), headers)

    if unit.by_output and not any("ONLINE_JUDGE" in flag for flag in unit.cflags):
        # Not in the preamble's flags: the macro changes no header, and each header set is precompiled only once.
        argv += ("-DONLINE_JUDGE",)

    if unit.check_only:
        argv += ("-fsyntax-only", unit.main)
    elif not unit.link:
        argv += ("-o", PROGRAM_FILE, unit.main, "-c")
    else:
        argv += _choose_linker_flags(compiler, unit.cflags)
        argv += ("-o", PROGRAM_FILE, unit.main, *_choose_libraries(source, compiler))
    commands: tuple[tuple[str, ...], ...] = (argv,)

    # An answer must not define library functions that the tests rely on. A static program always defines them.
    is_linked = unit.link and not unit.check_only
    is_static = any("static" in flag for flag in unit.cflags)
    if unit.entry and is_linked and not is_static:
        names = harness.name_symbols_file(unit.entry)
        script = _SYMBOL_CHECK_SCRIPT.format(program=PROGRAM_FILE, names=names, refused=harness.REFUSAL_TEXT)
        commands += (("sh", "-c", script),)
    return Build(commands, preamble=preamble)


def asks_for_warnings(cflags: Sequence[str]) -> bool:
    return any(map(_WARNING_FLAG.match, cflags))


def _choose_warnings(unit: Unit) -> tuple[str, ...]:
    """Return the warning flags that we add. `-w` cancels the row's flags wherever it stands, even `-Werror`."""
    if asks_for_warnings(unit.cflags):
        return ("-w",) if unit.entry else ()
    return ("-Wall", "-Wextra") if unit.warn else ("-w",)


def _choose_linker_flags(compiler: str, cflags: tuple[str, ...]) -> tuple[str, ...]:
    if compiler.startswith(_MINGW):  # a Windows program cannot find the compiler's libraries at run time
        return ("-static",) if has_tool(WINE) else ()

    names_linker = any("-fuse-ld" in flag for flag in cflags)
    return () if names_linker else find_linker_flags(find_tool_path(compiler))


def _choose_libraries(source: str, compiler: str) -> tuple[str, ...]:
    if compiler.startswith(_MINGW):
        return _WINDOWS_LIBRARIES
    return ("-lm",) if source == "c" else ()


def _make_language(name: str, compiler: str) -> Language:
    windows = compiler.startswith(_MINGW)
    return Language(
        name=name,
        tools=(compiler,),
        build=partial(build, "c" if name == "c" else "cpp", compiler),
        has_entry=has_main,
        run=(WINE, f"{PROGRAM_FILE}.exe") if windows else (f"./{PROGRAM_FILE}",),
        drive=None if windows else harness.drive,
        asks_for_warnings=asks_for_warnings,
        list_dependencies=list_dependencies,
        kinds=() if windows else ("append_main",),
        smallest="int main(void) { return 0; }\n",
    )


def list_dependencies(task: Task) -> Iterator[Dependency]:
    """Yield the non-standard headers outside any #if. The prompt's count too, because every answer gets them."""
    code = _COMMENT.sub("", f"{find_begun_code(task, 'cpp')}\n{task.tests}")
    depth = 0
    for opens, closes, header in _DIRECTIVE.findall(code):
        if opens:
            depth += 1
        elif closes:
            depth -= 1
        elif not depth and header[1:-1] not in UNORDERED_HEADERS:
            yield _describe_header(header)


def _describe_header(header: str) -> Dependency:
    """Return the dependency on `header`, which is given with its quotes or angle brackets."""
    library = header[1:-1].partition("/")[0]
    command = f" (apt-get install {_DEBIAN_PACKAGES[library]})" if library in _DEBIAN_PACKAGES else ""
    remedy = (
        f"install it{command}, or name its folder in the row's cflags (-I) and in verifier.mounts; the answer itself "
        "needs no #include"
    )
    probe = f"#if !__has_include({header})\n#error\n#endif\nint main(void) {{ return 0; }}\n"
    return Dependency(header, remedy, probe)


GCC = {"c": _make_language("c", "gcc"), "cpp": _make_language("cpp", "g++")}
CLANG = {"c": _make_language("c", "clang"), "cpp": _make_language("cpp", "clang++")}
MINGW = {
    "cpp-windows": _make_language("cpp-windows", f"{_MINGW}g++"),
    "c": _make_language("c", f"{_MINGW}gcc"),
    "cpp": _make_language("cpp", f"{_MINGW}g++"),
}
TOOLCHAINS = {"gcc": GCC, "clang": CLANG, "mingw": MINGW}
