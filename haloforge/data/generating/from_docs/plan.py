"""Reads the docs and words the requests to the teacher. It sends nothing."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.masking.mask import SourceMask
from haloforge.core.secrecy import hide_secrets
from haloforge.data.docs.names import PublicName, infer_library, list_public_names
from haloforge.data.docs.reading import Section, hide_in_files, read_files, split_files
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
    mask: SourceMask
    """It has hidden the secrets in all of this."""
    earlier: DocsPlan | None = None
    """The plan under the masking of release 0.7, if that differs. Replies are stored by their request's text, so an
    output that was begun with this plan goes on with it."""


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

    texts = read_files(paths)
    mask = SourceMask()
    sections = split_files(hide_in_files(texts, mask))
    if not any(map(has_features, sections)):
        raise BadInput(f"the docs have nothing to ask about, only {sections[0].title}; add those on usage")

    if language:
        subject = Subject(language, [], command=_describe_command(language, verifier_arguments))
    else:
        library = library or infer_library(list(dict.fromkeys(sections)))
        if not all(part.isidentifier() for part in library.split(".")):
            raise BadInput(f"--library is {library!r}; expected the name that follows `import`")
        subject = Subject(library, [], list_public_names(library, _select_useful(sections), verifier_arguments))

    def word_requests(subject: Subject, sections: Sequence[Section]) -> DocsPlan:
        # Short docs can lead to the same question twice.
        writer = QuestionWriter(subject, size)
        batches = {writer.write(batch): batch for batch in plan_batches(subject.sections, subject.names, size, count)}
        return DocsPlan(
            paths=[Path(path).expanduser() for path in paths],
            subject=subject,
            skipped=[section for section in dict.fromkeys(sections) if not has_features(section)],
            size=size,
            first_pass=[question for question, batch in batches.items() if batch.pass_number == 0],
            later_passes=[question for question, batch in batches.items() if batch.pass_number > 0],
            fills_gaps=count is None,
            mask=mask,
        )

    plan = word_requests(_complete_subject(subject, sections, mask.hide), sections)

    # See `DocsPlan.earlier`. That release masked docs as messages are masked.
    earlier_sections = split_files({file: hide_secrets(text) for file, text in texts.items()})
    earlier_subject = _complete_subject(subject, earlier_sections, lambda text, _: hide_secrets(text))
    if earlier_subject == plan.subject:
        return plan
    return replace(plan, earlier=word_requests(earlier_subject, earlier_sections))


def _select_useful(sections: Sequence[Section]) -> list[Section]:
    return [section for section in dict.fromkeys(sections) if has_features(section)]


def _complete_subject(subject: Subject, sections: Sequence[Section], hide: Callable[[str, str], str]) -> Subject:
    """Give the subject its sections, and hide the secrets in its other parts with `hide(text, place)`."""

    def hide_in_name(name: PublicName) -> PublicName:
        place = f"{subject.name}.{name.path}"
        return replace(name, signature=hide(name.signature, place), doc=hide(name.doc, place))

    names = [hide_in_name(name) for name in subject.names]
    command = hide(subject.command, f"the command that runs {subject.name}")
    return Subject(subject.name, _select_useful(sections), names, command)


def _describe_command(language: str, verifier_arguments: Mapping[str, Any]) -> str:
    """Return the command that runs a program, without this machine's folders."""
    definition = (verifier_arguments.get("languages") or {}).get(language)
    if definition is None:
        raise BadInput(f"--language {language} is not among the config's languages. {suggest_definition(language)}")

    commands = [definition[step] for step in ("build", "run") if definition.get(step)]
    words = [[os.path.basename(w) if os.path.isabs(w) else w for w in shlex.split(command)] for command in commands]
    return " && ".join(map(" ".join, words)).replace("{file}", definition["file"])
