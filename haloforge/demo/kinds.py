"""The kinds of demo tasks: for each, its wording, its test inputs and its reference function.

Every task has two varying numbers, and its program maps inputs to numbers. Expected outputs come from the reference
function here, never from running a solution's text.
Solutions, prompts and tests for each language are in languages.py, the mix of solutions in the training corpus is in
corpus.py, and the split into task sets is in build.py.
"""

from __future__ import annotations

import random
from collections.abc import Callable
from dataclasses import dataclass
from itertools import product

Inputs = tuple[int, ...]
Draw = Callable[[random.Random, int, int], Inputs]
Answer = Callable[[int, int, Inputs], list[int]]

CASES_PER_TASK = 3


@dataclass(frozen=True)
class TaskKind:
    """One kind of task: a row of TASK_KINDS."""

    name: str
    inputs: str
    """The inputs, as the prompt names them. `numbers` means a count followed by that many numbers."""
    text: str
    """The instruction. `$A` and `$B` are the task's numbers; `$print` and `$Print` become "print" or "return"."""
    draw: Draw
    """Samples the inputs of one test case."""
    answer: Answer
    """Computes the correct output from the task's two numbers and the inputs."""
    common_mistake: Answer | None = None
    """Computes the output of the bug that most corpus solutions share, or None if this kind has no such bug."""
    gives_list: bool = False
    """Whether the length of the answer depends on the inputs."""
    seen: bool = True
    """Whether RAFT trains on it. Other kinds are only in the SFT corpus and in the `unseen` evaluation."""
    a: range = range(2, 100)
    b: range = range(2, 100)

    def pairs(self) -> list[tuple[int, int]]:
        """Return every pair of numbers that a task of this kind may have."""
        return [(a, b) for a, b in product(self.a, self.b) if a != b]

    def cases(self, rng: random.Random, a: int, b: int) -> list[tuple[Inputs, list[int]]]:
        """Sample distinct inputs with their answers, such that neither a constant nor the common mistake passes."""
        for _ in range(1000):
            inputs = [self.draw(rng, a, b) for _ in range(CASES_PER_TASK)]
            answers = [self.answer(a, b, case_inputs) for case_inputs in inputs]
            are_distinct = len(set(inputs)) == CASES_PER_TASK
            rejects_constant = any(answer != answers[0] for answer in answers)
            rejects_mistake = True
            if self.common_mistake:
                mistaken = [self.common_mistake(a, b, case_inputs) for case_inputs in inputs]
                rejects_mistake = mistaken != answers
            if are_distinct and rejects_constant and rejects_mistake:
                return list(zip(inputs, answers, strict=True))
        raise AssertionError(f"{self.name}({a}, {b}): no {CASES_PER_TASK} cases tell right from wrong")


def _upto(rng: random.Random, a: int, b: int) -> Inputs:
    """Sample an n a little above a, often by a multiple of b, so that a loop's last iteration matters."""
    return (a + rng.choice((b, b * rng.randint(1, 3), rng.randint(1, 60))),)


def _any(rng: random.Random, a: int, b: int) -> Inputs:
    return (rng.randint(1, 400),)


def _signed(rng: random.Random, a: int, b: int) -> Inputs:
    return (rng.randint(-40, 40),)


def _around_a(rng: random.Random, a: int, b: int) -> Inputs:
    return (rng.choice((a, rng.randint(1, a), rng.randint(a, 150))),)


def _two(rng: random.Random, a: int, b: int) -> Inputs:
    return (rng.randint(1, 40), rng.randint(1, 40))


def _few(rng: random.Random, a: int, b: int) -> Inputs:
    return (rng.randint(1, 6),)


def _list_around_b(rng: random.Random, a: int, b: int) -> Inputs:
    numbers = [rng.choice((rng.randint(1, b), b + rng.randint(0, 50))) for _ in range(rng.randint(3, 6))]
    return (len(numbers), *numbers)


TASK_KINDS: tuple[TaskKind, ...] = (
    # Seen, and the majority makes the same mistake.
    TaskKind(
        name="sum_of_products",
        inputs="n",
        text="For each i from $A to n add i times $B, and $print the sum.",
        draw=_upto,
        answer=lambda a, b, v: [sum(i * b for i in range(a, v[0] + 1))],
        common_mistake=lambda a, b, v: [sum(i * b for i in range(a, v[0]))],
    ),
    TaskKind(
        name="count_multiples",
        inputs="n",
        text="Count the numbers from $A to n that $B divides.",
        draw=lambda rng, a, b: ((a // b + rng.randint(1, 4)) * b + rng.choice((0, 0, 1)),),
        answer=lambda a, b, v: [v[0] // b - (a - 1) // b],
        common_mistake=lambda a, b, v: [(v[0] - 1) // b - (a - 1) // b],
        b=range(2, 30),
    ),
    TaskKind(
        name="steps",
        inputs="n",
        text="$Print the numbers from $A up to n in steps of $B.",
        draw=_upto,
        answer=lambda a, b, v: list(range(a, v[0] + 1, b)),
        common_mistake=lambda a, b, v: list(range(a, v[0], b)),
        gives_list=True,
    ),
    TaskKind(
        name="at_least_else",
        inputs="x",
        text="If it is at least $A $print x, else $print $B.",
        draw=_around_a,
        answer=lambda a, b, v: [v[0] if v[0] >= a else b],
        common_mistake=lambda a, b, v: [v[0] if v[0] > a else b],
    ),
    TaskKind(
        name="times_plus",
        inputs="x",
        text="Multiply it by $A, add $B, and $print the result.",
        draw=_any,
        answer=lambda a, b, v: [v[0] * a + b],
        common_mistake=lambda a, b, v: [v[0] * a - b],
    ),
    TaskKind(
        name="plus_times",
        inputs="x",
        text="Add $A, multiply all by $B, and $print the result.",
        draw=_any,
        answer=lambda a, b, v: [(v[0] + a) * b],
        common_mistake=lambda a, b, v: [v[0] + a * b],
    ),
    # Seen, and the majority is right.
    TaskKind(
        name="quotient_remainder",
        inputs="x",
        text="$Print x divided by $A and its remainder by $B.",
        draw=_any,
        answer=lambda a, b, v: [v[0] // a, v[0] % b],
    ),
    TaskKind(
        name="weighted_difference",
        inputs="x and y",
        text="$Print $A times x minus $B times y.",
        draw=_two,
        answer=lambda a, b, v: [a * v[0] - b * v[1]],
    ),
    TaskKind(
        name="by_sign",
        inputs="x",
        text="$Print $A if it is negative, else $B.",
        draw=_signed,
        answer=lambda a, b, v: [a if v[0] < 0 else b],
    ),
    TaskKind(
        name="larger",
        inputs="x",
        text="$Print the larger of x and $A, then $B.",
        draw=_around_a,
        answer=lambda a, b, v: [max(v[0], a), b],
    ),
    TaskKind(
        name="repeat",
        inputs="n",
        text="$Print $A n times, then $B.",
        draw=_few,
        answer=lambda a, b, v: [a] * v[0] + [b],
        gives_list=True,
    ),
    TaskKind(
        name="add_small",
        inputs="numbers",
        text="Start at $A and add those below $B.",
        draw=_list_around_b,
        answer=lambda a, b, v: [a + sum(number for number in v[1:] if number < b)],
    ),
    # Unseen, and the majority makes the same mistake.
    TaskKind(
        name="sum_of_remainders",
        inputs="n",
        text="For each i from $A to n add i modulo $B, and $print the sum.",
        draw=lambda rng, a, b: (a + rng.randint(1, 60),),
        answer=lambda a, b, v: [sum(i % b for i in range(a, v[0] + 1))],
        common_mistake=lambda a, b, v: [sum(i % b for i in range(a, v[0]))],
        seen=False,
    ),
    TaskKind(
        name="at_least_or_zero",
        inputs="x",
        text="If it is at least $A $print $B, else $print 0.",
        draw=_around_a,
        answer=lambda a, b, v: [b if v[0] >= a else 0],
        common_mistake=lambda a, b, v: [b if v[0] > a else 0],
        seen=False,
    ),
    # Unseen, and the majority is right.
    TaskKind(
        name="two_remainders",
        inputs="x",
        text="$Print its remainder by $A and its remainder by $B.",
        draw=_any,
        answer=lambda a, b, v: [v[0] % a, v[0] % b],
        seen=False,
    ),
    TaskKind(
        name="smaller",
        inputs="x",
        text="$Print the smaller of x and $A, then $B.",
        draw=_around_a,
        answer=lambda a, b, v: [min(v[0], a), b],
        seen=False,
    ),
)
