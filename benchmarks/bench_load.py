"""CPU time, memory and longest silence of the commands that read much data, alone or beside another checkout.

    python -m benchmarks.bench_load [--tasks 100000] [--rows 1000000] [--against CHECKOUT] [--only NAME …]

Tasks and rows have about 1.5 KB. Their words are drawn from the contest statements in HALOFORGE_TEST_DATA, so they are
distinct and share only a usual sentence. The dry runs need granite's tokenizer from the hub.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Sequence
from itertools import pairwise
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.machine import machine
from haloforge.core.files import RowFile

Row = dict[str, Any]

MODEL = "ibm-granite/granite-4.0-350m"
TEST_TASKS = 500
COMMANDS = {
    "stats": "data stats tasks.jsonl",
    "split": "data split tasks.jsonl --output {output}",
    "decontaminate": "data decontaminate tasks.jsonl --against test.jsonl --output {output}.jsonl",
    "raft-dry-run": f"raft train --model {MODEL} --tasks tasks.jsonl --output {{output}} --dry-run",
    "sft-dry-run": f"sft train --model {MODEL} --data rows.jsonl --output {{output}} --dry-run",
}
STOCK_SENTENCE = "\n\nInput\nThe first line contains the number of test cases t (1 <= t <= 100).\n\nOutput\n"


class Cost(NamedTuple):
    cpu_s: float
    peak_mb: float
    silent_s: float
    """The longest time on the clock without a line of output."""

    def __str__(self) -> str:
        return f"{self.cpu_s:.1f} | {self.peak_mb:,.0f} | {self.silent_s:.0f}"


class MadeUpData:
    def __init__(self, public_data: Path) -> None:
        self._rng = random.Random(0)
        statements = RowFile(public_data / "stdio_prompts.jsonl").read()
        self._words = [word for row in statements for word in row["prompt"].split()]
        self._programs = [row["code"] for row in RowFile(public_data / "mbpp.jsonl").read()]

    def make_task(self) -> Row:
        cases = [{"input": self._draw_numbers(6), "output": self._draw_numbers(1)} for _ in range(5)]
        return {"prompt": self._draw_statement(), "language": "cpp", "tests": cases}

    def make_conversation(self) -> Row:
        answer = f"{self._draw_words(40)}\n```python\n{self._rng.choice(self._programs)}\n```"
        messages = [{"role": "user", "content": self._draw_statement()}, {"role": "assistant", "content": answer}]
        return {"messages": messages}

    def _draw_statement(self) -> str:
        return self._draw_words(self._rng.randint(80, 200)) + STOCK_SENTENCE + self._draw_words(15)

    def _draw_words(self, count: int) -> str:
        return " ".join(self._rng.choices(self._words, k=count))

    def _draw_numbers(self, count: int) -> str:
        return " ".join(str(self._rng.randrange(10**9)) for _ in range(count)) + "\n"


def write_rows(file: Path, make_row: Callable[[], Row], count: int) -> None:
    with file.open("w", encoding="utf-8") as opened:
        opened.writelines(json.dumps(make_row()) + "\n" for _ in range(count))


def measure(words: Sequence[str], checkout: Path, folder: Path) -> Cost:
    """Run a command of this checkout's haloforge in the folder."""
    environment = {**os.environ, "PYTHONPATH": str(checkout), "PYTHONUNBUFFERED": "1", "HALOFORGE_HOME": str(folder)}
    command = [sys.executable, "-m", "haloforge", *words]
    with subprocess.Popen(
        command, cwd=folder, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True
    ) as process:
        assert process.stdout is not None
        times = [time.monotonic()]
        last_line = ""
        for line in process.stdout:
            times.append(time.monotonic())
            last_line = line
        _, status, usage = os.wait4(process.pid, 0)

    if status:
        raise SystemExit(f"haloforge {' '.join(words)} failed in {checkout}: {last_line}")
    silent_s = max(later - earlier for earlier, later in pairwise([*times, time.monotonic()]))
    return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024, silent_s)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--tasks", type=int, default=100_000)
    parser.add_argument("--rows", type=int, default=1_000_000, help="for SFT")
    parser.add_argument("--against", type=Path, help="another checkout of haloforge")
    parser.add_argument("--only", nargs="+", choices=COMMANDS, default=list(COMMANDS))
    arguments = parser.parse_args()
    data = MadeUpData(Path(os.environ["HALOFORGE_TEST_DATA"]))

    print(machine())
    other_heading = " the other's CPU s | MB | silent s | times as quick |" if arguments.against else ""
    print(f"| command | size | CPU s | MB | silent s |{other_heading}")
    print("|---|" + "--:|" * (8 if arguments.against else 4))
    with tempfile.TemporaryDirectory() as name:
        folder = Path(name)
        write_rows(folder / "test.jsonl", data.make_task, TEST_TASKS)
        write_rows(folder / "tasks.jsonl", data.make_task, arguments.tasks)
        if "sft-dry-run" in arguments.only:
            write_rows(folder / "rows.jsonl", data.make_conversation, arguments.rows)

        for title in arguments.only:
            size = arguments.rows if title == "sft-dry-run" else arguments.tasks
            ours = measure(COMMANDS[title].format(output=title).split(), Path(__file__).parents[1], folder)
            row = f"| {title} | {size:,} | {ours} |"
            if arguments.against:
                words = COMMANDS[title].format(output=f"other-{title}").split()
                theirs = measure(words, arguments.against.resolve(), folder)
                row += f" {theirs} | {theirs.cpu_s / ours.cpu_s:.1f} |"
            print(row, flush=True)


if __name__ == "__main__":
    main()
