"""Build C and C++ with compilers that take gcc's options: gcc, clang, and gcc for Windows (mingw-w64)."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from functools import partial

from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.languages.gnu import dependencies, harness, linking
from haloforge.judge.languages.gnu.layout import ANSWER_FOLDER
from haloforge.judge.languages.gnu.macros import join_lines
from haloforge.judge.languages.gnu.precompiled import find_leading_headers
from haloforge.judge.verifiers.builds import LIBRARY_FILE, PROGRAM_FILE, Build, Language, Preamble, Unit
from haloforge.judge.verifiers.toolchain import find_lenient_flags, find_linker_flags, find_tool_path, has_tool

_MAIN = re.compile(r"\b(?:w?main|w?WinMain)\s*\)?\s*\(|^[ \t]*#[ \t]*define[ \t]+\w+[ \t]+main[ \t]*$", re.M)
"""An entry point (main, wmain, WinMain or wWinMain), or a macro that expands to `main`."""

# -O1 costs no more than -O0 here; errors past the third only cost time.
_GCC_FLAGS = ("-O1", "-fmax-errors=3", "-fno-diagnostics-show-caret", "-fdiagnostics-color=never")
_CLANG_FLAGS = ("-O1", "-ferror-limit=3", "-fno-caret-diagnostics", "-fno-color-diagnostics")
_STANDARD = {"c": "-std=gnu17", "cpp": "-std=gnu++20"}
_SOURCE = {"c": "c", "cpp": "c++"}
_HEADER = {"c": "c-header", "cpp": "c++-header"}
_LOCAL_FOLDERS = ("-iquote", ANSWER_FOLDER, "-iquote", ".")
"""Lets the answer's files, the task's and its framework's include each other."""
_PRECOMPILE_SAFE_FLAG = re.compile(
    r"-(?:std=[\w+]+|O\w*|g\d?|[DU]\w+(?:=\w*)?|W(?![lap],)[\w=+-]*|pthread|m\w+(?:=[\w.-]+)?)"
)
"""Flags that neither change the header search nor load code. Any other flag turns precompiled headers off."""
_LINK_FLAG = re.compile(r"-[lL].+|-Wl,.+|[^-].*\.(?:a|o|lib|so(?:\.\d+)*|c|cc|cpp|cxx)")
"""Flags for the command that links. Further source files are among them, because `-c` compiles only one."""
_WARNING_FLAG = re.compile(r"-W(?![lap],|no-)|--?pedantic")
# Fails if the program defines a listed symbol. The symbol table also shows those made by a label, alias or assembly.
# Unless it is given a plugin, nm loads all installed ones, and LLVM's takes 30 ms. Not every nm has that option.
_SYMBOL_CHECK_SCRIPT = (
    "nm --plugin /dev/null --defined-only {program} > {names}.nm 2> /dev/null "
    "|| nm --defined-only {program} > {names}.nm || exit 3; "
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


def has_main(code: str) -> bool:
    return bool(_MAIN.search(mask_literals(join_lines(code), "cpp")))


def build(source: str, compiler: str, unit: Unit) -> Build:
    """Return the commands that build the unit as `source`, which is c or cpp."""
    compile_flags, link_flags = _split_flags(unit.cflags)
    argv = _write_compile_command(source, compiler, unit, _choose_warnings(unit), compile_flags)
    preamble = _choose_preamble(source, argv, unit, compile_flags)

    # These flags change no header of the preamble, and without them each set of headers is precompiled only once.
    if unit.by_output and not any("ONLINE_JUDGE" in flag for flag in unit.cflags):
        argv += ("-DONLINE_JUDGE",)
    if unit.framework or any(name.startswith(f"{ANSWER_FOLDER}/") for name in unit.files):
        argv += _LOCAL_FOLDERS

    if unit.check_only:
        return Build(((*argv, "-fsyntax-only", unit.main),), preamble=preamble)
    if not unit.link:
        return Build(((*argv, "-o", PROGRAM_FILE, unit.main, "-c"),), preamble=preamble)

    if unit.framework:
        link_flags = (LIBRARY_FILE, *link_flags, *unit.framework.link_flags)
    linking = (*_choose_linker_flags(compiler, unit.cflags), "-o", PROGRAM_FILE)
    libraries = _choose_libraries(source, compiler, link_flags)
    commands = [(*argv, *linking, unit.main, *libraries)]
    if unit.source_file:
        # The source file gets neither the tests' preamble, nor the `-w` that their harness needs.
        main_object = harness.name_object_file(unit.entry)
        warnings = _choose_warnings(replace(unit, entry=""))
        source_argv = _write_compile_command(source, compiler, unit, warnings, compile_flags)
        commands = [
            (*argv, "-o", main_object, unit.main, "-c"),
            (*source_argv, *_LOCAL_FOLDERS, *linking, unit.source_file, main_object, *libraries),
        ]

    # An answer must not define library functions that the tests rely on. A static program always defines them.
    if unit.entry and not any("static" in flag for flag in unit.cflags):
        names = harness.name_symbols_file(unit.entry)
        script = _SYMBOL_CHECK_SCRIPT.format(program=PROGRAM_FILE, names=names, refused=harness.REFUSAL_TEXT)
        commands.append(("sh", "-c", script))

    if not unit.framework:
        return Build(tuple(commands), preamble=preamble)
    library_flags = tuple(flag for flag in compile_flags if not _WARNING_FLAG.match(flag))
    library_argv = _write_compile_command(source, compiler, unit, ("-w",), library_flags)
    library = Preamble((*library_argv, "-c", "-x", _SOURCE[source]), (), unit.framework.library, unit.framework.files)
    return Build(tuple(commands), files=dict(unit.framework.files), preamble=preamble, library=library)


def _write_compile_command(
    source: str, compiler: str, unit: Unit, warnings: tuple[str, ...], row_flags: tuple[str, ...]
) -> tuple[str, ...]:
    """Return the compiler and its flags. The row's come last, so that they override ours."""
    flags = _CLANG_FLAGS if compiler.startswith("clang") else _GCC_FLAGS
    lenient = find_lenient_flags(find_tool_path(compiler)) if source == "c" else ()
    unoptimised = ("-O0",) if unit.framework else ()  # optimising a framework's macros takes longer than any test
    return (compiler, _STANDARD[source], *flags, *unoptimised, *lenient, *warnings, *row_flags)


def _choose_preamble(source: str, argv: tuple[str, ...], unit: Unit, row_flags: tuple[str, ...]) -> Preamble | None:
    """Return the start of the main file that may be precompiled."""
    header_argv = (*argv, "-x", _HEADER[source])
    if unit.framework:
        return Preamble(header_argv, (), unit.framework.header, unit.framework.files)
    if not all(map(_PRECOMPILE_SAFE_FLAG.fullmatch, row_flags)):
        return None
    headers = find_leading_headers(unit.files.get(unit.main, ""))
    return Preamble(header_argv, headers) if headers else None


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


def _split_flags(cflags: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return the flags for the compiler, and those for the linker.

    The linker's must follow the source file: it takes from a library only what the files before it have asked for.
    """
    compile_flags: list[str] = []
    link_flags: list[str] = []
    words = iter(cflags)
    for word in words:
        if word in ("-l", "-L"):
            link_flags.append(word + next(words, ""))
        elif word == "-Xlinker":
            link_flags += [word, next(words, "")]
        elif word == "-include":
            compile_flags += [word, next(words, "")]
        elif _LINK_FLAG.fullmatch(word):
            link_flags.append(word)
        else:
            compile_flags.append(word)
    return tuple(compile_flags), tuple(link_flags)


def _choose_libraries(source: str, compiler: str, link_flags: tuple[str, ...]) -> tuple[str, ...]:
    if compiler.startswith(_MINGW):
        return (*link_flags, *_WINDOWS_LIBRARIES)

    # A shared library must be found again when the program starts.
    folders = [flag.removeprefix("-L") for flag in link_flags if flag.startswith("-L/")]
    folders += [os.path.dirname(flag) for flag in link_flags if flag.startswith("/") and ".so" in flag]
    search_paths = [f"-Wl,-rpath,{folder}" for folder in folders]
    return (*link_flags, *search_paths, *(("-lm",) if source == "c" else ()))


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
        list_dependencies=dependencies.list_dependencies,
        find_answers_file=None if windows else dependencies.find_answers_file,
        check_linking=linking.check_linking,
        find_framework=dependencies.find_framework_code,
        kinds=() if windows else ("append_main",),
        smallest="int main(void) { return 0; }\n",
    )


GCC = {"c": _make_language("c", "gcc"), "cpp": _make_language("cpp", "g++")}
CLANG = {"c": _make_language("c", "clang"), "cpp": _make_language("cpp", "clang++")}
MINGW = {
    "cpp-windows": _make_language("cpp-windows", f"{_MINGW}g++"),
    "c": _make_language("c", f"{_MINGW}gcc"),
    "cpp": _make_language("cpp", f"{_MINGW}g++"),
}
TOOLCHAINS = {"gcc": GCC, "clang": CLANG, "mingw": MINGW}
