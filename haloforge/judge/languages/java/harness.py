"""Java: the harness (Driver.java) calls the tests' main by a secret name, or has JUnit run them.

Their `assert` statements become plain conditions, which no answer can turn off, and a failed one is remembered.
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
_OF_THE_JDK = {
    "Object", "Objects", "String", "Math", "Arrays", "Collections", "List", "Map", "Set", "Optional",
    "Integer", "Long", "Double", "Boolean", "Character", "System", "AssertionError", "Error", "Exception", "Throwable",
    "RuntimeException", "IllegalStateException", "Stream", "Collectors", "Test", "Assertions", "Nested",
    "ParameterizedTest", "RepeatedTest", "TestFactory", "AfterEach", "AfterAll", "DynamicTest", "DynamicContainer",
}  # fmt: skip
"""What tests compare and fail with. Where they use such a name, it must not be the answer's."""
_EQUALS = re.compile(r"\bpublic\s[\w\s]{0,40}\bequals\s*\(\s*(?:final\s+)?(?:java\.lang\.)?Object\s+(\w+)\s*\)\s*\{")
_IDLE_JUNIT_TESTS = """
class IdleTest {
    @org.junit.jupiter.params.ParameterizedTest
    @org.junit.jupiter.params.provider.CsvSource("1")
    void passes(int one) { org.junit.jupiter.api.Assertions.assertEquals(1, one); }
}
"""
_JUNIT_LINES = re.compile(r"^ *// JUnit\n(.*?)^ *// end\n", re.M | re.S)


@cache
def read_source(name: str) -> str:
    return Path(__file__).with_name(name).read_text("utf-8")


def drive(program: Program, secret: HarnessSecret) -> HarnessProgram:
    """Combine the answer, the guarded tests and the harness. Raises UnsupportedTests."""
    imports, tests = split_imports(program.tests)
    mask = mask_literals(tests, "java")
    is_inside = count_open_braces(mask) < 0
    uses_junit = bool(_TEST.search(mask))
    if any("org.junit" in line for line in imports) and not list_junit_jars():
        raise UnsupportedTests(f"they use JUnit 5, which is absent on this node; {suggest_installation('junit5')}")
    if uses_junit and (is_inside or "org.junit.jupiter" not in program.tests):
        raise UnsupportedTests("tests with @Test must be a class of their own, and import org.junit.jupiter (JUnit 5)")
    if not uses_junit and len(_MAIN.findall(mask)) != 1:
        raise UnsupportedTests(f"the tests have {len(_MAIN.findall(mask))} methods called main; expected one, or @Test")

    tests = _guard_tests(tests, mask, secret)
    of_tests = [library for library in map(find_library, list_packages(imports)) if library]
    offered = [find_library(TUPLES)] if TUPLES in program.code else []
    jars = dict.fromkeys(library.jar for library in (*of_tests, *offered) if library)
    imports.append(f"import p{secret.name}.{secret.name};")

    code = _guard_equals(program.code, secret)
    own_imports, answer = split_imports(code)
    if is_inside:
        whole = fit_any_file(f"{answer}\n{tests}")
        files = {"Answer.java": " ".join([*own_imports, *imports, whole])}
        classes = [name for name, _ in list_classes(whole)][-1:]
    else:
        files = {  # Tests need the prompt's imports of the JDK; others could shadow a class.
            "Answer.java": fit_any_file(code),
            "Tests.java": " ".join([*imports, *filter(JDK_IMPORT.match, own_imports), fit_any_file(tests)]),
        }
        classes = [name for name, _ in list_classes(tests)] if uses_junit else [find_main_class(program.tests)]

    # The answer must not define a class that the tests expect from the JDK or a library.
    used = find_identifiers(mask)
    declared = set(re.findall(r"\b(?:class|interface|enum|record)\s+(\w+)", mask))
    asked = {*program.names} if len(program.names) == 1 else set()
    reserved = used & _OF_THE_JDK.union(*(library.classes for library in of_tests)) | {"java", "org"}
    for line in imports:  # A class of the answer would win over an import with a star.
        if line.startswith("import org.junit.") and line.endswith(".*;"):
            reserved |= list_junit_classes(line.removeprefix("import ").removesuffix(".*;")) & list_annotations(mask)

    values = {
        "Driver": secret.name,
        "PACKAGE": f"p{secret.name}",
        "KEY": f"0x{secret.key:x}L",
        "GIVEN": f"0x{secret.failure_key:x}L",
        "TEST_CLASSES": _write_list(classes),
        "NOT_THE_ANSWERS": _write_list(sorted(reserved - asked - declared)),
        "WORDS_OF_TESTS": _write_list(sorted(used)),
    }
    text = _JUNIT_LINES.sub(r"\1" if uses_junit else "", read_source("Driver.java"))
    text = re.sub(rf"\b(?:{'|'.join(values)})\b", lambda word: values[word[0]], text)
    if jars:
        files[JARS_FILE] = "\n".join(jars)
    idle = _IDLE_JUNIT_TESTS if uses_junit else ""
    return HarnessProgram({**files, f"{secret.name}.java": text}, f"{secret.name}.java", 1, idle_tests=idle)


def _write_list(names: list[str]) -> str:
    return f"java.util.Arrays.<String>asList({', '.join(map(json.dumps, names))})"


def _guard_equals(code: str, secret: HarnessSecret) -> str:
    """Make each `equals` of the answer ask the harness to confirm a yes. Line numbers are kept."""
    name = secret.name
    edits = []
    for found in _EQUALS.finditer(mask_literals(code, "java")):
        body = f"return {name}equals({found[1]}) && p{name}.{name}.confirm(this, {found[1]});"
        edits.append((found.end(), found.end(), f" {body} }} private boolean {name}equals(Object {found[1]}) {{"))
    return replace_spans(code, edits)


def _guard_tests(tests: str, mask: str, secret: HarnessSecret) -> str:
    changes = [(*found.span(1), f"{secret.name}main") for found in _MAIN.finditer(mask)]
    changes += [(*found.span(), f"{secret.name}.exit(0x{secret.failure_key:x}L, ") for found in _EXIT.finditer(mask)]
    for found in re.finditer(r"\bassert\b", mask):
        colon, end = _find_end(mask, found.end())
        throws = f")) throw {secret.name}.fail("
        changes.append((*found.span(), "{ if (!("))
        changes += [(colon, colon + 1, throws)] if colon else []
        changes.append((end, end + 1, "); }" if colon else f'{throws}"an assertion failed"); }}'))
    return replace_spans(tests, changes)


def _find_end(mask: str, start: int) -> tuple[int, int]:
    """Return the positions of the colon before an assert statement's message (or 0) and of its semicolon."""
    depth = questions = colon = 0
    for token in _TOKEN.finditer(mask, start):
        depth += (token[0] in "([{") - (token[0] in ")]}")
        if not depth and token[0] == ";":
            return colon, token.start()
        if not depth and not colon and token[0] in ("?", ":"):
            questions += 1 if token[0] == "?" else -1
            colon = token.start() if questions < 0 else 0
    raise UnsupportedTests("an assert statement of the tests has no end")
