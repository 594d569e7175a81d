"""Tasks out of a repository: functions whose body is taken out, judged by the project's own tests.

Nothing leaves the machine, and no model is asked. projects.py reads the files, python.py and compiled.py find the
functions, and here they are tried in the sandbox.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from haloforge.data.holding import explain_loose_hold, judge_wrong_functions
from haloforge.data.mining import compiled, python
from haloforge.data.mining.failures import HANGS, explain_failure
from haloforge.data.mining.projects import detect_project_language, read_project_files
from haloforge.data.sets import offer_sets
from haloforge.judge.errors import BadInput
from haloforge.judge.records import COMPILE_ERROR, INFRA_ERROR, PASSED, REFERENCE_CPU_S, Answer, Prompt, VerifyResult
from haloforge.judge.verifiers import Verifier

log = logging.getLogger("haloforge")

_WANTED = {
    "python": "that its tests name; expected tests in test_*.py or *_test.py",
    "rust": "with tests; expected #[test] in src/ or tests/",
    "go": "with tests; expected *_test.go beside them",
}


@dataclass(frozen=True, slots=True)
class MinedTasks:
    prompts: list[Prompt]
    left_out: Counter[str]
    """Why functions became no task → how many."""
    first: dict[str, str]
    """Such a reason → the first function that had it, and what was seen."""


def find_candidates(folder: Path) -> list[Prompt]:
    """A task for each function that may have tests, not tried yet.

    Raises:
        BadInput: there is no code with tests, or the project is too large for a box.
    """
    language = detect_project_language(folder)
    files = read_project_files(folder, language)
    find = {"python": python.find_tasks, "rust": compiled.find_rust_tasks, "go": compiled.find_go_tasks}[language]
    candidates = list(find(files, folder.name))
    if not candidates:
        raise BadInput(f"{folder} has no functions {_WANTED[language]}. {offer_sets([language])}")
    return candidates


def try_candidates(
    candidates: Sequence[Prompt],
    verifier: Verifier,
    limit: int | None = None,
    on_function: Callable[[bool], None] | None = None,
    tests_s: float = REFERENCE_CPU_S,
) -> MinedTasks:
    """Those whose tests pass with the project's own function, and hold it.

    Args:
        limit: ends after so many tasks.
        on_function: called for each function that was tried, with whether it became a task.
        tests_s: how long a function's tests may take.
    """
    found: list[Prompt] = []
    failing: dict[frozenset[str], str] = {}
    """Words of a command, with the file that it fails for → why. A hang counts for all files, and is awaited once."""
    ending: set[str | None] = set()
    """Commands that were seen to end."""

    def judge_reference(task: Prompt) -> VerifyResult:
        # In a box of their own, tests may wait ten times as long, so a hang is looked for in one process.
        if task.language == "python" and task.cmd not in ending:
            probe = verifier.judge_answer(
                Answer(task.reference or "", replace(task, in_process=True), as_it_stands=True)
            )
            if not probe.success and explain_failure(probe).startswith(HANGS):
                return probe
            ending.add(task.cmd)
        return verifier.judge_answer(Answer(task.reference or "", task, as_it_stands=True))

    def explain_refusal(prompt: Prompt) -> str:
        words = frozenset((prompt.cmd or "").split())
        with_file = words | {prompt.code_path or ""}
        if known := next((reason for failed, reason in list(failing.items()) if failed <= with_file), ""):
            return known
        right = judge_reference(replace(prompt, time_limit_s=tests_s))
        if right.status == PASSED:
            return explain_loose_hold(judge_wrong_functions(prompt, right, verifier))
        reason = explain_failure(right)
        if right.status not in (COMPILE_ERROR, INFRA_ERROR):
            failing[words if reason.startswith(HANGS) else with_file] = reason
        return reason

    def try_one(prompt: Prompt) -> str:
        if limit is not None and len(found) >= limit:
            return "not tried any more"
        if reason := explain_refusal(prompt):
            log.debug("%s: %s", prompt.id, reason)
        else:
            found.append(prompt)
        if on_function is not None:
            on_function(not reason)
        return reason

    with ThreadPoolExecutor(verifier.max_workers) as pool:
        results = list(zip(candidates, pool.map(try_one, candidates), strict=True))
    mined = MinedTasks([prompt for prompt, reason in results if not reason][:limit], Counter(), {})
    for prompt, reason in results:
        if reason:
            kind, colon, seen = reason.partition(":")
            mined.left_out[kind] += 1
            mined.first.setdefault(kind, f"{prompt.entry_point}{colon}{seen}")
    return mined
