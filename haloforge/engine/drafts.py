"""Guesses how an answer goes on, from n-grams of its own text and of the engine's earlier answers.

The engine checks a whole draft in one step, and keeps the part that the model would have written itself. In a thin
batch that is nearly free, because a step's time goes into reading the weights. vllm_internals/cpu_drafts.py connects
this to vLLM.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

MAX_DRAFT_TOKENS = 12
ORDERS = (32, 12, 6, 3, 2, 1)
"""The lengths of the contexts that are looked up, longest first."""
MAX_REPEATS = 3
MAX_CONTEXTS = 500_000
"""The earlier answers' table starts again at this size, which takes about 80 MB."""
STEP_COST_ROWS = 4
"""What a step costs besides its rows, counted in rows."""
MAX_THIN_BATCH = 32
"""In a larger batch, even a draft that is nearly always right saves too little."""

Context = tuple[int, ...]


class Evidence(NamedTuple):
    """What a guess rests on. Guesses with equal evidence are taken to be right equally often."""

    is_own: bool
    """Whether the context was found in the request's own prompt and answer."""
    order: int
    repeats: int


class NgramTable:
    """The token that last followed each context, and how many times in a row it did."""

    def __init__(self, is_own: bool) -> None:
        self._is_own = is_own
        self.followers: dict[int, tuple[int, int]] = {}

    def add(self, context: Context, token: int) -> None:
        for key in {hash(context[-order:]) for order in ORDERS}:
            last_token, repeats = self.followers.get(key, (token, 0))
            self.followers[key] = (token, min(repeats + 1, MAX_REPEATS) if token == last_token else 0)

    def guess(self, context: Context) -> tuple[int, Evidence] | None:
        """Return what followed the longest known end of the context."""
        for order in ORDERS:
            follower = self.followers.get(hash(context[-order:]))
            if follower:
                token, repeats = follower
                return token, Evidence(self._is_own, order, repeats)
        return None


@dataclass
class _Answer:
    context: Context = ()
    """The latest tokens of prompt and answer."""
    table: NgramTable = field(default_factory=lambda: NgramTable(is_own=True))

    def add(self, token: int) -> None:
        self.table.add(self.context, token)
        self.context = _extend(self.context, token)


class Drafter:
    """Follows the running answers by request id, and learns how often each kind of evidence is right."""

    def __init__(self) -> None:
        self._answers: dict[str, _Answer] = {}
        self._earlier = NgramTable(is_own=False)
        self._tries = Counter[Evidence]()
        self._hits = Counter[Evidence]()

    def __contains__(self, id_: str) -> bool:
        return id_ in self._answers

    def begin(self, id_: str, known_tokens: Sequence[int]) -> None:
        answer = self._answers[id_] = _Answer()
        for token in known_tokens:
            answer.add(token)

    def observe(self, new_tokens: Mapping[str, Sequence[int]]) -> None:
        """Take the tokens of one step, for each request of its batch. Other requests are forgotten."""
        self._answers = {id_: self._answers[id_] for id_ in new_tokens}

        steps = []
        for id_, tokens in new_tokens.items():
            answer = self._answers[id_]
            for token in tokens:
                for guess, evidence in self._list_guesses(answer, answer.context):
                    self._tries[evidence] += 1
                    self._hits[evidence] += guess == token
                steps.append((answer.context, token))
                answer.add(token)

        # This comes last, or a prompt's samples would seem to predict each other while they are still equal.
        if len(self._earlier.followers) > MAX_CONTEXTS:
            self._earlier.followers.clear()
        for context, token in steps:
            self._earlier.add(context, token)

    def draft(self, id_: str) -> list[int]:
        """Return the likely next tokens of an answer, as far as checking them pays in the batch of the last step."""
        batch_size = len(self._answers)
        if batch_size > MAX_THIN_BATCH:
            return []
        # A guess costs one row. A right one saves a row, and the request's share of a step.
        min_chance = 1 / (1 + STEP_COST_ROWS / batch_size)

        answer = self._answers[id_]
        context = answer.context
        chance = 1.0
        tokens: list[int] = []
        while len(tokens) < MAX_DRAFT_TOKENS:
            rated = [(self._rate(evidence), guess) for guess, evidence in self._list_guesses(answer, context)]
            rate, token = max(rated, default=(0.0, 0))
            chance *= rate
            if chance < min_chance:
                break
            tokens.append(token)
            context = _extend(context, token)
        return tokens

    def _list_guesses(self, answer: _Answer, context: Context) -> Iterator[tuple[int, Evidence]]:
        return filter(None, (answer.table.guess(context), self._earlier.guess(context)))

    def _rate(self, evidence: Evidence) -> float:
        """Estimate how often such a guess is right, by Laplace's rule of succession."""
        return (self._hits[evidence] + 1) / (self._tries[evidence] + 2)


def _extend(context: Context, token: int) -> Context:
    return (*context, token)[-ORDERS[0] :]
