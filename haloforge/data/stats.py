"""Summarises a file of tasks or SFT rows in a few lines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from statistics import quantiles

from haloforge.core.errors import BadInput
from haloforge.core.progress import log_progress
from haloforge.core.records import Task
from haloforge.data.likeness import group_near_duplicates
from haloforge.judge.api.answers import languages_of
from haloforge.judge.api.importers import (
    FieldReport,
    ImportOptions,
    add_solution,
    extract_question,
    find_base_folder,
    import_task_or_answers,
    map_columns,
    read_all_rows,
)
from haloforge.judge.api.tasks import SftRow, get_profile, get_subject


def describe_file(path: Path, columns: Mapping[str, str] | None = None) -> Iterator[str]:
    options = ImportOptions(columns=columns or {})
    rows = read_all_rows(path, columns)
    fields = FieldReport()
    folder = find_base_folder(path)
    tasks: list[Task] = []
    answers: list[SftRow] = []
    texts: list[str] = []
    errors: Counter[str] = Counter()
    for row in log_progress(rows, f"{path.name}: counted"):
        try:
            parsed, record = import_task_or_answers(row, folder, options)
            fields.add(path.name, row, record)
            if isinstance(parsed, Task):
                tasks.append(parsed)
                texts.append(get_subject(parsed))
            else:
                answers += parsed
                texts.append(extract_question(map_columns(row, options.columns), folder))
        except BadInput as e:
            errors[str(e)] += 1

    yield f"rows: {len(rows)}"
    yield from fields.lines()
    if tasks:
        yield from _describe_tasks(tasks)
    if answers:
        lengths = [len(answer.completion) for answer in answers]
        yield f"answers to learn: {len(answers)}, characters: {_format_range(lengths)}"
    images = sum(len(task.images) for task in tasks)
    if images:
        yield f"images: {images}"

    if not errors:
        if not images:
            yield f"characters of a question: {_format_range([*map(len, texts)])}"
        yield f"different problems: {len({*group_near_duplicates(texts)})}"
    for reason, count in errors.most_common(3):
        yield f"{count} rows cannot be read: {reason}"


def _describe_tasks(tasks: list[Task]) -> Iterator[str]:
    yield f"prompts: {len(tasks)}; tests: {_counts(task.tests_kind for task in tasks)}"

    profiles = Counter(task.graded_as or task.origin.set_name for task in tasks)
    for name, count in profiles.most_common():
        grader = get_profile(name).grader
        rules = f"; rules of {grader}" if grader else ""
        yield f"profile: {name or 'none'} {count}{rules}"

    languages = [" or ".join(languages_of([task])) or "none" for task in tasks]
    yield f"languages: {_counts(languages)}"
    cases = [len(task.cases) for task in tasks if task.cases]
    if cases:
        yield f"test cases of a prompt: {_format_range(cases)}"
    with_reference = sum(add_solution(task).reference is not None for task in tasks)
    yield f"with a right answer: {with_reference}"


def _counts(names: Iterable[str]) -> str:
    return ", ".join(f"{name} {count}" for name, count in Counter(names).most_common())


def _format_range(values: list[int]) -> str:
    if len(values) < 2:
        return str(values[0])
    low, *_, high = quantiles(values, n=10, method="inclusive")
    return f"{min(values)} to {max(values)}, most {low:.0f} to {high:.0f}"
