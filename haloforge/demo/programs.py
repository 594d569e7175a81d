"""Whole-program (stdin/stdout) tasks for pretrained models: `builtin:programs/…`.

The kinds are those of functions.py, reworded as programs, plus some that need two steps. Three files share the same
kinds, with different wording and numbers: `train.jsonl` for training, `choose.jsonl` for validation, `new.jsonl` for
testing. `harder.jsonl` and `other.jsonl` have kinds that are never trained on, and `examples.jsonl` has few-shot
examples. Expected outputs are computed with the kind's own solution.
"""

from __future__ import annotations

import random
from collections.abc import Iterable, Sequence
from pathlib import Path
from string import Template
from typing import Any

from haloforge.core.files import format_json_line
from haloforge.core.records import Case, Task
from haloforge.demo import functions
from haloforge.demo.function_kinds import HELD_OUT_KINDS, TRAINED_KINDS, Kind
from haloforge.demo.functions import draw_cases, list_arguments
from haloforge.engine.seeds import derive_seed

PROGRAMS_PREFIX = "builtin:programs/"
PROMPT_FORMS = (
    "Write a Python program that reads $reads and prints $what.",
    "Read $reads from standard input, and print $what. Use Python.",
    "I want a Python program. Its input is $reads; its output is $what.",
    "Python program wanted: read $reads, print $what.",
    "How would you read $reads in Python and then print $what? Answer with the whole program.",
)
FORMS_BY_FILE: dict[str, Sequence[int]] = {"train.jsonl": (0, 1, 2), "choose.jsonl": (3,), "new.jsonl": (4,)}
"""File → the indices of the PROMPT_FORMS that its tasks use. Each task also gets its own numbers and letters."""
TASK_FILES = (*FORMS_BY_FILE, "harder.jsonl", "other.jsonl")
EXAMPLES_FILE = "examples.jsonl"
PROGRAM_FILES = (*TASK_FILES, EXAMPLES_FILE)
READS = {
    **dict.fromkeys(("n", "a", "b"), "a whole number {}"),
    "year": "a year",
    "numbers": "a line of whole numbers",
    "text": "a line of text",
    "word": "a word",
    "name": "a name",
    "words": "a line of words",
}
"""Argument name → how the prompt describes that input. Kinds with other arguments are left out."""
HARDER_KINDS = (
    Kind("two steps", "(numbers)", "the sum of the squares of the numbers", "sum(x * x for x in numbers)"),
    Kind("two steps", "(numbers)", "the sum of those numbers that are greater than $A",
         "sum(x for x in numbers if x > $A)"),
    Kind("two steps", "(numbers)", "how many of the numbers are odd and greater than $A",
         "sum(x % 2 == 1 and x > $A for x in numbers)"),
    Kind("two steps", "(numbers)", "the largest number times $A", "max(numbers) * $A"),
    Kind("two steps", "(numbers)", "the sum of the largest and the smallest number", "max(numbers) + min(numbers)"),
    Kind("two steps", "(numbers)", "the second largest of the numbers", "sorted(numbers)[-2]"),
    Kind("two steps", "(numbers)", "the sum of the numbers without the first one", "sum(numbers[1:])"),
    Kind("two steps", "(numbers)", "a list of the even numbers, each of them plus $A",
         "[x + $A for x in numbers if x % 2 == 0]"),
    Kind("two steps", "(numbers)", "a list of the numbers in reverse order, each of them doubled",
         "[2 * x for x in numbers[::-1]]"),
    Kind("two steps", "(numbers)", "a list of the $A smallest numbers, from small to large", "sorted(numbers)[:$A]"),
    Kind("two steps", "(a, b)", "the square of the sum of a and b", "(a + b) ** 2"),
    Kind("two steps", "(a, b)", "a times b, plus $A", "a * b + $A"),
    Kind("two steps", "(a, b)", "whether the sum of a and b is even", "(a + b) % 2 == 0"),
    Kind("two steps", "(a, b)", "what is left if the smaller number is taken from the larger", "abs(a - b)"),
    Kind("two steps", "(n)", "whether n is even and greater than $A", "n % 2 == 0 and n > $A"),
    Kind("two steps", "(n)", "the sum of the squares from 1 to n", "sum(i * i for i in range(1, n + 1))"),
    Kind("two steps", "(n)", "a list of the odd numbers from 1 to n", "list(range(1, n + 1, 2))"),
    Kind("two steps", "(n)", "the remainder of the square of n divided by $A", "n * n % $A"),
    Kind("two steps", "(text)", "the text backwards and in capital letters", "text[::-1].upper()"),
    Kind("two steps", "(text)", "how many of its letters are a vowel or '$C'", "sum(c in 'aeiou$C' for c in text)"),
    Kind("two steps", "(words)", "how many of the words have more than $A letters", "sum(len(w) > $A for w in words)"),
    Kind("two steps", "(words)", "the longest word in capital letters; of several the first",
         "max(words, key=len).upper()"),
    Kind("two steps", "(word)", "the word without its first and its last letter", "word[1:-1]"),
    Kind("two steps", "(word)", "the first letter of the word, $A times in a row", "word[0] * $A"),
)  # fmt: skip
EXAMPLES = (
    (
        "I want a Python program. Its input is a word; its output is yes if the word has a hyphen, and no if not.",
        'word = input()\nprint("yes" if "-" in word else "no")',
    ),
    (
        "Read a line of whole numbers from standard input, and print a list of those that end in 7, one per line. "
        "Use Python.",
        "numbers = list(map(int, input().split()))\nfor x in numbers:\n    if x % 10 == 7:\n        print(x)",
    ),
    (
        "I want a Python program. Its input is a line of text; its output is the text with its case swapped.",
        "text = input()\nprint(text.swapcase())",
    ),
    (
        "Write a Python program that reads two lines with the whole numbers a and b and prints a shifted left by b.",
        "a = int(input())\nb = int(input())\nprint(a << b)",
    ),
)
"""Few-shot examples, which belong to none of these kinds."""


def select_kinds(kinds: Iterable[Kind]) -> list[Kind]:
    """Return the kinds whose arguments a program can read, and whose result has one usual printed form."""
    return [kind for kind in kinds if READS.keys() >= set(list_arguments(kind.head)) and " / " not in kind.answer]


def make_program_tasks(file: str) -> list[Task]:
    """Return the tasks of one of PROGRAM_FILES. The result is deterministic."""
    kinds = {"harder.jsonl": HARDER_KINDS, "other.jsonl": HELD_OUT_KINDS}.get(file, TRAINED_KINDS)
    tasks = []
    for kind_index, kind in enumerate(select_kinds(kinds)):
        rng = random.Random(derive_seed(0, "programs", file, kind.head, kind.what))
        family = kind.family.replace(" ", "_")
        for number, form in enumerate(FORMS_BY_FILE.get(file, (0, 1))):
            id_ = f"{file.partition('.')[0]}-{family}-{kind_index}-{number}"
            tasks.append(_make_task(kind, id_, PROMPT_FORMS[form], rng))
    return tasks


def _make_task(kind: Kind, id_: str, form: str, rng: random.Random) -> Task:
    filled, cases = draw_cases(kind, rng, tries=40)
    names = list_arguments(kind.head)
    _, example_result = cases[0]

    stdio_cases = []
    for arguments, result in cases:
        stdin = "".join(_format(value, between=" ") + "\n" for value in arguments)
        stdio_cases.append(Case(stdin, _format(result) + "\n"))

    return Task(
        id_,
        Template(form).substitute(reads=_describe(names), what=_say(filled.what, example_result)),
        "python",
        cases=tuple(stdio_cases),
        reference=_write_solution(names, filled.answer, example_result),
        metadata={"category": kind.family, "source": "haloforge programs"},
    )


def _describe(names: Sequence[str]) -> str:
    if list(names) == ["a", "b"]:
        return "two lines with the whole numbers a and b"
    (name,) = names
    return READS[name].format(name)


def _say(what: str, result: Any) -> str:
    """Reword a description of what a function returns as one of what a program prints."""
    if isinstance(result, bool):
        return f"yes if {what.removeprefix('whether ')}, and no if not"
    return f"{what}, one per line" if isinstance(result, list) else what


def _format(value: Any, between: str = "\n") -> str:
    if isinstance(value, bool):
        return "yes" if value else "no"
    return between.join(map(str, value)) if isinstance(value, list) else str(value)


def _write_solution(names: Sequence[str], answer: str, result: Any) -> str:
    readers = {"numbers": "list(map(int, input().split()))", "words": "input().split()"}
    readers |= dict.fromkeys(("text", "word", "name"), "input()")
    lines = [f"{name} = {readers.get(name, 'int(input())')}" for name in names]

    if isinstance(result, list):
        lines += [f"for x in {answer}:", "    print(x)"]
    elif isinstance(result, bool):
        lines.append(f"print('yes' if {answer} else 'no')")
    else:
        lines.append(f"print({answer})")
    return "\n".join(lines) + "\n"


def find_program_file(name: str, home: Path) -> Path:
    """Return the path for `builtin:programs/…`, writing the files on first use. An unknown name's path is missing."""
    texts = {file: functions.format_tasks(make_program_tasks(file)) for file in TASK_FILES}
    examples = ({"prompt": prompt, "completion": f"```python\n{code}\n```"} for prompt, code in EXAMPLES)
    texts[EXAMPLES_FILE] = "".join(map(format_json_line, examples))
    return functions.write_builtin_files("programs", texts, home) / name.removeprefix(PROGRAMS_PREFIX)
