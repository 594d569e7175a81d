"""The tools `verify` and `audit_tests`. Neither uses the cache of verdicts: an assistant could write to that file."""

from __future__ import annotations

import json
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haloforge.assistant.bounds import find_text_file, require_size
from haloforge.assistant.collecting import collect_task
from haloforge.assistant.workers import Reply
from haloforge.core.errors import BadInput
from haloforge.core.records import PASSED, Answer, Task
from haloforge.core.texts import read_text
from haloforge.data.audit import audit, can_mutate
from haloforge.judge.api.answers import LANGUAGES, parse_language
from haloforge.judge.api.importers import has_fences, make_answer, open_notebook, read_tests
from haloforge.judge.api.verdicts import MAX_LINE_CHARACTERS, Judge, get_judge, summarise_verdict
from haloforge.judge.api.verifiers import make_printable

OWN_TESTS_NOTE = "The assistant brought these tests and could have weakened them. Say so when you report this."
MAX_SHOWN_PROGRAMS = 10


@dataclass(frozen=True)
class Submission:
    """The code and the tests that an assistant has submitted, each as text or as a file name."""

    code: str
    code_file: str
    tests: str | list[dict[str, Any]]
    tests_file: str
    language: str
    fixed: Task | None
    """A task from the user's `--tasks` file, whose tests are used instead of the assistant's."""

    def read_answer(self) -> Answer:
        """Read the code and combine it with its tests. Raises BadInput."""
        if bool(self.code) == bool(self.code_file):
            raise BadInput("give one of code and code_file")
        if sum(map(bool, (self.tests, self.tests_file, self.fixed))) != 1:
            raise BadInput("give one of tests, tests_file and task; the tests of a task are fixed")

        code = open_notebook(self.code or read_text(find_text_file(self.code_file), "code"))
        require_size("code", len(code.encode(errors="replace")))
        if self.fixed:
            return Answer(code, self.fixed, as_it_stands=not has_fences(code))
        return make_answer(code, self._read_row())

    def _read_row(self) -> dict[str, Any]:
        language = parse_language(self.language or Path(self.code_file).suffix.removeprefix("."))
        if self.language and language is None:
            raise BadInput(f"language is {self.language!r}; expected one of {', '.join(LANGUAGES)}")
        require_size("tests", len(json.dumps(self.tests)))
        row = read_tests(str(find_text_file(self.tests_file)), language) if self.tests_file else {"tests": self.tests}
        return {"language": language, **row}

    def describe_origin(self) -> Reply:
        if self.fixed:
            return {"tests_by": "user", "task": self.fixed.id}
        return {"tests_by": "assistant", "note": OWN_TESTS_NOTE}


def verify_code(submission: Submission, prompt: str, collection: Path | None, allow_weak: bool) -> Reply:
    """Verify the code, and add its task to the `collection` file if there is one.

    Args:
        prompt: the task statement to store in the collection.
    """
    require_size("prompt", len(prompt.encode(errors="replace")))
    answer = submission.read_answer()
    result = _prepare_judge(answer.task, allow_weak).verify(answer)
    reply = summarise_verdict(result, answer.text) | submission.describe_origin()
    if collection and not submission.fixed:
        reply["collected"] = collect_task(collection, replace(answer.task, text=prompt or answer.task.text), result)
    return reply


def audit_tests(submission: Submission, allow_weak: bool) -> Reply:
    """Report the mutants of the code, and the stock cheats, that pass the tests although they are wrong."""
    answer = submission.read_answer()
    if not can_mutate(answer.task):
        raise BadInput(f"these tests are of kind {answer.task.tests_kind}; only cases and Python tests can be audited")

    (finding,) = audit([replace(answer.task, reference=answer.text)], _prepare_judge(answer.task, allow_weak))
    if finding.reference is None or finding.reference.status != PASSED:
        raise BadInput("the code does not pass these tests, and `verify` says why; an audit needs a right program")

    # List stubs and stock cheats before mutants.
    weaknesses = sorted(finding.weaknesses, key=lambda weakness: not weakness.solves_nothing)
    examples = [
        {"program": weakness.description, "wrong_for": make_printable(weakness.input or "", MAX_LINE_CHARACTERS)}
        for weakness in weaknesses[:MAX_SHOWN_PROGRAMS]
    ]
    return {"tried": finding.tried, "accepted": len(weaknesses), "examples": examples} | submission.describe_origin()


def _prepare_judge(task: Task, allow_weak: bool) -> Judge:
    judge = get_judge("auto", {"max_workers": 1, "allow_weak": allow_weak})
    judge.check([task])
    return judge
