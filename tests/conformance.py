"""Real programs with known verdicts: every one must get the status that its set names.

`python -m tests.conformance [SET …]` judges all rows of the sets, mixed, with one verifier `auto`, and prints a table;
tests/test_conformance.py asserts the same. Rows in languages that `auto` does not judge are only counted.
"""

from __future__ import annotations

import json
import os
import random
import sys
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.importers.answer_files import parse_answer
from haloforge.judge.verifiers import MultiLanguageVerifier, get_verifier, verdict
from tests.public_data import is_unavailable

STATUSES = {
    "pass": {"passed"},
    "compiles": {"compiled"},
    "wrong_answer": {"wrong_answer", "tests_failed"},
    "runtime_error": {"runtime_error", "tests_failed"},
    "memory": {"memory_limit", "runtime_error"},
    "compile_error": {"compile_error"},
    "timeout": {"timeout"},
    "output_limit": {"output_limit"},
}
"""What a set says → what we may say."""
SETS = (
    "humaneval", "humaneval_mutants", "humanevalpack_python", "codegen16b_humaneval", "mbpp", "mbpp_sanitized",
    "exercism_python",
    "humanevalx_cpp", "humanevalx_rust", "humanevalx_go", "humanevalpack_cpp", "humanevalpack_rust",
    "humanevalpack_go", "multiple_gpt_cpp", "multiple_gpt_rust", "multiple_gpt_go", "multiple_gpt_csharp",
    "exercism_rust", "exercism_go", "stdio_kth_2013_2015", "stdio_po_training", "problemtools_examples",
    "limits_conformance", "codeforces_cpp_r1_compile", "windows_mingw_compile",
    "humanevalx_javascript", "humanevalpack_javascript", "humanevalx_java", "humanevalpack_java",
)  # fmt: skip
LEAST_SPLIT = {"humaneval": 155, "mbpp": 960, "exercism_python": 60}
"""How many right answers of a set must pass with their tests in another box."""
COMPLETIONS = ("multiple_gpt_cpp", "multiple_gpt_rust", "multiple_gpt_go", "multiple_gpt_csharp")
"""Sets whose rows also have the raw answer, which must come to the verdict of its code."""
RANDOM_POLYNOMIALS = "its tests draw unseeded polynomials, and it fails about one run in 1,000 under plain Node too"
EXCEPTIONS: dict[tuple[str, str], str] = {
    ("MultiPL-E/go/HumanEval_39_prime_fib", "completion"): "all given tests pass; under go test an Example of the "
    "answer's own fails, which goes where the tests bring the entry point",
    (
        "HumanEval-X/Go/95",
        "code",
    ): "loops over a map, whose order Go draws anew each time, and stops at its second key: "
    "of {p, A, B} it says what its tests want or the contrary",
    ("HumanEval-X/JavaScript/32", "code"): RANDOM_POLYNOMIALS,
    ("HumanEvalPack/JavaScript/32/canonical", "code"): RANDOM_POLYNOMIALS,
    ("HumanEvalPack/JavaScript/25/buggy", "code"): "fills an array without end, and meets our limit of time or memory "
    "before V8's own limit of its length",
    ("piston/fallocate.py", "code"): "makes a text of 218 MB first, which its 256 MB do not hold",
    ("piston/file_persistance.py", "code"): "writes into /dev/shm and /run/lock, which boxes do not have",
    ("problemtools/different/slow_accepted/different_slow.py", "code"): "loops 10^8 times within 6 s, which CPython "
    "does not",
    ("exercism-rust/book-store/example", "code"): "needs Rust 1.88: let chains",
    ("exercism-rust/leap/example", "code"): "needs Rust 1.87: is_multiple_of",
    ("exercism-rust/nth-prime/example", "code"): "needs Rust 1.87: is_multiple_of",
    ("exercism-rust/perfect-numbers/example", "code"): "needs Rust 1.87: is_multiple_of",
}
"""(row, field) → why it may get another status: the row itself is wrong, or this machine's compiler too old for it."""


@dataclass(frozen=True)
class Item:
    """A row to judge."""

    of: str
    """Its set."""
    row: dict[str, Any]
    field: str = "code"
    """Which of its answers: `code`, or `completion`, the raw one."""

    def answer(self) -> Answer:
        """Programs that end by themselves get four times their limit: it was taken on another machine."""
        other = {"code": "completion", "completion": "code"}[self.field]
        row = {key: value for key, value in self.row.items() if key != other}
        if "timeout" not in self.named and row.get("time_limit_s"):
            row["time_limit_s"] *= 4
        return parse_answer(row)

    @property
    def named(self) -> set[str]:
        return {self.row["verdict"], *self.row.get("accept", [])}


@dataclass(frozen=True)
class VerifiedSample:
    item: Item
    result: VerifyResult

    @property
    def excepted(self) -> str:
        return EXCEPTIONS.get((self.item.row["id"], self.item.field), "")

    @property
    def right(self) -> bool:
        return self.result.status in set().union(*(STATUSES[verdict] for verdict in self.item.named))

    @property
    def passed_split(self) -> bool:
        return self.result.status == "passed" and self.result.trust == "split"


def data_folder() -> Path | None:
    named = os.environ.get("HALOFORGE_TEST_DATA")
    return Path(named) if named else None


def rows(folder: Path, name: str) -> tuple[list[dict[str, Any]], int]:
    """(the rows of a set that `auto` judges, how many others it has).

    Rows with Python tests get a `reference`, as rows of a user's have one: a right answer to the same tests.
    """
    everything = _read(folder, name)
    known = [row for row in everything if row["language"] in MultiLanguageVerifier.rows or _python(row)]
    right = _references(folder)
    known = [{**row, "reference": right[_tests(row)]} if _tests(row) in right else row for row in known]
    return known, len(everything) - len(known)


def _read(folder: Path, name: str) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (folder / f"{name}.jsonl").read_text().splitlines()]


def _python(row: dict[str, Any]) -> bool:
    """Whether it has tests in Python, and not only cases for a Python program."""
    return row["language"] == "python" and row["tests_kind"] in ("python", "files")


def _tests(row: dict[str, Any]) -> str:
    return json.dumps([row.get("tests"), row.get("files")])


@cache
def _references(folder: Path) -> dict[str, str]:
    """Tests in Python → the first right answer to them that a set has."""
    found: dict[str, str] = {}
    for row in (row for name in SETS if not is_unavailable(folder, name) for row in _read(folder, name)):
        if row["verdict"] == "pass" and _python(row):
            found.setdefault(_tests(row), row["code"])
    return found


def part(chosen: Sequence[dict[str, Any]], most: int) -> list[dict[str, Any]]:
    """At most `most` rows of each language and verdict, evenly spread."""
    groups: dict[tuple[str, str], list[dict[str, Any]]] = defaultdict(list)
    for row in chosen:
        groups[row["language"], row["verdict"]].append(row)
    return [group[i * len(group) // min(most, len(group))] for group in groups.values()
            for i in range(min(most, len(group)))]  # fmt: skip


def judge(items: Iterable[Item]) -> Iterator[VerifiedSample]:
    """Each item's verdict by one verifier `auto`, in an order that mixes the sets and is the same each time."""
    items = list(items)
    random.Random(6).shuffle(items)
    verifier = get_verifier("auto", max_workers=os.cpu_count() or 1)

    def judged(item: Item) -> VerifiedSample:
        answer = item.answer()
        return VerifiedSample(item, verdict(verifier, answer))

    try:
        with ThreadPoolExecutor(verifier.max_workers) as pool:
            yield from pool.map(judged, items)
    finally:
        verifier.cleanup()


def fields(name: str) -> tuple[str, ...]:
    return ("code", "completion") if name in COMPLETIONS else ("code",)


def main(names: Sequence[str]) -> int:
    folder = data_folder()
    if folder is None:
        print("set HALOFORGE_TEST_DATA to the folder that `make test-data` builds", file=sys.stderr)
        return 2
    if left_out := [name for name in names or SETS if is_unavailable(folder, name)]:
        print(f"Left out, because `make test-data` does not rebuild them: {', '.join(left_out)}\n")
    if not (names := [name for name in names or SETS if name not in left_out]):
        return 2
    known = {name: rows(folder, name) for name in names}
    items = [Item(name, row, field) for name in names for field in fields(name) for row in known[name][0]]
    judged = []
    for one in judge(items):
        judged.append(one)
        if len(judged) % 500 == 0:
            print(f"{len(judged)} of {len(items)}", file=sys.stderr, flush=True)
    print("| set | rows | right | trust | CPU ms per row | statuses |\n|--|--|--|--|--|--|")
    for name in names:
        for field in fields(name):
            of_set = [one for one in judged if (one.item.of, one.item.field) == (name, field)]
            title = f"{name}{' (raw answers)' if field == 'completion' else ''}"
            left = f" (and {known[name][1]} in other languages)" if known[name][1] else ""
            right = sum(one.right for one in of_set)
            trust = _counts(one.result.trust or "none" for one in of_set)
            cpu_ms = 1000 * sum(one.result.cpu_s for one in of_set) / max(1, len(of_set))
            statuses = _counts(one.result.status for one in of_set)
            print(f"| {title} | {len(of_set)}{left} | {right} | {trust} | {cpu_ms:.0f} | {statuses} |")
    ids = {one.item.row["id"]: one.result.metadata["not_split"] for one in judged if "not_split" in one.result.metadata}
    for id, reason in sorted(ids.items()):
        print(f"{id}: judged in one process, because {reason}")
    wrong = [one for one in judged if not one.right]
    for one in wrong:
        row, result = one.item.row, one.result
        print(f"{row['id']}: {row['verdict']}, but {result.status}: {result.details} {result.error} {one.excepted}")
    split = Counter(one.item.of for one in judged if one.passed_split)
    few = {name: split[name] for name in names if split[name] < LEAST_SPLIT.get(name, 0)}
    for name, count in few.items():
        print(f"{name}: only {count} right answers pass with their tests in another box, not {LEAST_SPLIT[name]}")
    return int(bool(few) or any(not one.excepted for one in wrong))


def _counts(words: Iterable[str]) -> str:
    return ", ".join(f"{count} {word}" for word, count in Counter(words).most_common())


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
