"""Choose the language in which an answer is judged. No answer can escape judging through its fence tag.

`unknown` is left out of all pass rates, so a bad answer could hide there. Only the task may cause that status.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace

from haloforge.core.records import Answer
from haloforge.judge.answers import extract
from haloforge.judge.answers.detect import detect_tests_language
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages import LANGUAGES, list_family
from haloforge.judge.verifiers.builds import Language
from haloforge.judge.verifiers.toolchain import has_tool


def apply_tests_language(answer: Answer, rows: Mapping[str, Language]) -> tuple[Answer, str]:
    """Set the task's language from its tests, if they reveal it.

    Most tests do not distinguish the members of a family, such as C and C++, so there the answer's code fence decides.

    Returns:
        The updated answer, and the languages of its code fences if none of them fits the task (else "").
    """
    task = answer.task
    names_language = answer.task.names_language
    task_language = extract.parse_language(task.language) if names_language else detect_tests_language(task)
    if task_language is None or task_language not in rows:
        return answer, ""

    blocks = () if answer.as_it_stands else extract.find_fenced_blocks(extract.remove_thoughts(answer.text))
    tags = {block.language for block in blocks if block.code and block.language is not None}
    family = list_family(task_language)
    if not names_language:
        language = task_language
        family_tags = tags & family
        exclusive = LANGUAGES[task_language].exclusive_tests
        fits_family = get_kind(task).layout is Layout.MAIN and not (exclusive and re.search(exclusive, task.tests))
        if fits_family and len(family_tags) == 1:
            (fenced_language,) = family_tags
            if fenced_language in rows and rows[fenced_language].drive:
                language = fenced_language
        answer = replace(answer, task=replace(task, language=language))

    are_all_foreign = all(tag and tag not in family for tag in tags)
    return answer, ", ".join(sorted(filter(None, tags))) if are_all_foreign else ""


def choose_row(found: str | None, answer: Answer, rows: Mapping[str, Language]) -> Language | None:
    """Return the row of the detected language `found`, or None if the verifier cannot judge that language.

    If nothing names a language, fall back to C++ or the first row: a guess from the code is no reason not to judge.
    """
    if found and found in rows:
        return rows[found].here()
    if answer.task.names_language:
        return None
    if found is None or is_guessed(answer) or len(rows) == 1:
        fallback = rows.get("cpp") or next(iter(rows.values()))
        return fallback.here()
    return None


def is_guessed(answer: Answer) -> bool:
    """Whether the answer's language is guessed from its content, because nothing names it."""
    task = answer.task
    return not (task.names_language or detect_tests_language(task) or extract.extract_code(answer.text).language)


def explain_unjudged_choice(row: Language | None, answer: Answer, rows: Mapping[str, Language]) -> str:
    """Return why the language that an answer chose for itself cannot be judged; "" if it can, or the task chose it."""
    if answer.task.names_language or detect_tests_language(answer.task):
        return ""
    if row is None:
        return f"but this verifier knows only {', '.join(rows)}"
    if row.name in ("c", "cpp") or len(rows) == 1:  # these tools were checked before the run
        return ""
    missing_tools = [tool for tool in row.tools if not has_tool(tool)]
    if missing_tools:
        return f"but {missing_tools[0]} is not installed"
    return "which this machine cannot run" if answer.task.has_checks and row.run is None else ""
