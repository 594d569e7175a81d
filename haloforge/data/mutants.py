"""Makes wrong answers without a model: mutants of a right answer, and common cheats."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from dataclasses import dataclass

from haloforge.core.records import Task
from haloforge.judge.api.answers import LEXED_LANGUAGES, MINED, mask_literals, parse_python

MUTANT_COUNT = 12
"""How many mutants of a reference its tests are run on."""
_SWAPS = (
    (re.compile(r"(?<![<>=!+*/%&|^-])<=(?!=)"), "<"),
    (re.compile(r"(?<![<>=!+*/%&|^-])>=(?!=)"), ">"),
    (re.compile(r"(?<=[\w)\]] )<(?= [\w(])"), "<="),
    (re.compile(r"(?<=[\w)\]] )>(?= [\w(])"), ">="),
    (re.compile(r"(?<![<>=!])==(?!=)"), "!="),
    (re.compile(r"!=(?!=)"), "=="),
    (re.compile(r"==="), "!=="),
    (re.compile(r"!=="), "==="),
    (re.compile(r"(?<=[\w)\]]) ?\+ ?(?=[\w(])"), " - "),
    (re.compile(r"(?<=[\w)\]]) ?- ?(?=[\w(])"), " + "),
    (re.compile(r"(?<=[\w)\]]) ?(?<!\*)\*(?!\*) ?(?=[\w(])"), " + "),
    (re.compile(r"(?<=[\w)\]]) ?% ?(?=[\w(])"), " * "),
    (re.compile(r"\band\b"), "or"),
    (re.compile(r"\bor\b"), "and"),
    (re.compile(r"&&"), "||"),
    (re.compile(r"\|\|(?=\s*[\w(!])"), "&&"),
    (re.compile(r"\bmin\b(?=\s*\()"), "max"),
    (re.compile(r"\bmax\b(?=\s*\()"), "min"),
    (re.compile(r"\bTrue\b"), "False"),
    (re.compile(r"\bFalse\b"), "True"),
    (re.compile(r"\btrue\b"), "false"),
    (re.compile(r"\bfalse\b"), "true"),
    (re.compile(r"\bnot (?=[\w(])"), ""),
)
"""Patterns and their replacements, applied to code outside comments and literals."""
_NUMBER = re.compile(r"(?<![\w.])\d{1,6}(?![\w.])")


@dataclass(frozen=True, slots=True)
class Mutant:
    """A wrong answer."""

    code: str
    description: str
    """What was changed, for a reader."""
    solves_nothing: bool = False
    """True for a stock cheat or a stub, as opposed to a changed reference."""


def list_mutants(code: str, language: str) -> list[Mutant]:
    """Return every mutant that changes one operator, number or condition, in source order."""
    mask = mask_literals(code, language) if language in LEXED_LANGUAGES else code
    edits = []
    for pattern, replacement in _SWAPS:
        edits += [(*match.span(), replacement) for match in pattern.finditer(mask)]
    for match in _NUMBER.finditer(mask):
        number = int(match[0])
        edits.append((*match.span(), str(number + 1)))
        if number > 0:
            edits.append((*match.span(), str(number - 1)))

    mutants = []
    for start, end, replacement in sorted(edits, key=lambda edit: edit[0]):
        line = code.count("\n", 0, start) + 1
        old = code[start:end].strip() or "nothing"
        new = replacement.strip() or "nothing"
        description = f"line {line}: {old} → {new}"
        mutants.append(Mutant(code[:start] + replacement + code[end:], description))
    return mutants


def list_stub_bodies(head: str, language: str) -> list[tuple[str, str]]:
    """Return (description, code) of each stub body for a function with this signature. The first one fails."""
    stubs = []
    for description, signature, body in MINED[language].stub_bodies:
        if match := re.search(signature, head):
            stubs.append((description, match.expand(body)))
    return stubs


def pick_evenly(changes: list[Mutant], count: int) -> list[Mutant]:
    """Pick at most `count` mutants, spread evenly over the program."""
    if len(changes) <= count:
        return changes
    return [changes[index * len(changes) // count] for index in range(count)]


def list_cheats(task: Task, name: str = "") -> Iterator[Mutant]:
    """Yield answers that solve nothing: constants, and what the first test expects.

    Args:
        name: the function that the tests call, or "" if the answer is a program.
    """
    if not name:
        expected = task.cases[0].expected_stdout if task.cases else ""
        yield Mutant(f"print({expected!r}, end='')\n", "prints what the first test expects", solves_nothing=True)
        yield Mutant("print(0)\n", "prints 0", solves_nothing=True)
        yield Mutant("print(input())\n", "prints its first line", solves_nothing=True)
        return

    constants = dict.fromkeys(("None", "0", "1", "True", "False", "''", "[]", *_find_expected_constants(task.tests)))
    for constant in list(constants)[:10]:
        yield Mutant(
            f"def {name}(*_, **__):\n    return {constant}\n", f"always returns {constant}", solves_nothing=True
        )
    yield Mutant(
        f"def {name}(first=None, *_, **__):\n    return first\n", "returns its first argument", solves_nothing=True
    )


def _find_expected_constants(tests: str) -> Iterator[str]:
    """Yield the constants that the tests compare with by `==`."""
    for node in ast.walk(parse_python(tests) or ast.Module([], [])):
        if isinstance(node, ast.Compare) and isinstance(node.ops[0], ast.Eq):
            constant = ast.unparse(node.comparators[0])
            if isinstance(node.comparators[0], ast.Constant | ast.List | ast.Tuple) and len(constant) < 200:
                yield constant
