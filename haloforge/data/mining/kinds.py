"""The kinds of mined tasks: what each asks for, where it applies, and which mutants the tests must notice."""

from __future__ import annotations

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from math import inf

from haloforge.core.errors import BadInput
from haloforge.core.gaps import GAP_KIND, GAP_MARK
from haloforge.data.mining import mutating
from haloforge.data.mining.mutating import Mutation
from haloforge.data.mining.syntax import Function, SourceFile, Spot

MAX_FUNCTION_LINES = 60
"""The length limit of a body that a task asks for as a whole."""
MAX_SPOTS = 12
"""The most spots that are tried in one function."""


@dataclass(frozen=True)
class Kind:
    name: str
    request: str
    """What the prompt asks, with {function}, {path}, {language} and {project}."""
    mark: str
    """The comment that marks the place. If empty, the shown function just ends: small models would copy a comment."""
    prefill: str
    """The template for the start of the answer. Without a prefill, small models rewrite the whole function.

    Its fields are {fence}, {head} (the function up to the place), {before} (the line before the place), {unit} ("line"
    or "code") and {bug}.
    """
    takes: Callable[[Spot | None, Function], bool]
    """Whether this kind of task fits the spot; None stands for the whole body."""
    shows_bug: bool = False
    """If true, the prompt shows a planted bug at the place, and a failing test's message. Else the place is empty."""
    weight: int = 1
    """How many such tasks each function gets in the weighted round. Small models learn most from repairs."""


KINDS = (
    Kind(
        name="function",
        request="The function `{function}` in `{path}` of the {language} project {project} "
        "has lost its body. Write the whole function, with the same signature.",
        mark="",
        prefill="{fence}\n{head}",
        takes=lambda spot, function: spot is None and function.body[1] - function.body[0] < MAX_FUNCTION_LINES,
    ),
    Kind(
        name=GAP_KIND,
        request="In the function `{function}` in `{path}` of the {language} project {project}, "
        f"some code is missing. Write only the code that belongs in place of the comment {GAP_MARK}.",
        mark=GAP_MARK,
        prefill="The {unit} after `{before}` should be:\n\n{fence}\n",
        takes=lambda spot, function: spot is not None and not spot.is_condition and spot.lines != function.body,
    ),
    Kind(
        name="repair",
        request="The function `{function}` in `{path}` of the {language} project {project} "
        "has a bug in the code with the comment BUG. Write only that code, corrected.",
        mark="BUG",
        prefill="The code `{bug}` is wrong. It should be:\n\n{fence}\n",
        takes=lambda spot, function: spot is not None and not spot.is_block,
        shows_bug=True,
        weight=3,
    ),
)
KIND_NAMES = tuple(kind.name for kind in KINDS)


def parse_kinds(text: str | None) -> tuple[str, ...]:
    """Return the kinds that `--kinds` names, in the order of KINDS. Raises BadInput for any other word."""
    requested = KIND_NAMES if text is None else text.lower().replace(",", " ").split()
    if not requested or not set(requested) <= set(KIND_NAMES):
        raise BadInput(f"--kinds {text!r}: expected one or more of {', '.join(KIND_NAMES)}, separated by commas")
    return tuple(name for name in KIND_NAMES if name in requested)


@dataclass(frozen=True)
class Candidate:
    """A place that becomes a task if the tests reject one of the bugs, and it passes the gate."""

    kind: Kind
    function: Function
    lines: tuple[int, int]
    bugs: list[Mutation]

    @property
    def is_hard(self) -> bool:
        """Whether the answer has several lines to write. Strong models solve nearly all other tasks."""
        return not self.kind.shows_bug and self.lines[1] > self.lines[0]


@dataclass(frozen=True)
class Round:
    """One pass over all functions, with limits on the tasks that each function may have at its end."""

    max_tasks: float = inf
    """The maximum number of tasks per function."""
    only_hard: bool = False
    is_weighted: bool = False
    """Whether a function gets at most `Kind.weight` tasks of each kind."""

    def wants(self, candidate: Candidate, made: Sequence[Kind]) -> bool:
        """Whether to try a candidate, given the kinds of the tasks that its function has."""
        if len(made) >= self.max_tasks:
            return False
        if self.is_weighted and made.count(candidate.kind) >= candidate.kind.weight:
            return False
        return candidate.is_hard or not self.only_hard


ROUNDS = (
    Round(max_tasks=1, only_hard=True),
    Round(max_tasks=1),
    Round(max_tasks=3, only_hard=True),
    Round(is_weighted=True),
    Round(),
)
"""With a task limit, mining runs these rounds in order. Without one, it runs only the last."""
EASY_ROUND = 3
"""The index in ROUNDS of the round that `--easy` begins with."""
LAST_ROUND = 4


def list_candidates(
    file: SourceFile, function: Function, is_reached: Callable[[tuple[int, int]], object]
) -> Iterator[Candidate]:
    """Yield candidates from all over the function. `is_reached` tells whether a test runs any line of a range."""
    spots = [spot for spot in file.list_spots(function) if is_reached(spot.lines)]
    spots = random.Random(function.name).sample(spots, min(len(spots), MAX_SPOTS))
    spots_with_bugs = [(spot, mutating.list_bugs(file, function, spot)) for spot in spots]

    for kind in KINDS:
        if kind.takes(None, function):
            body_bugs = [bug for _, bugs in spots_with_bugs for bug in bugs[:2]]
            yield Candidate(kind, function, function.body, body_bugs)
        for spot, bugs in spots_with_bugs:
            if kind.takes(spot, function) and (bugs or not kind.shows_bug):
                yield Candidate(kind, function, spot.lines, bugs)
