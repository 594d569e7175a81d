"""Prints right and perturbed answers to the tasks of all of reasoning-gym's generators, labelled by its own scorer.

    unshare -rn PYTHON tests/agreement/reasoning_gym_rows.py > rows.jsonl
    python -m tests.agreement.labelled_rows rows.jsonl

PYTHON has reasoning-gym 0.1.25, and needs no haloforge. Some scorers evaluate answers, so it runs without a network.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import random
import re
import sys
from collections.abc import Iterator

import reasoning_gym
from reasoning_gym.dataset import ProceduralDataset
from reasoning_gym.factory import DATASETS

_ITEM = re.compile(r"\w+(?:\.\d+)?")


def perturb(answer: str, chance: random.Random) -> Iterator[tuple[str, str]]:
    """Yield mistakes that a model might make, each with its name. None of them changes only layout or case."""
    items = list(_ITEM.finditer(answer))
    if len(items) > 1:
        first, second = sorted(chance.sample(items, 2), key=re.Match.start)
        between = answer[first.end() : second.start()]
        yield "swapped", answer[: first.start()] + second[0] + between + first[0] + answer[second.end() :]
        yield "one item", chance.choice(items)[0]
        yield "item left out", answer[: items[-2].end()] + answer[items[-1].end() :]
        yield "item twice", answer[: items[-1].end()] + answer[items[-2].end() :]

    numbers = re.findall(r"\d+", answer)
    if len(numbers) > 1:
        yield "sum", str(sum(map(int, numbers)))
    if numbers:
        digit = chance.choice(list(re.finditer(r"\d", answer)))
        yield "other digit", answer[: digit.start()] + str((int(digit[0]) + 1) % 10) + answer[digit.end() :]

    yield "reversed", answer[::-1] if answer.isalnum() else " ".join(reversed(answer.split(" ")))
    yield "lines reversed", "\n".join(reversed(answer.split("\n")))
    yield "zero", "0"


def find_right_answer(task: dict) -> str:
    """Some kinds have no answer, and at most an example of one in their metadata."""
    names = ("example_correct_answer", "example_answer", "possible_answer")
    example = next((task["metadata"][name] for name in names if name in task["metadata"]), "none")
    return task["answer"] or (example if isinstance(example, str) else json.dumps(example))


def has_full_score(dataset: ProceduralDataset, reply: str, task: dict) -> bool:
    with contextlib.suppress(Exception):  # some scorers fail on an answer of another form
        return bool(dataset.score_answer(reply, task) == 1)
    return False


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--tasks", type=int, default=3, help="of each generator")
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    chance = random.Random(options.seed)
    output = sys.stdout

    with contextlib.redirect_stdout(sys.stderr):  # some generators print
        for name in sorted(set(DATASETS) - {"composite"}):
            dataset = reasoning_gym.create_dataset(name, size=options.tasks, seed=options.seed)
            tasks = list(dataset)
            for number, task in enumerate(tasks):
                right = find_right_answer(task)
                replies = {right: "exact"}
                for kind, reply in perturb(right, chance):
                    replies.setdefault(reply, kind)
                replies.setdefault(find_right_answer(tasks[number - 1]), "of another task")
                for reply, kind in replies.items():
                    row = {
                        "id": f"{name}/{number}/{kind}",
                        "question": task["question"],
                        "answer": task["answer"],
                        "metadata": task["metadata"],
                        "completion": f"<answer>{reply}</answer>",
                        "oracle": has_full_score(dataset, reply, task),
                    }
                    print(json.dumps(row, default=str), file=output)


if __name__ == "__main__":
    main()
