"""Shows a prompt as the model gets it, and finds prompts that do not name the function which their tests call."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from textwrap import shorten

from haloforge.core.records import Task
from haloforge.hardware.needs import UNKNOWN_PROMPTS, PromptSizes
from haloforge.judge.api.answers import find_entry_points
from haloforge.judge.api.tasks import get_kind, join_visible_text

MAX_SHOWN_CHARACTERS = 2000
"""A prompt that is longer than this is shown by its beginning and its end."""

MAX_CHECKED_PROMPTS = 1000
"""Only this many prompts are checked. More would take seconds, and the prompts of one file are alike."""
MAX_LISTED = 3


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


def describe_unnamed_functions(tasks: Sequence[Task], system_prompt: str | None = None) -> str:
    """Return a warning if tests call a function that the model is not told of, else ""."""
    checked = tasks[:MAX_CHECKED_PROMPTS]
    nameless = [(task, name) for task in checked if (name := find_unnamed_function(task, system_prompt))]
    if not nameless:
        return ""

    of = f"of {len(checked)} prompts" if len(checked) == len(tasks) else f"of the first {len(checked)} prompts"
    return (
        f"nothing in {len(nameless)} {of} names the function that their tests call: {_list_first(nameless)}. "
        "The model does not see the tests, so it can hardly solve these: name the function in the prompt's text, "
        "best with its arguments"
    )


def find_unnamed_function(task: Task, system_prompt: str | None) -> str | None:
    """Return the function that the tests call, if it is certain and the model is not told its name."""
    names = find_entry_points(task) if task.entry_point or get_kind(task).language == "python" else ()
    text = join_visible_text(task, system_prompt)
    is_named = any(re.search(rf"\b{re.escape(name)}\b", text) for name in names)
    return names[0] if names and not is_named else None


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
