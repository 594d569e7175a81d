"""Finds prompts that do not tell the model the language or the function that its answer must have.

The model gets only a row's text in its chat template, and sees neither `language` nor the tests. Nothing is added
to a text unless the config says so, because a model should be prompted in RAFT as it was in SFT.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from textwrap import shorten

from haloforge.core.records import Task
from haloforge.hardware.needs import UNKNOWN_PROMPTS, PromptSizes
from haloforge.judge.answers.assemble import find_entry_points
from haloforge.judge.answers.detect import detect_language, detect_tests_language, parse_language
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.languages import LANGUAGES, get_title

MAX_SHOWN_CHARACTERS = 2000
"""A prompt that is longer than this is shown by its beginning and its end."""

MAX_CHECKED_PROMPTS = 1000
"""Only this many prompts are checked. More would take seconds, and the prompts of one file are alike."""
MAX_LISTED = 3

_CODE_NOUN = r"(?:programs?|code|functions?|language|solutions?|source|files?|snippets?|implementation|compiler)"
_LANGUAGE_PATTERNS = {
    name: language.named_by.replace("CODE", _CODE_NOUN) for name, language in LANGUAGES.items() if language.named_by
}
"""For each language, a pattern for the words that name it in a text."""


@dataclass(frozen=True)
class RenderedPrompt:
    """A prompt as the model gets it."""

    text: str
    """The text with the chat template's special tokens."""
    tokens: int
    longest_tokens: int = 0
    """The length of the run's longest prompt, in tokens."""
    sizes: PromptSizes = UNKNOWN_PROMPTS

    def lines(self) -> list[str]:
        """Format the prompt for a terminal. Lines start with a bar, so they cannot pass for haloforge's messages."""
        text = self.text
        left_out = len(text) - MAX_SHOWN_CHARACTERS
        if left_out > 0:
            half = MAX_SHOWN_CHARACTERS // 2
            text = f"{text[:half]}\n[… {left_out} characters are not shown …]\n{text[-half:]}"
        return [
            f"the first prompt as the model gets it ({self.tokens} tokens):",
            *(f"  | {line}" for line in text.split("\n")),
        ]


def add_language_hint(task: Task, languages: Collection[str], system_prompt: str | None = None) -> Task:
    """Append the language to the prompt's text, unless it is named already (generation.tell_language)."""
    language = find_unnamed_language(task, languages, system_prompt)
    return replace(task, text=f"{task.text.rstrip()}\n\nWrite the answer in {language}.") if language else task


def describe_missing_hints(
    tasks: Sequence[Task], languages: Collection[str], system_prompt: str | None = None
) -> Iterator[str]:
    """Yield a warning for each thing that the model needs to know and the prompts do not say.

    Args:
        languages: the languages that the verifier takes.
    """
    checked = tasks[:MAX_CHECKED_PROMPTS]
    of = f"of {len(checked)} prompts" if len(checked) == len(tasks) else f"of the first {len(checked)} prompts"

    unnamed = _find_missing(checked, lambda task: find_unnamed_language(task, languages, system_prompt))
    if unnamed:
        yield (
            f"nothing in {len(unnamed)} {of} says in which language to answer: {_list_first(unnamed)}. The model "
            "gets a prompt's text, and not its `language`: say it there, or let haloforge add it with "
            "the setting generation.tell_language=true"
        )

    nameless = _find_missing(checked, lambda task: find_unnamed_function(task, system_prompt))
    if nameless:
        yield (
            f"nothing in {len(nameless)} {of} names the function that their tests call: {_list_first(nameless)}. "
            "The model does not see the tests, so it can hardly solve these: name the function in the prompt's text, "
            "best with its arguments"
        )


def _find_missing(tasks: Sequence[Task], find: Callable[[Task], str | None]) -> list[tuple[Task, str]]:
    """Return (prompt, missing name) for each prompt for which `find` reports something missing."""
    pairs = [(task, find(task)) for task in tasks]
    return [(task, missing) for task, missing in pairs if missing]


def find_unnamed_language(task: Task, languages: Collection[str], system_prompt: str | None) -> str | None:
    """Return the language of the answer, such as "C or C++", if the model is not told it."""
    declared = parse_language(task.language) if task.names_language else detect_tests_language(task)
    if declared:
        accepted = [declared]
    elif len(languages) == 1 or set(languages) == {"c", "cpp"}:
        accepted = sorted(languages)
    else:  # the verifier takes whatever language the model chooses
        return None

    text = _join_visible_text(task, system_prompt)
    if any(names_language(text, language) for language in accepted):
        return None
    return " or ".join(map(get_title, accepted))


def find_unnamed_function(task: Task, system_prompt: str | None) -> str | None:
    """Return the function that the tests call, if it is certain and the model is not told its name."""
    names = find_entry_points(task) if task.entry_point or task.tests_kind == "python" else ()
    text = _join_visible_text(task, system_prompt)
    is_named = any(re.search(rf"\b{re.escape(name)}\b", text) for name in names)
    return names[0] if names and not is_named else None


def _join_visible_text(task: Task, system_prompt: str | None) -> str:
    return "\n\n".join(filter(None, (system_prompt, *(turn.text for turn in task.before), task.text)))


def _list_first(pairs: Sequence[tuple[Task, str]]) -> str:
    """List the first prompts with what each lacks. A prompt without an id of its own is named by its text."""
    listed = []
    for task, missing in pairs[:MAX_LISTED]:
        is_digest = re.fullmatch("[0-9a-f]{16}", task.id)
        name = shorten(task.text, 40) if is_digest else task.id
        listed.append(f"{name!r} ({missing})")

    if len(pairs) > MAX_LISTED:
        listed.append("…")
    return ", ".join(listed)


def names_language(text: str, language: str) -> bool:
    """Whether a text says that it is about `language`: by name, or by code in it."""
    family = "cpp" if language == "cpp-windows" else language
    if family not in _LANGUAGE_PATTERNS or re.search(_LANGUAGE_PATTERNS[family], text):
        return True

    code = extract_code(text)
    code_language = code.language or detect_language(code.code)
    return code_language == language or {code_language, family} == {"c", "cpp"}
