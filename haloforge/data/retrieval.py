"""Puts what is nearest to a task into its prompt: solved examples, or sections of the docs.

This is what a user can do instead of training. Runs and benchmarks share it, so that their figures agree. Only earlier
messages are added, so a task's own text and its verdicts stay as they are.
"""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import islice

from haloforge.core.records import Task, Turn
from haloforge.data.docs import Section
from haloforge.data.grouping import find_near_duplicates, write_question
from haloforge.data.likeness import normalise_text
from haloforge.judge.api.importers import parse_sft_row
from haloforge.judge.api.tasks import format_prompt_row, get_family, name_function, remove_language_hint

EXAMPLES = 3
DOCS_TOKENS = 1000
"""The budget for the sections before one task."""
BYTES_PER_TOKEN = 3.5
"""An estimate, so that every model gets the same sections, also behind a server whose tokenizer is unknown."""
MAX_CANDIDATES = 10
MAX_QUERY_WORDS = 200

Fits = Callable[[Task], bool]
"""Whether a prompt leaves room for its answer."""


def rank_nearest(texts: Sequence[str], queries: Iterable[str]) -> Iterator[list[int]]:
    """Yield the indices of the texts that are nearest to each query by BM25, the nearest first."""
    with closing(sqlite3.connect(":memory:")) as index:
        index.execute("CREATE VIRTUAL TABLE texts USING fts5(words, content='', tokenize='porter unicode61')")
        rows = ((number, " ".join(_list_words(text))) for number, text in enumerate(texts))
        index.executemany("INSERT INTO texts(rowid, words) VALUES (?, ?)", rows)

        search = "SELECT rowid FROM texts WHERE texts MATCH ? ORDER BY bm25(texts), rowid LIMIT ?"
        for query in queries:
            words = islice(dict.fromkeys(_list_words(query)), MAX_QUERY_WORDS)
            any_word = " OR ".join(f'"{word}"' for word in words) or '""'
            found = [number for (number,) in index.execute(search, (any_word, MAX_CANDIDATES))]

            # A text without a common word still shows the form of an answer.
            ranked = dict.fromkeys([*found, *range(min(len(texts), MAX_CANDIDATES))])
            yield list(ranked)[:MAX_CANDIDATES]


def _list_words(text: str) -> list[str]:
    return re.findall(r"[^\W_]+", normalise_text(text))


def select_examples(solved: Iterable[Task], measured: Iterable[Task]) -> list[Task]:
    """Return the solved tasks that are none of the measured ones, nor mined from one of their functions."""
    protected = {name for task in measured for name in (remove_language_hint(task.text), get_family(task)) if name}
    candidates = (example for example in solved if example.reference and not example.images)
    return [task for task in candidates if protected.isdisjoint((remove_language_hint(task.text), get_family(task)))]


def drop_near_duplicates(examples: Sequence[Task], measured: Iterable[Task]) -> list[Task]:
    """Return the examples without those that would give a measured task away, and that retrieval would find first."""
    leaked = {leak.text_index for leak in find_near_duplicates(examples, measured)}
    return [example for index, example in enumerate(examples) if index not in leaked]


def write_reference(example: Task) -> list[Turn]:
    """Return a task and its reference as the messages that SFT would train on."""
    turns: list[Turn] = []
    for row in parse_sft_row(format_prompt_row(name_function(example)), "last"):
        turns += row.turns[len(row.before) :]
    return turns


def write_answer(example: Task) -> list[Turn]:
    """Like `write_reference`, for a reference that is a model's whole message already."""
    return [Turn("user", example.text), Turn("assistant", example.reference or "")]


def add_nearest_examples(
    tasks: Mapping[str, Task],
    examples: Sequence[Task],
    write_turns: Callable[[Task], list[Turn]] = write_reference,
    fits: Fits | None = None,
) -> dict[str, Task]:
    """Put the nearest examples before each task as earlier messages, the nearest last."""
    rankings = rank_nearest(list(map(write_question, examples)), map(write_question, tasks.values()))
    asked = {}
    for (id_, task), ranking in zip(tasks.items(), rankings, strict=True):
        asked[id_] = task
        shown: list[list[Turn]] = []
        for index in ranking:
            extended = [write_turns(examples[index]), *shown]
            prompt = replace(task, few_shot=tuple(turn for turns in extended for turn in turns)).with_few_shot
            if fits is None or fits(prompt):
                shown = extended
                asked[id_] = prompt
            if len(shown) == EXAMPLES:
                break
    return asked


def add_nearest_docs(
    tasks: Mapping[str, Task], sections: Sequence[Section], system_prompt: str | None, fits: Fits | None = None
) -> dict[str, Task]:
    """Add to each task's system prompt the nearest sections that fit into DOCS_TOKENS, and at least one."""
    texts = [f"## {section.title}\n\n{section.text.strip()}" for section in sections]
    rankings = rank_nearest(texts, map(write_question, tasks.values()))
    asked = {}
    for (id_, task), ranking in zip(tasks.items(), rankings, strict=True):
        asked[id_] = task
        shown: list[int] = []
        for index in ranking:
            docs = "\n\n".join(texts[number] for number in sorted([*shown, index]))  # in the docs' own order
            if shown and len(docs.encode()) > DOCS_TOKENS * BYTES_PER_TOKEN:
                continue

            prompt = _extend_system_prompt(task, system_prompt, f"From the documentation:\n\n{docs}")
            if fits is None or fits(prompt):
                shown.append(index)
                asked[id_] = prompt
    return asked


def _extend_system_prompt(task: Task, system_prompt: str | None, addition: str) -> Task:
    """A task's own system prompt replaces the job's, so the job's is repeated in it."""
    before = task.before
    if before and before[0].role == "system":
        system_prompt = before[0].text
        before = before[1:]

    system = Turn("system", f"{system_prompt}\n\n{addition}" if system_prompt else addition)
    return replace(task, before=(system, *before))
