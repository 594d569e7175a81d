"""The checks that every mined task must pass, in any language, using the verifier that will judge its answers.

They need only the task and its stored project, so `haloforge data validate` can apply them to older files too.
"""

from __future__ import annotations

import ast
from collections.abc import Callable, Hashable
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache

from haloforge.core import records as r
from haloforge.core.errors import MissingTool
from haloforge.core.records import Answer, Place, Task, VerifyResult
from haloforge.data.mining.cheats import list_cheats, write_table
from haloforge.data.mining.mutating import Mutation, garble_unshown_texts
from haloforge.data.mining.prompts import fence_code
from haloforge.data.mining.syntax import MAX_SPOT_LINES, Function, SourceFile
from haloforge.judge.api.answers import is_copied, parse_python
from haloforge.judge.api.projects import Refused, place_answer, read_project

ACCEPTS_CHEAT = "places where the tests accept code that does nothing, or a constant"
ACCEPTS_TABLE = "places where the tests accept the values that the prompt shows"
DEMANDS_TEXT = "places where the tests demand a text that no prompt shows"
SHOWS_ANSWER = "places whose answer stands in the prompt"
EXPLAINS_NOTHING = "long bodies whose prompt has no description, test or caller"
REFUSES_REFERENCE = "places whose own code does not pass as an answer"

Shortcut = Callable[[Mutation], str | None]
"""Returns the status that a verdict on a mutant would have, if a cheaper run of the same tests settles it."""


class Gate:
    """Finds why a task must be dropped: one of the reasons above, with any details after a colon. Thread-safe."""

    def __init__(self, verify: Callable[[Answer], VerifyResult]) -> None:
        self._verify = verify
        self._verdicts: dict[Hashable, VerifyResult] = {}

    def find_fault(self, task: Task, shortcut: Shortcut | None = None) -> str:
        """Return the task's first fault, or "". The cheapest checks come first."""
        place, file, function = _locate(task)
        body_start, body_end = place.body
        is_long_body = task.metadata.get("category") == "function" and body_end - body_start >= MAX_SPOT_LINES
        shows_usage = "\n\n```" in task.text  # a second code block, with a test or a caller
        if is_long_body and not shows_usage and not file.has_description(function):
            return EXPLAINS_NOTHING

        if fault := self.find_cheat(task, shortcut):
            return fault

        table = write_table(file, function, task.text)
        if table and self._try(task, table, shortcut) == r.PASSED:
            return ACCEPTS_TABLE

        # If the tests fail once the strings that the prompt hides are garbled, an answer would have to guess them.
        garbled = garble_unshown_texts(file, function, place.lines, task.text)
        if garbled and self._try(task, garbled, shortcut) not in (r.PASSED, r.COMPILE_ERROR):
            return DEMANDS_TEXT
        return self._try_references(task)

    def find_cheat(self, task: Task, shortcut: Shortcut | None = None) -> str:
        """Return the fault if the answer can be copied, or a stub or a constant passes."""
        place, file, function = _locate(task)
        if is_copied(file.read_lines(place.lines), task.text, file.language):
            return SHOWS_ANSWER
        for cheat in list_cheats(file, function, place.lines):
            if self._try(task, cheat, shortcut) == r.PASSED:
                return f"{ACCEPTS_CHEAT}: {cheat.text.strip()}"
        return ""

    def _try_references(self, task: Task) -> str:
        """Verify the reference as it is stored, and in chat replies as the bare lines and as the whole function."""
        place, file, function = _locate(task)
        answers = [task.reference or ""]
        for lines in (place.lines, file.find_whole_lines(function)):
            block = fence_code(file.language, file.read_lines(lines))
            answers.append(f"Here is the code:\n\n{block}\n\nThat should work.")

        for text in answers:
            verdict = self._judge(Answer(text, task))
            if not verdict.success:
                return f"{REFUSES_REFERENCE}: {verdict.error or verdict.details}"
        return ""

    def _try(self, task: Task, mutant: Mutation, shortcut: Shortcut | None) -> str:
        status = shortcut(mutant) if shortcut else None
        if status:
            return status

        # An answer cannot be empty, but a stub can. So submit the whole body with the mutant spliced in.
        place, file, function = _locate(task)
        body = "\n".join(file.splice_body(function, mutant.lines, mutant.text))
        whole_body_task = replace(task, place=replace(place, lines=place.body))
        return self._judge(Answer(body, whole_body_task, as_it_stands=True)).status

    def _judge(self, answer: Answer) -> VerifyResult:
        """Verify an answer, or reuse the verdict on the same code under the same tests. Raises MissingTool."""
        key = _identify_run(answer)
        verdict = self._verdicts.get(key) or self._verify(answer)
        if verdict.status in r.UNDECIDED:
            raise MissingTool(f"a mined task cannot be verified here: {verdict.error or verdict.details}")
        if key:
            self._verdicts[key] = verdict
        return verdict


def _locate(task: Task) -> tuple[Place, SourceFile, Function]:
    place = task.place
    assert place is not None
    file = _parse(place.project, place.path, task.language or "python")
    return place, file, Function(place.path, place.function, place.first, place.body, scopes=())


@lru_cache(maxsize=16)
def _parse(project: str, path: str, language: str) -> SourceFile:
    return SourceFile(path, read_project(project).read_source(path), language)


def _identify_run(answer: Answer) -> Hashable:
    """Return a cache key of the placed code and its tests, or None if the answer does not fit into its function."""
    place, file, function = _locate(answer.task)
    with suppress(Refused):
        if placed := place_answer(answer, file.text, guards_exit=False):
            tests = read_project(place.project).find_part(place.path).find_tests(place.path, placed.replaced)
            code = placed.edit.text
            lines = placed.edit.lines
            if file.language == "python":
                code = _normalise_python("\n".join(code.split("\n")[lines.start - 1 : lines.stop - 1]))
            return place.project, function, hash((code, *tests))
    return None


def _normalise_python(code: str) -> str:
    """Dump a function's syntax tree without docstrings, which only an answer with the whole function repeats."""
    tree = parse_python(f"if 1:\n{code}" if code[:1].isspace() else code)
    if tree is None:
        return code

    for node in ast.walk(tree):
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            while ast.get_docstring(node) is not None:
                del node.body[0]
    return ast.dump(tree)
