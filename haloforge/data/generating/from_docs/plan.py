"""Reads the docs and words the requests to the teacher. It sends nothing."""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.secrecy import hide_secrets
from haloforge.data.docs.names import infer_library, list_public_names
from haloforge.data.docs.reading import Section, read_docs
from haloforge.data.generating.from_docs.questions import Question, QuestionWriter, Subject
from haloforge.data.generating.from_docs.wishes import LARGE, RequestSize, has_features, plan_batches
from haloforge.judge.api.verifiers import suggest_definition


@dataclass(frozen=True, slots=True)
class DocsPlan:
    """All that may be sent to the teacher."""

    paths: Sequence[Path]
    subject: Subject
    skipped: Sequence[Section]
    """The sections with nothing to ask, such as the licence. They are not sent."""
    size: RequestSize
    first_pass: Sequence[Question]
    later_passes: Sequence[Question]
    fills_gaps: bool
    """Whether a last pass asks once more for what stayed uncovered."""


def plan_from_docs(
    paths: Sequence[str | Path],
    verifier_arguments: Mapping[str, Any],
    *,
    library: str | None = None,
    language: str | None = None,
    count: int | None = None,
    size: RequestSize = LARGE,
) -> DocsPlan:
    """Read the docs and the library's names, and word the requests. Raises BadInput or MissingTool.

    Args:
        verifier_arguments: as `Judge` takes them; they have the Python environment or the language's definition.
        library: its import name. Without it and `language`, it is the one that the docs' examples import.
        count: how many tasks to ask for at most. None asks for enough to cover the docs and to learn from.
    """
    if library and language:
        raise BadInput(f"both --library {library} and --language {language} are given; the docs are about one of them")

    all_sections = list(dict.fromkeys(read_docs(paths)))
    sections = [section for section in all_sections if has_features(section)]
    if not sections:
        raise BadInput(f"the docs have nothing to ask about, only {all_sections[0].title}; add those on usage")

    if language:
        subject = Subject(language, sections, command=_describe_command(language, verifier_arguments))
    else:
        library = library or infer_library(all_sections)
        if not all(part.isidentifier() for part in library.split(".")):
            raise BadInput(f"--library is {library!r}; expected the name that follows `import`")
        subject = Subject(library, sections, list_public_names(library, sections, verifier_arguments))

    # Short docs can lead to the same question twice.
    writer = QuestionWriter(subject, size)
    batches = {writer.write(batch): batch for batch in plan_batches(sections, subject.names, size, count)}
    return DocsPlan(
        paths=[Path(path).expanduser() for path in paths],
        subject=subject,
        skipped=[section for section in all_sections if not has_features(section)],
        size=size,
        first_pass=[question for question, batch in batches.items() if batch.pass_number == 0],
        later_passes=[question for question, batch in batches.items() if batch.pass_number > 0],
        fills_gaps=count is None,
    )


def _describe_command(language: str, verifier_arguments: Mapping[str, Any]) -> str:
    """Return the command that runs a program, without this machine's folders."""
    definition = (verifier_arguments.get("languages") or {}).get(language)
    if definition is None:
        raise BadInput(f"--language {language} is not among the config's languages. {suggest_definition(language)}")

    commands = [definition[step] for step in ("build", "run") if definition.get(step)]
    words = [[os.path.basename(w) if os.path.isabs(w) else w for w in shlex.split(command)] for command in commands]
    return str(hide_secrets(" && ".join(map(" ".join, words)).replace("{file}", definition["file"])))
