"""The calls that a live page can make. They name runs, tasks and samples by number, so no client can pass a path."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import asdict
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.page.document import render_document
from haloforge.page.samples import select_texts
from haloforge.page.updates import make_update
from haloforge.page.watched import WatchedRun
from haloforge.run.folders.stopping import stop_run


class PageCalls:
    """The page's thread-safe API. Only updates change the indexes, and only by appending, so reads need no lock."""

    def __init__(self, runs: Sequence[WatchedRun]) -> None:
        self.by_name: dict[str, Callable[..., Any]] = {
            "update": self._update,
            "texts": self._read_texts,
            "search": self._search,
            "stop": self._stop,
            "judge": judge_pasted,
        }
        self.last_update = -math.inf
        """When the last update that is complete began, by `time.monotonic`."""
        self._runs = runs
        self._update_lock = threading.Lock()

    def render_page(self) -> str:
        with self._update_lock:
            for run in self._runs:
                run.refresh()
            return render_document(self._runs, live=True)

    def _update(self, known: list[dict[str, int]]) -> dict[str, Any]:
        with self._update_lock:
            start_time = time.monotonic()
            update = make_update(self._runs, known)
            self.last_update = start_time
            return update

    def _read_texts(self, run: int, kind: str, numbers: list[int]) -> list[dict[str, Any]]:
        return [*map(self._runs[run].indexes[kind].read_texts, numbers)]

    def _search(self, run: int, text: str, start: int, end: int, kind: str = "samples") -> list[int]:
        """Return the numbers in `range(start, end)` of the tasks or samples that contain the text, ignoring case."""
        index = self._runs[run].indexes[kind]
        needle = text.lower()
        numbers = range(len(index.rows))[start:end]
        return [number for number in numbers if needle in index.read_searched_text(number).lower()]

    def _stop(self, run: int) -> str:
        result = stop_run(self._runs[run].folder)
        if result.state != "stopping":
            raise BadInput(": ".join(filter(None, (result.message, result.command))))
        return result.message


def judge_pasted(answer: str, language: str = "", tests: str = "", stdin: str = "", expect: str = "") -> dict[str, Any]:
    """Verify an answer against test code or an expected output. Raises BadInput, or the judge's errors.

    A run's verifier settings are not used: they can name code to import, and a folder may be somebody else's.
    """
    from haloforge.judge.api.importers import make_answer
    from haloforge.judge.api.verdicts import get_judge

    if not answer.strip():
        raise BadInput("the answer is empty; paste a program, or a model's whole answer")
    if bool(tests.strip()) == bool(expect.strip()):
        raise BadInput("give either test code, or the output that is expected for the input")

    case = {"input": stdin and stdin.removesuffix("\n") + "\n", "output": expect}
    task = {"tests": tests if tests.strip() else [case], "language": language or None}
    pasted = make_answer(answer, task, is_program=False)

    judge = get_judge("auto", {"max_workers": 1})
    judge.check([pasted.task])
    result = judge.verify(pasted)
    return {**select_texts({**asdict(result), "completion": answer}), "solved": result.success}
