"""Finds the `#include` lines of C and C++ code, and knows headers and source files by their names."""

from __future__ import annotations

import re
from dataclasses import dataclass
from pathlib import PurePosixPath

from haloforge.judge.answers.lexing import mask_literals

UNORDERED_HEADERS = frozenset(
    """
    algorithm any array atomic barrier bit bitset cassert ccomplex cctype cerrno cfenv cfloat charconv chrono cinttypes
    ciso646 climits clocale cmath codecvt compare complex concepts condition_variable coroutine csetjmp csignal
    cstdalign cstdarg cstdbool cstddef cstdint cstdio cstdlib cstring ctgmath ctime cuchar cwchar cwctype deque
    exception execution expected filesystem format forward_list fstream functional future generator initializer_list
    iomanip ios iosfwd iostream istream iterator latch limits list locale map memory memory_resource mutex new numbers
    numeric optional ostream print queue random ranges ratio regex scoped_allocator semaphore set shared_mutex
    source_location span spanstream sstream stack stacktrace stdexcept stop_token streambuf string string_view strstream
    syncstream system_error thread tuple type_traits typeindex typeinfo unordered_map unordered_set utility valarray
    variant vector version
    assert.h complex.h ctype.h errno.h fenv.h float.h inttypes.h iso646.h limits.h locale.h math.h setjmp.h signal.h
    stdalign.h stdarg.h stdatomic.h stdbool.h stddef.h stdint.h stdio.h stdlib.h stdnoreturn.h string.h tgmath.h
    threads.h time.h uchar.h wchar.h wctype.h
    bits/stdc++.h ext/pb_ds/assoc_container.hpp ext/pb_ds/tree_policy.hpp
    """.split()  # noqa: SIM905
)
"""Standard C and C++ headers, which may come in any order and be repeated, and those that contests use."""
ORDERED_HEADERS = frozenset(
    """
    dirent.h fcntl.h pthread.h sched.h semaphore.h strings.h sys/mman.h sys/resource.h sys/stat.h sys/time.h
    sys/types.h sys/wait.h unistd.h
    aclapi.h bcrypt.h dbghelp.h intrin.h iphlpapi.h lm.h psapi.h sddl.h shellapi.h shlobj.h shlwapi.h
    tchar.h tlhelp32.h wincrypt.h windows.h windowsx.h winhttp.h wininet.h winioctl.h winnt.h winreg.h winsock2.h
    winsvc.h winternl.h ws2tcpip.h wtsapi32.h
    """.split()  # noqa: SIM905
)
"""Headers that may be repeated but must keep their order: windows.h affects what others declare."""
STANDARD_HEADERS = UNORDERED_HEADERS | ORDERED_HEADERS
SOURCE_SUFFIXES = (".c", ".cc", ".cpp", ".cxx")
HEADER_SUFFIXES = (".h", ".hh", ".hpp", ".hxx")
_DIRECTIVE = re.compile(r"^[ \t]*(?P<hash>#)[ \t]*(?P<word>if|endif|include)[ \t]*(?P<file>[<\"][^>\"\n]+[>\"])?", re.M)


@dataclass(frozen=True, slots=True)
class Include:
    spelling: str
    """The file's name with its quotes or angle brackets."""
    start: int
    end: int
    is_conditional: bool
    """Whether it stands inside an `#if`."""

    @property
    def name(self) -> str:
        return self.spelling[1:-1]

    @property
    def path(self) -> PurePosixPath:
        return PurePosixPath(self.name)

    @property
    def is_quoted(self) -> bool:
        return self.spelling.startswith('"')


def list_includes(code: str) -> list[Include]:
    """List the includes of `code` in order, without those in comments."""
    mask = mask_literals(code, "cpp")
    includes = []
    depth = 0
    for directive in _DIRECTIVE.finditer(code):
        if mask[directive.start("hash")] != "#":
            continue
        if directive["word"] == "if":
            depth += 1
        elif directive["word"] == "endif":
            depth -= 1
        elif directive["file"]:
            includes.append(Include(directive["file"], directive.start(), directive.end(), is_conditional=depth > 0))
    return includes


def is_source(name: str) -> bool:
    return name.endswith(SOURCE_SUFFIXES)


def is_header(name: str) -> bool:
    return name.endswith(HEADER_SUFFIXES)
