"""Small Python tasks for pretrained models: `builtin:functions/train.jsonl`, `heldout.jsonl` and `replay.jsonl`.

Similar task kinds form a family, and each family is either trained on or held out as a whole, so no held-out task has a
near-duplicate in training. Expected results are computed with the kind's own solution.
The kinds are in function_kinds.py; those of the demo's tiny model are in kinds.py. `replay.jsonl` has no kinds: it
is the part of data/general.py that is replayed.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from string import Template
from typing import Any

from haloforge.core.files import format_json_line, write_shared_folder
from haloforge.core.records import Task
from haloforge.data.general import list_replay_tasks
from haloforge.demo.function_kinds import HELD_OUT_KINDS, TRAINED_KINDS, Kind
from haloforge.engine.seeds import derive_seed
from haloforge.judge.api.tasks import format_prompt_row

FUNCTIONS_PREFIX = "builtin:functions/"
TRAIN_FILE = "train.jsonl"
HELD_OUT_FILE = "heldout.jsonl"
REPLAY_FILE = "replay.jsonl"
FUNCTION_FILES = (TRAIN_FILE, HELD_OUT_FILE, REPLAY_FILE)
CASES_PER_TASK = 5
PROMPT_FORMS = (
    "Write a Python function $head that returns $what.",
    "Define $head in Python. It returns $what.",
    "I need a Python function $head. It should return $what.",
    'Complete this Python function:\n\n```python\ndef $head:\n    """Return $what."""\n```',
)
"""Each kind has one task per prompt form, each with its own values for the kind's numbers and letters."""
_WORDS = (
    "apple", "banana", "cat", "dog", "egg", "fish", "garden", "house", "island", "juice", "kite", "lemon", "moon",
    "night", "ocean", "paper", "queen", "river", "stone", "tree", "umbrella", "violet", "water", "yellow", "zebra",
    "art", "sun", "tea", "level", "noon",
)  # fmt: skip
_LETTERS = "aeinorst"


def _draw_numbers(rng: random.Random) -> list[int]:
    return [rng.randint(1, 12) for _ in range(rng.randint(3, 7))]


ARGUMENT_DRAWS: dict[str, Callable[[random.Random], Any]] = {
    "n": lambda rng: rng.randint(1, 40),
    "a": lambda rng: rng.randint(1, 30),
    "b": lambda rng: rng.randint(1, 30),
    "year": lambda rng: rng.choice((1900, 2000, 2023, 2024, 2100, 1996, 2001)),
    "numbers": _draw_numbers,
    "others": _draw_numbers,
    "text": lambda rng: " ".join(rng.sample(_WORDS, rng.randint(2, 5))),
    "word": lambda rng: rng.choice(_WORDS),
    "other": lambda rng: rng.choice(_WORDS),
    "name": lambda rng: rng.choice(("Ada", "Bo", "Clara", "Dan", "Eve", "Finn")),
    "pattern": lambda rng: rng.choice(("level", "noon", "stone", "tree", "racecar", "abca")),
    "words": lambda rng: rng.sample(_WORDS, rng.randint(2, 5)),
}
"""Argument name → a function that samples its value. `element` is not listed: it is drawn from `numbers`."""


def make_tasks(held_out: bool) -> list[Task]:
    """Return the training tasks or the held-out tasks. The result is deterministic."""
    return _expand(HELD_OUT_KINDS if held_out else TRAINED_KINDS)


def _expand(kinds: Iterable[Kind]) -> list[Task]:
    tasks = []
    for kind in kinds:
        rng = random.Random(derive_seed(0, "functions", kind.head))
        tasks += [_task(kind, number, form, rng) for number, form in enumerate(PROMPT_FORMS)]
    return tasks


def _task(kind: Kind, number: int, form: str, rng: random.Random) -> Task:
    filled, cases = draw_cases(kind, rng, tries=20)
    name = filled.head.partition("(")[0]
    template_name = kind.head.partition("(")[0].replace("$", "")

    asserts = []
    for arguments, result in cases:
        argument_list = ", ".join(map(repr, arguments))
        asserts.append(f"assert {name}({argument_list}) == {result!r}\n")

    return Task(
        id=f"{template_name}-{number}",
        text=Template(form).substitute(head=filled.head, what=filled.what),
        language="python",
        tests="".join(asserts),
        tests_kind="python",
        entry_point=name,
        reference=f"def {filled.head}:\n    return {filled.answer}\n",
        metadata={"category": kind.family, "source": "haloforge functions"},
    )


def draw_cases(kind: Kind, rng: random.Random, tries: int) -> tuple[Kind, list[tuple[list[Any], Any]]]:
    """Fill the kind's template with random numbers and letters. Return it with test cases of (arguments, result).

    The results must not all be equal, or a constant would pass. After `tries` failed draws, the template is refilled.
    """
    while True:
        a = rng.randint(2, 9)
        c, d = rng.sample(_LETTERS, 2)
        values = {"A": a, "B": a + rng.randint(5, 20), "C": c, "D": d}
        filled = Kind(*(Template(text.replace("$A_", "${A}_")).substitute(values) for text in kind))

        cases: dict[str, tuple[list[Any], Any]] = {}
        for _ in range(tries):
            arguments = _draw_arguments(kind.head, rng)
            expected = eval(filled.answer, {**arguments})  # safe: the expression comes from our own tables
            cases[repr(arguments)] = (list(arguments.values()), expected)

            distinct_results = {repr(result) for _, result in cases.values()}
            if len(cases) >= CASES_PER_TASK and len(distinct_results) > 1:
                return filled, list(cases.values())


def _draw_arguments(head: str, rng: random.Random) -> dict[str, Any]:
    arguments: dict[str, Any] = {}
    for name in list_arguments(head):
        arguments[name] = rng.choice(arguments["numbers"]) if name == "element" else ARGUMENT_DRAWS[name](rng)
    return arguments


def list_arguments(head: str) -> list[str]:
    return head.partition("(")[2].rstrip(")").split(", ")


def find_builtin_file(name: str, home: Path) -> Path:
    """Return the path for `builtin:functions/…`, writing the files on first use. An unknown name's path is missing."""
    basename = name.removeprefix(FUNCTIONS_PREFIX)
    if basename == REPLAY_FILE:  # a separate folder, so that the digest in the other files' path is unchanged
        sets = {REPLAY_FILE: list_replay_tasks()}
    else:
        sets = {TRAIN_FILE: make_tasks(held_out=False), HELD_OUT_FILE: make_tasks(held_out=True)}

    texts = {file: format_tasks(tasks) for file, tasks in sets.items()}
    return write_builtin_files("functions", texts, home) / basename


def format_tasks(tasks: Iterable[Task]) -> str:
    return "".join(format_json_line(format_prompt_row(task)) for task in tasks)


def write_builtin_files(kind: str, files: Mapping[str, str], home: Path) -> Path:
    """Write these files on first use, and return their folder."""
    folder = home / "practice" / f"{kind}-{derive_seed(0, *files.values()):x}"
    write_shared_folder(folder, {name: text.encode() for name, text in files.items()})
    return folder
