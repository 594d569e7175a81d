"""Java: the harness (Driver.java) calls the tests' main by a secret name, or has JUnit run them.

The tests' `assert` statements become plain conditions, which an answer cannot turn off. The harness records a failure.
"""

from __future__ import annotations

import json
import re
from functools import cache
from pathlib import Path

from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import count_open_braces, find_identifiers, mask_literals, replace_spans
from haloforge.judge.languages.java.dependencies import find_library, list_junit_classes, list_packages
from haloforge.judge.languages.java.source import (
    JDK_IMPORT,
    TUPLES,
    find_main_class,
    fit_any_file,
    list_annotations,
    list_classes,
    split_imports,
)
from haloforge.judge.languages.java.tools import list_junit_jars
from haloforge.judge.verifiers.harness import HarnessProgram, HarnessSecret, UnsupportedTests
from haloforge.judge.verifiers.toolchain import suggest_installation

JARS_FILE = "jars.txt"
"""Lists the libraries for the build."""
_MAIN = re.compile(r"\bvoid\s+(main)\s*\(")
_TEST = re.compile(r"@(?:[\w.]+\.)?(?:Test|ParameterizedTest|RepeatedTest|TestFactory)\b")
_EXIT = re.compile(r"(?<![\w.])System\s*\.\s*exit\s*\(")
_TOKEN = re.compile(r"::|<\s*\?|[?:;()\[\]{}]")
"""The tokens that delimit an assert statement. `::` and `<?` are matched so as not to be read as `:` and `?`."""
_RESERVED_CLASSES = {
    "Object", "Objects", "String", "Math", "Arrays", "Collections", "List", "Map", "Set", "Optional",
    "Integer", "Long", "Double", "Boolean", "Character", "System", "AssertionError", "Error", "Exception", "Throwable",
    "RuntimeException", "IllegalStateException", "Stream", "Collectors", "Test", "Assertions", "Nested",
    "ParameterizedTest", "RepeatedTest", "TestFactory", "AfterEach", "AfterAll", "DynamicTest", "DynamicContainer",
}  # fmt: skip
"""Classes with which tests compare values and fail. An answer must not define one that the tests use."""
_EQUALS = re.compile(r"\bpublic\s[\w\s]{0,40}\bequals\s*\(\s*(?:final\s+)?(?:java\.lang\.)?Object\s+(\w+)\s*\)\s*\{")
_IDLE_JUNIT_TESTS = """
class IdleTest {
    @org.junit.jupiter.params.ParameterizedTest
    @org.junit.jupiter.params.provider.CsvSource("1")
    void passes(int one) { org.junit.jupiter.api.Assertions.assertEquals(1, one); }
}
"""
_JUNIT_SECTION = re.compile(r"^ *// JUnit\n(.*?)^ *// end\n", re.M | re.S)
"""A section of Driver.java that is kept only if the tests use JUnit."""


@cache
def read_source(name: str) -> str:
    return Path(__file__).with_name(name).read_text("utf-8")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Combine the answer, the guarded tests and the harness. Raises UnsupportedTests."""
    imports, tests = split_imports(program.tests)
    mask = mask_literals(tests, "java")
    in_answer_class = count_open_braces(mask) < 0
    uses_junit = bool(_TEST.search(mask))
    if any("org.junit" in line for line in imports) and not list_junit_jars():
        raise UnsupportedTests(f"they use JUnit 5, which is absent on this node; {suggest_installation('junit5')}")
    if uses_junit and (in_answer_class or "org.junit.jupiter" not in program.tests):
        raise UnsupportedTests("tests with @Test must be a class of their own, and import org.junit.jupiter (JUnit 5)")
    if not uses_junit and len(_MAIN.findall(mask)) != 1:
        raise UnsupportedTests(f"the tests have {len(_MAIN.findall(mask))} methods called main; expected one, or @Test")

    tests = _guard_tests(tests, mask, secret)
    test_libraries = [library for library in map(find_library, list_packages(imports)) if library]
    answer_libraries = [find_library(TUPLES)] if TUPLES in program.code else []
    jars = dict.fromkeys(library.jar for library in (*test_libraries, *answer_libraries) if library)
    imports.append(f"import p{secret.name}.{secret.name};")

    code = _guard_equals(program.code, secret)
    answer_imports, answer = split_imports(code)
    if in_answer_class:
        joined = fit_any_file(f"{answer}\n{tests}")
        files = {"Answer.java": " ".join([*answer_imports, *imports, joined])}
        classes = [name for name, _ in list_classes(joined)][-1:]
    else:
        files = {  # Tests need the prompt's imports of the JDK; others could shadow a class.
            "Answer.java": fit_any_file(code),
            "Tests.java": " ".join([*imports, *filter(JDK_IMPORT.match, answer_imports), fit_any_file(tests)]),
        }
        classes = [name for name, _ in list_classes(tests)] if uses_junit else [find_main_class(program.tests)]

    # The answer must not define a class that the tests expect from the JDK or a library.
    used = find_identifiers(mask)
    declared = set(re.findall(r"\b(?:class|interface|enum|record)\s+(\w+)", mask))
    entry_points = {*program.names} if len(program.names) == 1 else set()
    reserved = used & _RESERVED_CLASSES.union(*(library.classes for library in test_libraries)) | {"java", "org"}
    for line in imports:  # A class of the answer would win over an import with a star.
        if line.startswith("import org.junit.") and line.endswith(".*;"):
            reserved |= list_junit_classes(line.removeprefix("import ").removesuffix(".*;")) & list_annotations(mask)

    values = {
        "Driver": secret.name,
        "PACKAGE": f"p{secret.name}",
        "KEY": f"0x{secret.key:x}L",
        "GIVEN": f"0x{secret.failure_key:x}L",
        "TEST_CLASSES": _write_list(classes),
        "NOT_THE_ANSWERS": _write_list(sorted(reserved - entry_points - declared)),
        "WORDS_OF_TESTS": _write_list(sorted(used)),
    }
    text = _JUNIT_SECTION.sub(r"\1" if uses_junit else "", read_source("Driver.java"))
    text = re.sub(rf"\b(?:{'|'.join(values)})\b", lambda word: values[word[0]], text)
    if jars:
        files[JARS_FILE] = "\n".join(jars)
    idle = _IDLE_JUNIT_TESTS if uses_junit else ""
    return HarnessProgram({**files, f"{secret.name}.java": text}, f"{secret.name}.java", 1, idle_tests=idle)


def _write_list(names: list[str]) -> str:
    return f"java.util.Arrays.<String>asList({', '.join(map(json.dumps, names))})"


def _guard_equals(code: str, secret: HarnessSecret) -> str:
    """Make each `equals` of the answer have the harness confirm a true result. Line numbers are kept."""
    name = secret.name
    edits = []
    for method in _EQUALS.finditer(mask_literals(code, "java")):
        body = f"return {name}equals({method[1]}) && p{name}.{name}.confirm(this, {method[1]});"
        edits.append((method.end(), method.end(), f" {body} }} private boolean {name}equals(Object {method[1]}) {{"))
    return replace_spans(code, edits)


def _guard_tests(tests: str, mask: str, secret: HarnessSecret) -> str:
    """Give the tests' main its secret name, and route `System.exit` and failed asserts through the harness."""
    edits = [(*match.span(1), f"{secret.name}main") for match in _MAIN.finditer(mask)]
    exit_call = f"{secret.name}.exit(0x{secret.failure_key:x}L, "
    edits += [(*match.span(), exit_call) for match in _EXIT.finditer(mask)]

    # `assert x : message;` becomes `{ if (!(x)) throw NAME.fail(message); }`.
    for match in re.finditer(r"\bassert\b", mask):
        colon, end = _find_end(mask, match.end())
        throws = f")) throw {secret.name}.fail("
        edits.append((*match.span(), "{ if (!("))
        if colon:
            edits.append((colon, colon + 1, throws))
            edits.append((end, end + 1, "); }"))
        else:
            edits.append((end, end + 1, f'{throws}"an assertion failed"); }}'))
    return replace_spans(tests, edits)


def _find_end(mask: str, start: int) -> tuple[int, int]:
    """Return the positions of the colon before an assert statement's message (or 0) and of its semicolon."""
    depth = open_ternaries = colon = 0
    for token in _TOKEN.finditer(mask, start):
        depth += (token[0] in "([{") - (token[0] in ")]}")
        if not depth and token[0] == ";":
            return colon, token.start()
        if not depth and not colon and token[0] in ("?", ":"):
            open_ternaries += 1 if token[0] == "?" else -1
            colon = token.start() if open_ternaries < 0 else 0
    raise UnsupportedTests("an assert statement of the tests has no end")
