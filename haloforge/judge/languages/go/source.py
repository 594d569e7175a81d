"""Read the package, imports, TestMain and examples of Go source code, and rename its identifiers."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from haloforge.judge.answers.lexing import (
    find_declarations,
    find_function_name,
    mask_literals,
    replace_spans,
)
from haloforge.judge.verifiers.harness import UnsupportedTests

_TEST_ARGUMENT = re.compile(r"\(\s*\w*\s*\*\s*testing\s*\.\s*([TMF])\s*,?\s*\)")
_IMPORT = re.compile(r"[\"`]([^\"`\n]+)[\"`]")
_COMMENT_OR_LITERAL = re.compile(r"//[^\n]*|/\*.*?\*/|`[^`]*`|\"(?:\\.|[^\"\\\n])*\"|'(?:\\.|[^'\\\n])+'", re.S)
"""A comment or a literal. Literals are matched so that a `//` inside one is not taken for a comment."""
_OUTPUT = re.compile(r"\s*(unordered )?output: *\n?", re.I)


@dataclass(frozen=True, slots=True)
class Example:
    name: str
    output: str
    unordered: bool


def check_tests(tests: str) -> str:
    """Return the name of the tests' TestMain, or "" if they have none.

    Raises:
        UnsupportedTests: they have a fuzz target, which `go test` would run and the harness cannot.
    """
    mask = mask_literals(tests, "go")
    test_main = ""
    for item in find_declarations(mask, "go"):
        name = find_function_name(item, "go") or ""
        argument = _TEST_ARGUMENT.search(item.head)
        if name == "TestMain" and argument and argument[1] == "M":
            test_main = name
        elif name.startswith("Fuzz") and argument and argument[1] == "F":
            raise UnsupportedTests(f"the tests have a fuzz target, {name}, which cannot be run")
    return test_main


def find_examples(tests: str) -> tuple[Example, ...]:
    """Return the Example functions whose last comment states their expected output."""
    examples = []
    for item in find_declarations(mask_literals(tests, "go"), "go"):
        name = find_function_name(item, "go") or ""
        if re.match(r"Example(?![a-z])", name) and re.search(r"\(\s*\)$", item.head) and item.head.startswith("func "):
            text = _last_comment(tests[item.brace : item.end])
            marker = _OUTPUT.match(text)
            if marker:
                examples.append(Example(name, text[marker.end() :], bool(marker[1])))
    return tuple(examples)


def _last_comment(body: str) -> str:
    """Return the last comment's text as Go parses it: adjacent comments are joined, except one that follows code."""
    group: list[str] = []
    end = 0
    max_newlines = 1
    for token in _COMMENT_OR_LITERAL.finditer(body):
        comment = token[0]
        if not comment.startswith(("//", "/*")):
            continue

        between = body[end : token.start()]
        if between.strip() or between.count("\n") > max_newlines:
            group = []
            code_on_same_line = body[: token.start()].rpartition("\n")[2].strip()
            max_newlines = 0 if code_on_same_line else 1

        if comment.startswith("//"):
            group.append(comment[2:].removeprefix(" ").rstrip())
        else:
            group += comment[2:-2].split("\n")
        end = token.end()
    return "\n".join(group)


def read_package_name(code: str) -> str:
    match = re.search(r"^[ \t]*package\s+(\w+)", mask_literals(code, "go"), re.M)
    return match[1] if match else "main"


def list_imports(code: str) -> set[str]:
    mask = mask_literals(code, "go")
    paths: set[str] = set()
    for item in find_declarations(mask, "go"):
        if re.match(r"import\b", item.head):
            without_comments = re.sub(r"//[^\n]*|/\*.*?\*/", "", code[item.start : item.end], flags=re.S)
            paths.update(_IMPORT.findall(without_comments))
    return paths


def rename_identifiers(code: str, names: Mapping[str, str]) -> str:
    """Rename identifiers in `code`, leaving comments and literals alone."""
    if not names:
        return code
    uses = re.finditer(rf"(?<![\w.])(?:{'|'.join(map(re.escape, names))})\b", mask_literals(code, "go"))
    return replace_spans(code, ((*use.span(), names[use[0]]) for use in uses))
