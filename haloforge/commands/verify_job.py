"""Reads and checks the input of `haloforge verify` before any work begins."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.progress import log_progress
from haloforge.core.records import Task
from haloforge.core.texts import decode_text
from haloforge.judge.api.answers import parse_language
from haloforge.judge.api.importers import (
    RowAnswer,
    UnusableRow,
    find_source,
    has_fences,
    is_hub_name,
    is_row_file,
    make_answer,
    open_notebook,
    read_answers,
    read_cases,
    read_prompts,
    read_tests,
)
from haloforge.judge.api.provenance import Provenance, describe_judging, digest_values, serialise_deciding_fields
from haloforge.judge.api.tasks import BadRows, EarlyNotice
from haloforge.judge.api.verdicts import Judge
from haloforge.judge.api.verifiers import format_reasons, is_users_own, parse_languages, suggest_definition

_PROSE = ("md", "markdown", "txt")
"""Suffixes of files that hold raw model output: prose with code in it."""
SKIP_BAD_HINT = "use --skip-bad to record answers that cannot be judged as `unknown` and verify the others"


@dataclass(frozen=True)
class TypedChecks:
    """The tests of a single answer, as given by `--stdin`, `--expect` and `--tests`."""

    inputs: Sequence[str] = ()
    outputs: Sequence[str] = ()
    tests: str | None = None

    def __bool__(self) -> bool:
        return bool(self.inputs or self.outputs or self.tests is not None)

    def row(self, language: str | None) -> dict[str, Any]:
        """Return these checks as the fields of a task row. Raises BadInput."""
        if self.tests is None:
            return read_cases(self.inputs, self.outputs)
        if self.inputs or self.outputs:
            raise BadInput("--tests and --stdin/--expect are two ways to check an answer: leave one of them out")
        return read_tests(self.tests, language)


@dataclass(frozen=True)
class VerifyJob:
    """The checked input of `haloforge verify`."""

    kind: str
    settings: dict[str, Any]
    """Arguments of the verifier's constructor."""
    judge: Judge
    answers: list[RowAnswer]
    bad: list[UnusableRow]
    languages: list[str]
    cluster: str | None

    @property
    def has_users_verifier(self) -> bool:
        return is_users_own(self.judge.verifier)

    def describe(self, output: Path) -> Provenance:
        """Return the record of what the verdicts in `output` depend on."""
        # Many answers share a task, whose tests may have megabytes.
        tasks = {id(answer.task): answer.task for answer in self.answers}
        task_digests = {key: self._digest_task(task) for key, task in tasks.items()}

        rows: list[tuple[object, ...]] = [(bad.id,) for bad in self.bad]
        rows += [
            (answer.id, answer.text, answer.as_it_stands, task_digests[id(answer.task)]) for answer in self.answers
        ]
        judging = describe_judging(self.kind, self.settings, tasks.values(), output)
        return replace(judging, tasks=digest_values(*sorted(digest_values(*row) for row in rows)))

    def _digest_task(self, task: Task) -> str:
        columns = json.dumps(task.metadata, default=repr) if self.has_users_verifier else ""
        return digest_values(serialise_deciding_fields(task).decode(), columns)


def is_single_answer(source: str) -> bool:
    """Whether the argument of `verify` names one answer, and not rows of answers."""
    suffix = Path(source).suffix.removeprefix(".").lower()
    is_data_set = is_hub_name(source) and not parse_language(suffix)  # src/main.c is a misspelt path
    return not (is_row_file(source) or is_data_set or Path(source).is_dir() or suffix == "arrow")


def prepare_job(
    source: str | None,
    input: str | None,
    language: str | None,
    prompts: Sequence[str],
    kind: str,
    settings: dict[str, Any],
    skip_bad: bool,
    cluster: str | None,
    checks: TypedChecks = TypedChecks(),
    cache: bool = True,
    columns: dict[str, str] | None = None,
) -> VerifyJob:
    """Read and check the input. Raises BadInput or MissingTool before any work begins."""
    if (source is None) == (input is None):
        raise BadInput(
            "name what to verify, one thing only: --input answers.jsonl, a source file, or - for standard input"
        )

    judge = Judge(kind, settings, cache)
    bad: list[UnusableRow] = []
    path = None
    if source is not None and is_single_answer(source):
        if prompts:
            raise BadInput("--tasks works with --input only, because a source file names no task: leave it out")
        if columns:
            raise BadInput("--column works with --input only, because a source file has no columns: leave it out")
        answers = [_read_source(source, language, checks, settings.get("languages"))]
    else:
        if checks:
            raise BadInput(
                "--stdin, --expect and --tests check a single answer; in a file of answers, each row has its own "
                '"tests", or name the file with the tasks: --tasks FILE'
            )
        if language:
            raise BadInput('--language works with a source file only; in a file of answers, give the rows a "language"')

        path = find_source(input or source or "", "input")
        unread = judge.keep_unread
        bad_rows = BadRows(skip_bad, SKIP_BAD_HINT)
        task_files = [find_source(name, "prompts") for name in prompts]
        tasks = read_prompts(task_files, keep_unread=unread, bad=bad_rows, columns=columns)
        answers = read_answers(path, tasks, bad.append, keep_unread=unread, columns=columns)

        if bad and not skip_bad:
            reported = bad if answers else bad[:1]
            bad_rows.settle({f"{path}, {row.place}": row.reason for row in reported})
        if not answers and not bad:
            raise BadInput(f'{path} has no answers; each row must have "code" or "completion"')
        _require_tests(judge, answers, path, bool(prompts))

    # Answers whose tasks the verifier cannot judge are an error, unless --skip-bad is given.
    unfit = _find_unfit(judge, answers)
    # Keep the first answer for each reason: all answers to one task share their reason.
    first_by_reason = {bad.reason: bad for bad in reversed(unfit)}
    if len(first_by_reason) > 1 and not skip_bad:
        reasons = {
            f"{bad.place}, answer {quote_text(bad.id)}": reason for reason, bad in reversed(first_by_reason.items())
        }
        raise BadInput(
            f"{path}: {len(unfit)} answers cannot be judged, those to {format_reasons(reasons)}\n{SKIP_BAD_HINT}"
        )
    if unfit and not skip_bad:
        first = unfit[0]
        more_note = f" (and {len(unfit) - 1} more)" if len(unfit) > 1 else ""
        location = f"{path}, {first.place}, " if path else ""
        raise BadInput(f"{location}answer {quote_text(first.id)}{more_note}: {first.reason}; {SKIP_BAD_HINT}")

    bad += unfit
    unfit_ids = {answer.id for answer in unfit}
    answers = [answer for answer in answers if answer.id not in unfit_ids]
    languages = judge.list_languages([answer.task for answer in answers])
    if cluster is None:
        judge.verifier.prepare(languages)
    return VerifyJob(kind, settings, judge, answers, bad, languages, cluster)


def _find_unfit(judge: Judge, answers: list[RowAnswer]) -> list[UnusableRow]:
    """Return the answers whose tasks the verifier cannot judge."""
    unfit = []
    notice = EarlyNotice(len(answers))
    for answer in log_progress(answers, "checked the tasks of", "answers"):
        reason = judge.explain_unfit(answer.task)
        notice.count(reason)
        if reason:
            unfit.append(UnusableRow(answer.id, answer.place, reason))
    return unfit


def _require_tests(judge: Judge, answers: Sequence[RowAnswer], path: Path, has_prompts_file: bool) -> None:
    """Raises BadInput if rows name tasks but no --tasks file was given and no row has tests.

    Otherwise every answer that compiles would pass.
    """
    named = next((answer for answer in answers if answer.named_task), None)
    has_tests = any(answer.task.has_checks for answer in answers)
    if not named or has_prompts_file or has_tests or not judge.needs_tests:
        return
    raise BadInput(
        f"{path}, {named.place} names a task ({named.named_task}), but no row has tests: give the file that has "
        'the tasks with --tasks FILE, or mark rows that need only compile with "tests_kind": "compile_only"'
    )


def _read_source(
    name: str, language: str | None, checks: TypedChecks, languages: Mapping[str, Any] | None
) -> RowAnswer:
    """Read one answer from a file or standard input. It is either a program, or model output that contains one."""
    own_languages = parse_languages(languages)
    if language and parse_language(language) is None and language.lower() not in own_languages:
        raise BadInput(
            f"--language is {language!r}, which haloforge does not know; docs/reference/languages.md lists them. "
            + suggest_definition(language.lower())
        )

    suffix = ""
    if name == "-":
        content = sys.stdin.buffer.read()
        name = "standard input"
    else:
        path = paths.find_input(name, "source file")
        try:
            content = path.read_bytes()
        except OSError as e:
            raise BadInput(f"cannot read {path}: {e.strerror}") from e
        suffix = path.suffix.removeprefix(".").lower()
        by_suffix = {Path(own.file).suffix.lower(): own.name for own in own_languages.values() if "." in own.file}
        language = language or parse_language("python" if suffix == "ipynb" else suffix) or by_suffix.get(f".{suffix}")
        if language is None and suffix not in _PROSE:
            raise BadInput(
                f"{path}: no language is known for files named .{suffix}; add --language, or --input for a JSONL file. "
                + suggest_definition(suffix)
            )

    text = open_notebook(decode_text(content, "source", Path(name)))
    if not checks:
        return RowAnswer(text, Task(name, "", language), suffix not in _PROSE and not has_fences(text), name)
    row = {"language": language, **checks.row(parse_language(language)), "id": name}
    try:
        answer = make_answer(text, row, suffix not in _PROSE)
    except BadInput as e:
        raise BadInput(f"{checks.tests}: {e}" if checks.tests else str(e)) from e
    return RowAnswer(text, answer.task, answer.as_it_stands, name)
