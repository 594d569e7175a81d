"""What the user is told before the docs are sent, and after the tasks are checked."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from haloforge.core.paths import format_path
from haloforge.data.generating.from_docs.job import DocsOutcome
from haloforge.data.generating.from_docs.plan import DocsPlan


def describe_plan(plan: DocsPlan, destination: str) -> Iterator[str]:
    subject = plan.subject
    yield f"to be sent to {destination}, with passwords and keys hidden:"

    sizes = Counter[str]()
    for section in subject.sections:
        sizes[section.source] += len(section.text)
    for source, size in sizes.items():
        yield f"  {format_path(Path(source))}: {size:,} characters"
    if subject.is_library:
        yield f"  the signatures and docstrings of {len(subject.names)} public names of {subject.name}"
    else:
        yield f"  the command that runs {subject.name}: {subject.command}"
    if plan.skipped:
        yield f"not sent, as there is nothing to ask: {'; '.join(section.title for section in plan.skipped)}"

    questions = [*plan.first_pass, *plan.later_passes]
    tasks = sum(len(question.wishes) for question in questions)
    characters = sum(len(question.text) for question in questions)
    gaps = ", and then once more for what stays uncovered" if plan.fills_gaps else ""
    yield (
        f"{len(questions)} requests of {characters:,} characters in all ask for {tasks} tasks "
        f"on {len(subject.sections)} sections{gaps}"
    )


def describe_outcome(outcome: DocsOutcome, plan: DocsPlan, output: Path) -> Iterator[str]:
    yield from outcome.tally.describe_tasks(output)

    sections = [section.title for section in outcome.uncovered_sections]
    yield _list_gaps("sections without a task", sections, len(plan.subject.sections))
    if plan.subject.is_library:
        names = [name.path for name in outcome.unused_names]
        yield _list_gaps("names that no solution uses", names, len(plan.subject.names))

    yield from outcome.tally.describe_requests()


def _list_gaps(what: str, gaps: list[str], total: int) -> str:
    return f"{what}: {len(gaps)} of {total}" + (f": {'; '.join(gaps)}" if gaps else "")
