"""Tells the model which language and function its answer must have, if its prompt does not."""

from __future__ import annotations

import re
from collections.abc import Collection
from dataclasses import replace

from haloforge.core.records import Task
from haloforge.judge.answers.detect import detect_language, detect_tests_language, parse_language, parse_other_language
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.kinds import get_form
from haloforge.judge.languages import LANGUAGES, get_title
from haloforge.judge.tasks.fields import EVALUATION_KEY

_DEMO_FIELDS = {"kind", "a", "b"}
_DEMO_ID = re.compile(r"[a-z_]+-[0-9a-f]{8}")
"""What marks the demo's tasks. Their rows cannot say more, as their digest identifies the demo's base model."""
_CODE_NOUN = r"(?:programs?|code|functions?|language|solutions?|source|files?|snippets?|implementation|compiler)"
_LANGUAGE_PATTERNS = {
    name: language.named_by.replace("CODE", _CODE_NOUN) for name, language in LANGUAGES.items() if language.named_by
}
"""For each language, a pattern for the words that name it in a text."""
_SIGN_OF_CODE = re.compile(r"```|~~~|^[ \t]*[#$]|[;:{})][ \t\r]*$", re.M)
"""A text without any of these is prose, in which searching for code would be slow and find nothing."""


def finish_prompt(
    task: Task, languages: Collection[str] = (), system_prompt: str | None = None, hidden: Collection[str] = ()
) -> Task:
    """Return the task as a model is asked it: with the language and the function that its answer must have.

    Args:
        languages: the languages that the verifier takes.
        system_prompt: the job's, which may name the language.
        hidden: the form of the job's prompts. With `language` in it, no language is added.
    """
    task = name_function(task)
    return task if "language" in hidden else add_language_hint(task, languages, system_prompt)


def name_function(task: Task) -> Task:
    """Return the task with its function's signature added to the prompt, if its dataset leaves that out."""
    starter = task.origin.starter
    return task if starter in task.text else replace(task, text=add_starter(task.text, starter))


def add_starter(text: str, starter: str) -> str:
    """Append the starter code, if there is any, to the prompt."""
    return f"{text}\n\n```python\n{starter.rstrip()}\n```" if starter.strip() else text


def add_language_hint(task: Task, languages: Collection[str], system_prompt: str | None = None) -> Task:
    """Append the language to the prompt's text, unless it is named already, or the prompt is a standard one."""
    language = None if _has_fixed_prompt(task) else find_unnamed_language(task, languages, system_prompt)
    return replace(task, text=f"{task.text.rstrip()}\n\nWrite the answer in {language}.") if language else task


def remove_language_hint(text: str) -> str:
    return re.sub(r"\n\nWrite the answer in [^\n]+\.\Z", "", text)


def _has_fixed_prompt(task: Task) -> bool:
    """Whether published scores or the demo's base model depend on the wording, or the answer continues the prompt."""
    is_benchmark = task.origin.is_measured or bool(task.graded_as and task.metadata.get(EVALUATION_KEY))
    is_of_demo = task.metadata.keys() >= _DEMO_FIELDS and bool(_DEMO_ID.fullmatch(task.id))
    return is_benchmark or is_of_demo or bool(get_form(task).prefill)


def find_unnamed_language(task: Task, languages: Collection[str], system_prompt: str | None) -> str | None:
    """Return the language of the answer, such as "C or C++", if the model is not told it."""
    own_language = parse_other_language(task.language)
    if own_language and own_language in languages:
        is_named = re.search(rf"(?i)(?<!\w){re.escape(own_language)}(?!\w)", join_visible_text(task, system_prompt))
        return None if is_named else own_language

    declared = parse_language(task.language) if task.names_language else detect_tests_language(task)
    built_in = LANGUAGES.keys() & languages
    if declared:
        accepted = [declared]
    elif len(built_in) == 1 or built_in == {"c", "cpp"}:
        accepted = sorted(built_in)
    else:  # the verifier takes whatever language the model chooses
        return None

    text = join_visible_text(task, system_prompt)
    if any(names_language(text, language) for language in accepted):
        return None
    return " or ".join(map(get_title, accepted))


def join_visible_text(task: Task, system_prompt: str | None) -> str:
    return "\n\n".join(filter(None, (system_prompt, *(turn.text for turn in task.before), task.text)))


def names_language(text: str, language: str) -> bool:
    """Whether a text says that it is about `language`: by name, or by code in it."""
    family = "cpp" if language == "cpp-windows" else language
    if family not in _LANGUAGE_PATTERNS or re.search(_LANGUAGE_PATTERNS[family], text):
        return True

    if not _SIGN_OF_CODE.search(text):
        return False

    code = extract_code(text)
    code_language = code.language or detect_language(code.code)
    return code_language == language or {code_language, family} == {"c", "cpp"}
