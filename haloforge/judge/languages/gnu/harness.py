"""The C and C++ test harness. The tests' main is renamed, and the harness's main calls it.

The answer's macros are undefined before the tests, except those that macros.py allows. The harness defines its own
`assert`, because the C library's calls a function that an answer could replace. With a test framework, the harness also
counts the events of the framework's reporter (frameworks/record.py).
"""

from __future__ import annotations

import re
from functools import partial

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import (
    find_declarations,
    find_function_name,
    find_identifiers,
    mask_literals,
    replace_spans,
)
from haloforge.judge.languages.gnu import comparisons, macros
from haloforge.judge.languages.gnu.framework_code import find_framework, remove_framework, write_framework_code
from haloforge.judge.languages.gnu.frameworks.record import Framework
from haloforge.judge.languages.gnu.includes import list_includes
from haloforge.judge.languages.gnu.layout import Layout, lay_out
from haloforge.judge.languages.gnu.report import EVENT_MARK, PLANNED_UNIT, read_report
from haloforge.judge.verifiers.harness import NONCE_BYTES, HarnessProgram, HarnessSecret, UnsupportedTests

REFUSAL_TEXT = "an answer whose tests share its program must not define"
_INCLUDE_ASSERT = re.compile(r"^[ \t]*#[ \t]*include[ \t]*<(?:assert\.h|cassert)>[ \t]*$", re.M)
_EXIT = re.compile(r"(?<![\w.>:])(?:(?:std\s*)?::\s*)?\b(?:exit|_exit|_Exit|quick_exit)(?=\s*\()")
_RUN_ALL_TESTS = "EXERCISM_RUN_ALL_TESTS"
"""Exercism's tests, all but the first, are compiled only if this macro is defined."""
_REPORTER_FUNCTIONS = ("haloforge_watch", "haloforge_run", "haloforge_session")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Join the answer, the tests with their main renamed, and the harness's main. Raises UnsupportedTests."""
    framework = find_framework(program.tests)
    tests = _prepare_framework_tests(program, framework) if framework else program.tests
    layout = lay_out(program.code, tests, program.task)
    framework_code = write_framework_code(program.task, framework) if framework else None

    header = framework_code.header if framework_code else ""
    if _RUN_ALL_TESTS in tests:
        header += f"#define {_RUN_ALL_TESTS} 1\n"
    if layout.source:
        header += f"#define {secret.name}_in_tests\n"
    answer_part = _write_answer_part(program, layout, framework)
    tests_part = _write_tests_part(program, layout.tests, framework, secret.name)

    protected = comparisons.list_protected_functions(program)
    if "assert" in find_identifiers(mask_literals(layout.before, "cpp", directives=True)):
        protected |= {"__assert_fail"}  # tests that precede the answer have the C library's assert

    # The keys have a file of their own: the answer knows the main file's name, and could embed that file at build time.
    symbols_file = name_symbols_file(secret.name)
    own_files = {
        program.main: f"{header}{answer_part}\n{tests_part}",
        f"{secret.name}.h": f"({secret.name}_is_good ? {secret.key}ULL : {secret.failure_key}ULL)\n",
        symbols_file: "".join(f"{name}\n" for name in sorted(protected)),
    }
    source_file = f"answer-{program.main}" if layout.source else ""
    if source_file:
        own_files[source_file] = _write_source_file(layout.source, framework, secret.name)

    return HarnessProgram(
        {**layout.files, **own_files},
        program.main,
        total=1,
        harness_files=(*own_files, f"{symbols_file}.nm", name_object_file(secret.name)),
        source_file=source_file,
        framework=framework_code,
        read_report=partial(read_report, secret) if framework else None,
    )


def name_symbols_file(name: str) -> str:
    """Return the name of the file that lists the symbols which the linked program must not define."""
    return f"{name}.symbols"


def name_object_file(name: str) -> str:
    """Return the name of the compiled main file. It holds the keys, so the answer's source file must not know it."""
    return f"{name}.o"


def _prepare_framework_tests(program: Program, framework: Framework) -> str:
    """Return the tests without the framework's header, and with a main. Raises UnsupportedTests."""
    if program.language == "c" and not framework.works_in_c:
        raise UnsupportedTests(f'{framework.name} is for C++, but the language is C; give the row "language": "cpp"')
    included = {include.path.name for include in list_includes(program.tests)}
    for header, remedy in framework.unsupported:
        if header in included:
            raise UnsupportedTests(f"{framework.name}'s {header} is not supported; {remedy}")

    tests = remove_framework(program.tests, framework)
    mask = mask_literals(tests, "cpp", directives=True)
    has_main = any(find_function_name(item, "cpp") == "main" for item in find_declarations(mask, "cpp"))
    return tests if has_main else framework.add_main(tests, mask)


def _write_answer_part(program: Program, layout: Layout, framework: Framework | None) -> str:
    """Return the answer, followed by the lines that keep it from changing what the tests mean."""
    refused = comparisons.find_replaced(program) if program.language != "c" else []
    private_names = _list_private_names(framework)
    if framework:
        changed = macros.list_changed_macros(layout.shared_code)
        names = {macro for macro in changed if re.fullmatch(framework.macros, macro)}
        names |= macros.list_changed_macros(program.code).intersection(private_names)
        refused += [f"{macro}, which belongs to {framework.name}" for macro in sorted(names)]

    lines = [_hide(private_names) + layout.answer, ""]  # the empty line absorbs a trailing backslash of the answer
    lines += [f"#undef {private_name}" for private_name in private_names]
    lines += [f"#error {REFUSAL_TEXT} {what}" for what in refused]
    lines += macros.write_restoring_lines(program, layout, hides_all=bool(framework))
    return layout.before + "\n".join(lines)


def _write_tests_part(program: Program, tests: str, framework: Framework | None, name: str) -> str:
    """Return the tests that follow the answer, within the harness's own code."""
    tests, call = _rename_main(tests, name)
    tests = _INCLUDE_ASSERT.sub("", _replace_exits(tests, name))
    values = {
        "NAME": name,
        "CALL": call,
        "WATCH": f"haloforge_watch({name}_report)" if framework else f"{name}_count = 1",
        "BYTES": str(NONCE_BYTES),
        "UNIT": f"{PLANNED_UNIT}ULL",
        "MARK": EVENT_MARK,
    }
    placeholder = re.compile("|".join(values))
    before_tests = placeholder.sub(lambda match: values[match[0]], _BEFORE_TESTS)
    after_tests = placeholder.sub(lambda match: values[match[0]], _AFTER_TESTS)

    # Referring to a function makes the compiler emit an answer's static definition too, so the symbol check finds it.
    if program.language == "c":
        used = comparisons.list_used_comparers(program, "c")
        references = [f"{comparisons.PROTOTYPES[function]} __attribute__((__used__));" for function in used]
        return "\n".join([before_tests, *references, tests, after_tests])
    used = comparisons.list_used_comparers(program, "cpp")
    references = [f"typedef decltype(&{function}) {name}_{function};" for function in used]
    return "\n".join([before_tests, tests, *references, after_tests])


def _write_source_file(source: str, framework: Framework | None, name: str) -> str:
    """Return the answer's source file. Its macros are not checked, so its header must not include it."""
    not_included = f"#ifdef {name}_in_tests\n#error the header includes the source file\n#endif\n"
    return f"{not_included}{_hide(_list_private_names(framework))}#line 1\n{source}\n"


def _list_private_names(framework: Framework | None) -> tuple[str, ...]:
    return (*framework.private_names, *_REPORTER_FUNCTIONS) if framework else ()


def _hide(names: tuple[str, ...]) -> str:
    """Return macros that rename these names, so that the code after them cannot refer to the originals."""
    return "".join(f"#define {name} {name}_of_the_answer\n" for name in names)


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
extern void NAME_flush_and_exit(int) __asm__("exit");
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
static unsigned long long NAME_count;
static int NAME_has_failed;
static void NAME_print(const char *NAME_text) {
    unsigned long NAME_length = 0;
    while (NAME_text[NAME_length]) NAME_length++;
    NAME_call(SYS_write, 1, NAME_text, NAME_length);
}
static void NAME_report(const char *NAME_event, const char *NAME_test) {
    if (NAME_event[0] == 'p') NAME_count += NAME_event[1] == 'l' ? UNIT : 1;  /* "planned" or "passed" */
    if (NAME_event[0] == 'f') NAME_has_failed = 1;
    NAME_print("\\nMARK");
    NAME_print(NAME_event);
    NAME_print(" ");
    NAME_print(NAME_test);
    NAME_print("\\n");
}
static void NAME_end(int NAME_code) {
    char NAME_answer[BYTES + 2];
    unsigned long long NAME_planned = NAME_count / UNIT;
    int NAME_is_good = NAME_code == 0 && !NAME_has_failed && (!NAME_planned || NAME_planned == NAME_count % UNIT);
    unsigned long long NAME_y = NAME_x ^
#include "NAME.h"
    ;
    NAME_y += NAME_count * 0x9E3779B97F4A7C15ULL;
    NAME_y = (NAME_y ^ (NAME_y >> 30)) * 0xBF58476D1CE4E5B9ULL;
    NAME_y = (NAME_y ^ (NAME_y >> 27)) * 0x94D049BB133111EBULL;
    NAME_y ^= NAME_y >> 31;
    for (int NAME_i = 0; NAME_i < BYTES; NAME_i++)
        NAME_answer[NAME_i + 1] = "0123456789abcdef"[NAME_y >> (60 - 4 * NAME_i) & 15];
    NAME_answer[0] = NAME_answer[BYTES + 1] = '\\n';
    NAME_call(SYS_write, 1, NAME_answer, BYTES + 2L);
}
static void NAME_exit(int NAME_code) {
    NAME_end(NAME_code);
    NAME_flush_and_exit(NAME_code);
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
    int NAME_code;
    (void)NAME_arguments;
    while (NAME_got < BYTES && (NAME_more = NAME_call(SYS_read, 0, NAME_nonce + NAME_got, BYTES - NAME_got)) > 0)
        NAME_got += NAME_more;
    for (int NAME_i = 0; NAME_i < NAME_got; NAME_i++)
        NAME_x = NAME_x * 16 + (NAME_nonce[NAME_i] <= '9' ? NAME_nonce[NAME_i] - '0' : NAME_nonce[NAME_i] - 'a' + 10);
    WATCH;
    NAME_code = (CALL) != 0;
    NAME_end(NAME_code);
    return NAME_code;
}
"""
