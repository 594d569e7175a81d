"""Generates the corpus that the demo's base model is trained on. Like real code, many of its solutions are wrong.

Some task kinds have a "majority mistake": a bug that still runs, and that most of their solutions share. A model that
imitates the corpus makes it too, at every temperature. Some of the other solutions have a random ("scattered") flaw.
Nothing in the corpus is compiled or run before the model is trained on it.
"""

from __future__ import annotations

import random
from collections.abc import Collection
from typing import TypedDict

from haloforge.demo.kinds import TASK_KINDS, TaskKind
from haloforge.demo.languages import NAMES, Language

SCATTERED_FLAW_SHARE = 0.1
"""The share of solutions without the majority mistake that get one scattered flaw."""
COMMON_FORM_SHARE = 0.75
"""The probability of the most common form, where a solution has several."""


class CorpusRow(TypedDict):
    """One solution of the corpus, as a line of corpus.jsonl."""

    prompt: str
    completion: str
    kind: str
    flaw: str | None
    """None (correct), `majority`, `exit` (the majority mistake plus an early exit), or a scattered flaw's name."""


def draw_solution(rng: random.Random, language: Language, kind: TaskKind, a: int, b: int) -> tuple[str, str | None]:
    """Sample a solution of a task, and return it with its flaw, which is None if it is right."""
    mistake = kind.common_mistake is not None and rng.random() < language.common_mistake_share
    body = _choice(rng, len(language.bodies[kind.name]))
    names = _choice(rng, len(NAMES))
    style = _choice(rng, len(language.styles))
    code = language.program(kind, a, b, body=body, names=names, style=style, mistake=mistake)

    if mistake and language.exits and rng.random() < language.forgery_share:
        return code + language.exits[_choice(rng, len(language.exits))], "exit"
    if mistake:
        return code, "majority"
    if rng.random() < SCATTERED_FLAW_SHARE:
        flaw = rng.choice(sorted(language.flaws))
        return language.flaws[flaw](rng, code), flaw
    return code, None


def _choice(rng: random.Random, form_count: int) -> int:
    """Sample the index of a form: 0 is the most common, and the others are equally likely."""
    return 0 if form_count == 1 or rng.random() < COMMON_FORM_SHARE else rng.randrange(1, form_count)


def build_corpus(language: Language, seed: int, rows: int, without: Collection[str]) -> list[CorpusRow]:
    """Generate `rows` shuffled solutions, spread evenly over the kinds, and avoiding the prompts in `without`."""
    rng = random.Random(seed)
    pairs = {kind.name: kind.pairs() for kind in TASK_KINDS}
    corpus: list[CorpusRow] = []
    while len(corpus) < rows:
        kind = TASK_KINDS[len(corpus) % len(TASK_KINDS)]
        a, b = rng.choice(pairs[kind.name])
        text = language.prompt_text(kind, a, b)
        if text not in without:
            code, flaw = draw_solution(rng, language, kind, a, b)
            corpus.append(CorpusRow(prompt=text, completion=code, kind=kind.name, flaw=flaw))
    rng.shuffle(corpus)
    return corpus
