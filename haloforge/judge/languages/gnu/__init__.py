"""C and C++, also for Windows: the languages of gcc, clang and mingw-w64."""

from functools import partial

from haloforge.judge.languages.gnu.frameworks import FRAMEWORKS, write_include_pattern
from haloforge.judge.languages.record import (
    BLOCK_COMMENT,
    DOUBLE_QUOTED,
    SINGLE_QUOTED,
    KnownLanguage,
    KnownTool,
    Syntax,
)

_SYNTAX = Syntax(
    (
        r"//(?:\\\n|[^\n])*",
        BLOCK_COMMENT,
        r"(?P<keep>\b\d[\w.']*)",  # 1'000 is a number
        r"\b(?:u8|[uUL])?R\"(?P<mark>[^()\\\s]{0,16})\(.*?(?:\)(?P=mark)\"|\Z)",
        DOUBLE_QUOTED,
        SINGLE_QUOTED,
    ),
    has_directives=True,
)
_C = r"(?:c|C|ANSI C|gnu c|GNU C)(?:89|90|99|11|17|23)?"
_CPP = r"(?i)c\+\+|\bcpp|\bg\+\+"
_C_FRAMEWORK = write_include_pattern(works_in_c=True)
_CPP_FRAMEWORK = write_include_pattern(works_in_c=False)
_FRAMEWORK_PACKAGES = tuple(framework.package for framework in FRAMEWORKS if framework.package.files)
_make_record = partial(KnownLanguage, syntax=_SYNTAX, toolchains="build:TOOLCHAINS", assembler="assemble:assemble")

RECORDS = (
    _make_record(
        "c",
        "C",
        "main.c",
        also="h c90 c99 c11 c17 c23 gnu-c ansi-c gnuc ansic clang gcc",
        named_by=rf"\b(?:in|using|valid|plain|standard) {_C}(?![\w+#'])|\b{_C} CODE\b|\bgcc\b|\bC(?:89|99|11)\b",
        marks=(
            (6, r"^[ \t]*#[ \t]*include[ \t]*[<\"][\w/]+\.h[>\"]"),
            (3, r"^[ \t]*#[ \t]*(?:define|ifdef|ifndef|undef|pragma)\b"),
            (3, r"\bint\s+main\s*\("),
            (2, r"\b(?:printf|scanf|malloc|free|puts|fgets|strlen|memset)\s*\("),
            (2, r"^(?:static |const |unsigned |struct |long )*(?:int|void|char|double|float|size_t"
                r"|bool)\b\s*\**\s*\w+\s*\("),
            (1, r"->|^[ \t]*struct\s+\w+\s*\{"),
        ),
        rank=6,
        family="cpp",
        tools=(KnownTool("gcc", "gcc libc6-dev", "gcc"), KnownTool("clang", "clang", "clang")),
        twice='#include <stdio.h>\nint main(void) { int n; scanf("%d", &n); printf("%d\\n", FACTOR * n); return 0; }\n',
        stubbing="stubs:C_STUBBING",
        main=_C_FRAMEWORK,
        tests_to_ask_for="an `int main(void)` with `assert`s, which includes <assert.h> and does not repeat the "
        "solution",
    ),
    _make_record(
        "cpp",
        "C++",
        "main.cpp",
        called="c++ g++",
        also="cc cxx hpp hh cplusplus c++11 c++14 c++17 c++20 c++23 cpp11 cpp14 cpp17 cpp20 cpp23 gnu++17 clang++",
        named_by=_CPP,
        marks=(
            (9, r"^[ \t]*#[ \t]*include[ \t]*<(?:bits/stdc\+\+\.h|ext/\w+/?\w*\.hpp|[a-z_]+)>"),
            (9, r"\busing\s+namespace\s+\w"),
            (6, r"\bstd::(?!(?:io|env|collections|fmt|cmp|mem|any|iter|str|slice|ops|ascii|rc|thread|time|fs|process"
                r"|error|num|convert|sync|cell|f32|f64|i32|i64|u32|u64|usize|u8|char|vec|hash|borrow|default|marker)\b)"),
            (6, r"\bc(?:out|in|err)\s*(?:<<|>>)"),
            (5, r"^[ \t]*template\s*<"),
            (5, r"\bnullptr\b|\b(?:static|dynamic|reinterpret|const)_cast\s*<"),
            (5, r"^[ \t]*(?:public|private|protected)\s*:\s*$"),
            (3, r"\b(?:vector|map|set|pair|unordered_map|priority_queue|unique_ptr)\s*<"),
            (3, r"\bauto\s*&{0,2}\s*\[?\w+[\w, ]{0,80}\]?\s*[=:]"),
            (3, r"\b(?:const\s+)?string\s*&|\boperator\s*[<>=+*()\[\]-]+\s*\(|\bdelete(?:\[\])?\s+\w+;"),
        ),
        rank=7,
        tools=(KnownTool("g++", "g++", "gcc-c++"), KnownTool("clang++", "clang", "clang"), *_FRAMEWORK_PACKAGES),
        twice="#include <iostream>\nint main() { int n; std::cin >> n; std::cout << FACTOR * n << std::endl; }\n",
        out_of_memory="std::bad_alloc",
        stubbing="stubs:CPP_STUBBING",
        main=rf"\b(?:int|void|auto|signed)\s+main\s*\(|^main\s*\(|{_CPP_FRAMEWORK}",
        test_code=_CPP_FRAMEWORK,
        exclusive_tests=_CPP_FRAMEWORK,
        tests_to_ask_for="an `int main()` with `assert`s, which includes <cassert> and does not repeat the solution",
        function_end="\n}",
        humaneval_x={"tests_kind": "append_main"},
        multipl_e={"tests_kind": "append_main"},
    ),
    _make_record(
        "cpp-windows",
        "C++ for Windows",
        "main.cpp",
        called="mingw",
        also="win32",
        named_by=_CPP,
        rank=8,
        family="cpp",
        tools=(
            KnownTool("x86_64-w64-mingw32-gcc", "gcc-mingw-w64-x86-64", "mingw64-gcc"),
            KnownTool("x86_64-w64-mingw32-g++", "g++-mingw-w64-x86-64", "mingw64-gcc-c++"),
        ),
        twice=(
            "#include <windows.h>\n#include <stdio.h>\n"
            'int main() { int n; scanf("%d", &n); printf("%d\\n", FACTOR * n); return (int)GetLastError() * 0; }\n'
        ),
    ),
)  # fmt: skip
