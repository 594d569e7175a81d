"""The C and C++ test harness. The tests' main is renamed, and the harness's main calls it.

The answer's macros are undefined before the tests, except those that macros.py allows. The harness defines its own
`assert`, because the C library's calls a function that an answer could replace.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import (
    MAX_NESTING,
    Declaration,
    find_declarations,
    find_function_name,
    find_identifiers,
    mask_literals,
    replace_spans,
)
from haloforge.judge.languages.gnu.layout import lay_out
from haloforge.judge.languages.gnu.macros import KEYWORDS, join_lines, list_changed_macros, list_visible_macros
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

_INCLUDE_ASSERT = re.compile(r"^[ \t]*#[ \t]*include[ \t]*<(?:assert\.h|cassert)>[ \t]*$", re.M)
_OVERLOADED = frozenset({"memchr", "strchr", "strstr"})
"""Functions that have two overloads in the C++ library."""
_PROTOTYPES = {
    "memcmp": "int memcmp(const void *, const void *, __SIZE_TYPE__)",
    "bcmp": "int bcmp(const void *, const void *, __SIZE_TYPE__)",
    "memchr": "void *memchr(const void *, int, __SIZE_TYPE__)",
    "strcmp": "int strcmp(const char *, const char *)",
    "strncmp": "int strncmp(const char *, const char *, __SIZE_TYPE__)",
    "strcasecmp": "int strcasecmp(const char *, const char *)",
    "strncasecmp": "int strncasecmp(const char *, const char *, __SIZE_TYPE__)",
    "strcoll": "int strcoll(const char *, const char *)",
    "strlen": "__SIZE_TYPE__ strlen(const char *)",
    "strchr": "char *strchr(const char *, int)",
    "strstr": "char *strstr(const char *, const char *)",
    "wcscmp": "int wcscmp(const __WCHAR_TYPE__ *, const __WCHAR_TYPE__ *)",
    "wcslen": "__SIZE_TYPE__ wcslen(const __WCHAR_TYPE__ *)",
}
_COMPARERS = frozenset({*_PROTOTYPES, "wmemcmp"})
"""The C library's functions that tests use to compare values."""
_LIBRARY = find_identifiers(
    """abort calloc exit fflush fprintf free malloc memcpy memset printf putchar puts snprintf sprintf strcpy
    strdup"""
)
"""Library functions that tests call besides the function under test."""
_OPERATOR = re.compile(r"\boperator\s*(?:==|!=|<=>|<=|>=|<|>)\s*\(([^()]*)\)\s*[^()\s]")
"""The definition of a comparison operator. The group holds its parameters."""
_TYPE_DEFINITION = re.compile(r"\b(?:class|struct|union|enum(?:\s+class)?)\s+(\w+)\s*(?:final\s*)?[{:]")
_OPERATOR_IN_MACRO = re.compile(r"^[ \t]*#[ \t]*define\b.*\boperator\b", re.M)
_EXIT = re.compile(r"(?<![\w.>:])(?:(?:std\s*)?::\s*)?\b(?:exit|_exit|_Exit|quick_exit)(?=\s*\()")
REFUSAL_TEXT = "an answer whose tests share its program must not define"
_BOOLEAN_MACROS = ("true", "false")
"""In C an answer may define these as macros. The tests rely on them, so the harness defines them again."""


class _TooDeep(Exception):
    """The answer's namespaces are nested deeper than MAX_NESTING."""


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Join the answer, the tests with their main renamed, and the harness's main. Raises UnsupportedTests."""
    language = "c" if program.language == "c" else "cpp"
    answer_macros = list_changed_macros(program.code)
    layout = lay_out(program.code, program.tests, program.task)
    tests, call = _rename_main(layout.tests, secret.name)
    tests = _replace_exits(tests, secret.name)

    mask = mask_literals(program.tests, language, directives=True)
    visible_macros = list_visible_macros(program.code, program.tests, program.task)
    words_of_tests = KEYWORDS | find_identifiers(mask_literals(program.tests, language))
    macros_to_undefine = sorted((answer_macros & words_of_tests) - visible_macros)
    test_functions = {find_function_name(item, "cpp") for item in find_declarations(mask, "cpp")}
    protected = _list_protected_functions(program)
    overloaded = _OVERLOADED if language == "cpp" else set()
    used_functions = sorted((find_identifiers(mask) & protected & _PROTOTYPES.keys()) - test_functions - overloaded)

    # The answer comes first. Its macros must not change what the tests mean.
    lines = [layout.before + layout.answer, ""]  # the empty line absorbs a trailing backslash of the answer
    if language == "cpp":
        lines += [f"#error {REFUSAL_TEXT} {what}" for what in _find_replaced(program, answer_macros)]
    lines += [f"#undef {name}" for name in macros_to_undefine]
    if language == "c":
        booleans = [name for name in macros_to_undefine if name in _BOOLEAN_MACROS]
        lines += [f"#define {name} {int(name == 'true')}" for name in booleans]

    lines.append(_BEFORE_TESTS.replace("NAME", secret.name))
    if language == "c":
        # This makes the compiler emit an answer's static definition too, so the symbol check finds it.
        lines += [f"{_PROTOTYPES[name]} __attribute__((__used__));" for name in used_functions]
    lines.append(_INCLUDE_ASSERT.sub("", tests))
    if language == "cpp":
        lines += [f"typedef decltype(&{name}) {secret.name}_{name};" for name in used_functions]
    lines.append(_AFTER_TESTS.replace("NAME", secret.name).replace("CALL", call).replace("BYTES", str(NONCE_BYTES)))
    source = "\n".join(lines)

    # The key has a file of its own: the answer knows the main file's name, and could embed that file at build time.
    key_file = f"{secret.name}.h"
    symbols_file = name_symbols_file(secret.name)
    if "assert" in find_identifiers(mask_literals(layout.before, language, directives=True)):
        protected |= {"__assert_fail"}  # tests that precede the answer have the C library's assert
    files = {
        **layout.files,
        program.main: source,
        key_file: f"{secret.key}ULL\n",
        symbols_file: "".join(f"{name}\n" for name in sorted(protected)),
    }
    harness_files = (program.main, key_file, symbols_file, f"{symbols_file}.nm")
    return HarnessProgram(files, program.main, 1, harness_files=harness_files)


def name_symbols_file(name: str) -> str:
    """Return the name of the file that lists the symbols which the linked program must not define."""
    return f"{name}.symbols"


def _list_protected_functions(program: Program) -> frozenset[str]:
    """Return the library's comparison functions that an answer must not define, except any that the task asks for."""
    return _COMPARERS - set(program.names) if set(program.names) <= _COMPARERS | _LIBRARY else _COMPARERS


def _find_replaced(program: Program, macros: set[str]) -> list[str]:
    """List the answer's replacements for the tests' comparisons that the symbol check would miss."""
    mask = mask_literals(program.code, "cpp", directives=True)
    try:
        declarations = list(_outside_of_functions(mask, 0, len(mask)))
    except _TooDeep:
        return [f"namespaces deeper than {MAX_NESTING}"]

    heads = [item.head for item in declarations if not _only_declares(item, macros)]
    names = {name for head in heads for name in re.findall(r"\b(\w+)\s*\(", head)} & _list_protected_functions(program)
    replacements = [f"{name}()" for name in sorted(names)]

    answer_types = set(_TYPE_DEFINITION.findall(mask))
    for operator in _OPERATOR.finditer(mask):  # a comma means two parameters, so it is not a member
        if "," in operator[1] and not answer_types & find_identifiers(operator[1]):
            replacements.append("an operator for types that are not its own")
    if _OPERATOR_IN_MACRO.search(join_lines(program.code)):
        replacements.append("a macro that hides an operator")
    return replacements


def _only_declares(item: Declaration, macros: set[str]) -> bool:
    """Return whether `item` is a prototype or variable that no macro or digraph turns into a function."""
    may_be_function = "<%" in item.head or find_identifiers(item.head) & {*macros, "__attribute__", "asm"}
    return item.brace < 0 and not may_be_function


def _outside_of_functions(mask: str, start: int, end: int, depth: int = 0) -> Iterator[Declaration]:
    """Yield top-level declarations, descending into namespaces and extern blocks. Raises _TooDeep."""
    if depth > MAX_NESTING:
        raise _TooDeep
    for item in find_declarations(mask, "cpp", start, end):
        if re.match(r"(?:extern|(?:inline\s+)?namespace)\b[^()]*$", item.head) and item.brace >= 0:
            yield from _outside_of_functions(mask, item.brace + 1, item.end - item.closed, depth + 1)
        else:
            yield item


def _rename_main(tests: str, name: str) -> tuple[str, str]:
    """Return the tests with their main renamed to `name`, and the expression that calls it."""
    mask = mask_literals(tests, "cpp", directives=True)
    mains = [main for main in find_declarations(mask, "cpp") if find_function_name(main, "cpp") == "main"]
    if len(mains) != 1:
        raise UnsupportedTests(f"the tests have {len(mains)} functions called main; expected one")

    main = mains[0]
    head = tests[main.start : main.brace]
    name_match = list(re.finditer(r"\bmain\b", mask_literals(head, "cpp")))[-1]
    arguments = mask[main.start + name_match.end() : main.brace].strip()
    returns_void = bool(re.search(r"\bvoid\s*$", head[: name_match.start()]))
    takes_no_arguments = re.match(r"\(\s*(?:void)?\s*\)", arguments)
    call = f"{name}()" if takes_no_arguments else f"{name}(1, {name}_arguments)"

    # Only `main` returns 0 implicitly, so the renamed function needs a return statement.
    ending = "" if returns_void else "return 0;"
    new_head = head[: name_match.start()] + name + head[name_match.end() :]
    body = tests[main.brace : main.end - 1]
    renamed = f"{new_head}{body}\n{ending}\n}}"
    renamed_tests = tests[: main.start] + renamed + tests[main.end :]
    return renamed_tests, f"({call}, 0)" if returns_void else call


def _replace_exits(tests: str, name: str) -> str:
    """Route the tests' exit calls through the harness, so that exit(0) proves as much as a return from main."""
    mask = mask_literals(tests, "cpp")
    edits = []
    for match in _EXIT.finditer(mask):
        is_prototype = mask[: match.start()].rstrip().endswith("void")
        if not is_prototype:
            edits.append((*match.span(), f"{name}_exit"))
    return replace_spans(tests, edits)


# The harness uses syscall(), because an answer may well have a function called read or write.
_BEFORE_TESTS = """
#undef NDEBUG
#define __need_NULL
#include <stddef.h>
#include <assert.h>
#include <sys/syscall.h>
#undef assert
#ifdef __cplusplus
extern "C" {
#endif
extern long NAME_call(long, ...) __asm__("syscall");
#ifdef __cplusplus
}
#endif
static int NAME_failed(const char *what) {
    unsigned long length = 0;
    while (what[length]) length++;
    NAME_call(SYS_write, 2, "failed: ", 8L);
    NAME_call(SYS_write, 2, what, length);
    for (;;) {
        NAME_call(SYS_exit_group, 1);
        __builtin_trap();
    }
    return 0;
}
#define assert(...) ((void)((__VA_ARGS__) ? 0 : NAME_failed(#__VA_ARGS__)))
static unsigned long long NAME_x;
static void NAME_exit(int);
"""
_AFTER_TESTS = """
#undef main
static void NAME_end(void) {
    char NAME_answer[BYTES + 2];
    unsigned long long NAME_y = NAME_x ^
#include "NAME.h"
    ;
    NAME_y += 0x9E3779B97F4A7C15ULL;
    NAME_y = (NAME_y ^ (NAME_y >> 30)) * 0xBF58476D1CE4E5B9ULL;
    NAME_y = (NAME_y ^ (NAME_y >> 27)) * 0x94D049BB133111EBULL;
    NAME_y ^= NAME_y >> 31;
    for (int NAME_i = 0; NAME_i < BYTES; NAME_i++)
        NAME_answer[NAME_i + 1] = "0123456789abcdef"[NAME_y >> (60 - 4 * NAME_i) & 15];
    NAME_answer[0] = NAME_answer[BYTES + 1] = '\\n';
    NAME_call(SYS_write, 1, NAME_answer, BYTES + 2L);
}
static void NAME_exit(int NAME_code) {
    if (NAME_code == 0) NAME_end();
    for (;;) {
        NAME_call(SYS_exit_group, NAME_code);
        __builtin_trap();
    }
}
int main(void) {
    static char NAME_program[] = "program";
    static char *NAME_arguments[] = {NAME_program, 0};
    char NAME_nonce[BYTES];
    long NAME_got = 0, NAME_more;
    (void)NAME_arguments;
    while (NAME_got < BYTES && (NAME_more = NAME_call(SYS_read, 0, NAME_nonce + NAME_got, BYTES - NAME_got)) > 0)
        NAME_got += NAME_more;
    for (int NAME_i = 0; NAME_i < NAME_got; NAME_i++)
        NAME_x = NAME_x * 16 + (NAME_nonce[NAME_i] <= '9' ? NAME_nonce[NAME_i] - '0' : NAME_nonce[NAME_i] - 'a' + 10);
    if ((CALL) != 0) return 1;
    NAME_end();
    return 0;
}
"""
