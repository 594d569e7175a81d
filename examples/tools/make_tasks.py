"""Writes questions that take a chain of look-ups in atlas.py:  python -m examples.tools.make_tasks FOLDER

These are our own questions, from templates, and no public benchmark. Each task has made-up names and facts of its own,
so that no answer can be known or remembered.

    episodes.jsonl  a few reference episodes, for `sft train`
    train.jsonl     tasks for `raft train`
    test.jsonl      tasks for `benchmark run`, also of kinds that are in neither of the other files
"""

from __future__ import annotations

import json
import random
import sys
from pathlib import Path
from typing import Any, NamedTuple

from transformers.utils import get_json_schema

from examples.tools.atlas import Atlas

SYSTEM_PROMPT = (
    "Answer only from the lookup tool's records. Call it as often as needed, then reply with only the number."
)
SYLLABLES = ("ba", "del", "fen", "gor", "ka", "lin", "mo", "nar", "pe", "ros", "sa", "tor", "ul", "ve", "wen", "zi")


class Kind(NamedTuple):
    question: str
    start: str
    """What the question names."""
    fields: tuple[str, ...]
    """The field to follow in each record."""


TRAINED = {
    "population": Kind("How many people live in {}?", "city", ("population",)),
    "capital": Kind("How many people live in the capital of {}?", "state", ("capital", "population")),
    "area": Kind("What is the area of the state that {} is in?", "city", ("state", "area")),
    "state_river": Kind("How long is the river that rises in {}?", "state", ("river", "length")),
}
UNTRAINED = {
    "height": Kind("How high is the highest point of {}?", "state", ("highest_point", "height")),
    "three_steps": Kind(
        "How many people live in the capital of the state that {} is in?", "city", ("state", "capital", "population")
    ),
}
Row = dict[str, Any]


def draw_task(id_: str, kind_name: str, rng: random.Random) -> tuple[Row, list[str]]:
    """Return a task, and the names that must be looked up to solve it."""
    numbers = rng.sample(range(len(SYLLABLES) ** 3), 5)
    state, city, capital, peak, river = ("".join(SYLLABLES[n // 16**i % 16] for i in range(3)).title() for n in numbers)
    facts: dict[str, Row] = {
        state: {"capital": capital, "area": rng.randrange(10**4, 10**6), "highest_point": peak, "river": river},
        city: {"state": state, "population": rng.randrange(10**4, 10**6)},
        capital: {"state": state, "population": rng.randrange(10**4, 10**6)},
        peak: {"state": state, "height": rng.randrange(500, 6000)},
        river: {"length": rng.randrange(200, 4000)},
    }

    kind = (TRAINED | UNTRAINED)[kind_name]
    chain = [state if kind.start == "state" else city]
    for field in kind.fields:
        chain.append(facts[chain[-1]][field])

    prompt = [{"role": "system", "content": SYSTEM_PROMPT}, {"role": "user", "content": kind.question.format(chain[0])}]
    return {"id": id_, "kind": kind_name, "prompt": prompt, "answer": str(chain[-1]), "facts": facts}, chain[:-1]


def play_reference(task: Row, names: list[str]) -> Row:
    """Return the SFT row of an episode that looks up these names, and answers."""
    atlas = Atlas()
    atlas.reset(**task)
    messages = list(task["prompt"])
    for name in names:
        call = {"type": "function", "function": {"name": "lookup", "arguments": {"name": name}}}
        messages += [{"role": "assistant", "tool_calls": [call]}, {"role": "tool", "content": atlas.lookup(name)}]
    messages.append({"role": "assistant", "content": task["answer"]})
    return {"messages": messages, "tools": [get_json_schema(atlas.lookup)]}


def write_files(folder: Path) -> None:
    rng = random.Random(0)

    def draw(split: str, kinds: dict[str, Kind], count: int) -> list[tuple[Row, list[str]]]:
        return [draw_task(f"{split}-{kind}-{number}", kind, rng) for number in range(count) for kind in kinds]

    files = {
        "episodes": [play_reference(*drawn) for drawn in draw("episode", TRAINED, 4)],
        "train": [task for task, _ in draw("train", TRAINED, 100)],
        "test": [task for task, _ in draw("test", TRAINED | UNTRAINED, 30)],
    }
    folder.mkdir(parents=True, exist_ok=True)
    for name, rows in files.items():
        (folder / f"{name}.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))


if __name__ == "__main__":
    write_files(Path(sys.argv[1]))
