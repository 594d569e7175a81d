"""The inputs of bench_load. Each is made once, when a job first needs it."""

from __future__ import annotations

import itertools
import json
import random
import subprocess
import sys
from collections.abc import Callable, Iterable
from functools import cached_property
from pathlib import Path
from typing import Any

from benchmarks.learning.studies import read_public_set
from benchmarks.made_up_run import MadeUpRun
from benchmarks.real_projects import fetch_project
from haloforge.core.files import RowFile

Row = dict[str, Any]

STUDIES = Path(__file__).parents[1] / "learning"
PACKAGES = ("furl==2.1.4", "mcp-server-git==2026.10.19")
"""The library and the functions for which benchmarks/learning has tasks."""
STOCK_SENTENCE = "\n\nInput\nThe first line contains the number of test cases t (1 <= t <= 100).\n\nOutput\n"


class MadeUpData:
    """Tasks and rows of about 1.5 KB. Their words are drawn from contest statements. They share one sentence."""

    def __init__(self, seed: int) -> None:
        self._rng = random.Random(seed)
        self._words = [word for row in read_public_set("stdio_prompts") for word in row["prompt"].split()]
        self._programs = [row["code"] for row in read_public_set("mbpp")]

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


def read_study(name: str) -> Iterable[Row]:
    return RowFile(STUDIES / f"{name}.jsonl").read()


class Inputs:
    def __init__(self, folder: Path) -> None:
        folder.mkdir(parents=True, exist_ok=True)
        self.folder = folder

    def write(self, name: str, rows: Iterable[Row], count: int) -> Path:
        """Return a file with the first rows."""
        file = self.folder / f"{name}-{count}.jsonl"
        if not file.exists():
            unfinished = file.with_suffix(".part")
            with unfinished.open("w", encoding="utf-8") as opened:
                opened.writelines(json.dumps(row) + "\n" for row in itertools.islice(rows, count))
            unfinished.rename(file)
        return file

    def make_tasks(self, count: int, seed: int = 0) -> Path:
        return self.write(f"tasks{seed}", _repeat(MadeUpData(seed).make_task), count)

    def make_conversations(self, count: int) -> Path:
        return self.write("conversations", _repeat(MadeUpData(0).make_conversation), count)

    def make_run(self, cycles: int) -> Path:
        run = self.folder / f"run-{cycles}"
        if not run.exists():
            MadeUpRun(run, cycles)
        return run

    @cached_property
    def environment(self) -> Path:
        """A virtual environment with PACKAGES."""
        environment = self.folder / "environment"
        if not environment.exists():
            subprocess.run([sys.executable, "-m", "venv", "--without-pip", environment], check=True)
            pip = [sys.executable, "-m", "pip", "--quiet", "--python", str(environment / "bin/python")]
            subprocess.run([*pip, "install", *PACKAGES], check=True)
        return environment

    @cached_property
    def docs(self) -> Path:
        """The README of furl."""
        return self._fetch_project(PACKAGES[0]) / "README.md"

    @cached_property
    def project(self) -> Path:
        return self._fetch_project("marshmallow==4.4.0")

    @cached_property
    def tools(self) -> Path:
        file = self.folder / "mcp.json"
        file.write_text(json.dumps({"mcpServers": {"git": {"command": str(self.environment / "bin/mcp-server-git")}}}))
        return file

    def _fetch_project(self, requirement: str) -> Path:
        project = self.folder / requirement.partition("=")[0]
        return project if project.exists() else fetch_project(requirement, self.folder)


def _repeat(make_row: Callable[[], Row]) -> Iterable[Row]:
    return (make_row() for _ in itertools.count())
