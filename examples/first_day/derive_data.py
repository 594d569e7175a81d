"""Derives the script's input files from the prepared `codeforces_cpp`: `python derive_data.py FOLDER`."""

import json
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from haloforge.judge.answers.extract import extract_code

Row = dict[str, Any]


def keep_only_program(solution: Row) -> Row:
    """Drop the reasoning before the program. A model that learned it would run out of tokens before writing code."""
    *question, answer = solution["messages"]
    program = extract_code(answer["content"], "cpp").code or ""
    short_answer = {"role": "assistant", "content": f"```cpp\n{program.strip()}\n```"}
    return {"messages": [*question, short_answer]}


def ask_for_cpp(problem: Row) -> Row:
    """Name the language in the prompt. A contest problem allows any, and the model sees nothing but the prompt."""
    return {**problem, "prompt": f"{problem['prompt'].rstrip()}\n\nWrite the answer in C++."}


def drop_tests(problem: Row) -> Row:
    """Return a task that any compiling program solves."""
    return {"id": problem["id"], "prompt": problem["prompt"], "language": "cpp", "tests_kind": "compile_only"}


def convert_file(source: Path, target: Path, convert_row: Callable[[Row], Row]) -> None:
    with source.open(encoding="utf-8") as lines, target.open("w", encoding="utf-8") as output:
        for line in lines:
            row = convert_row(json.loads(line))
            print(json.dumps(row), file=output)


if __name__ == "__main__":
    folder = Path(sys.argv[1])
    convert_file(folder / "original/solutions.jsonl", folder / "programs.jsonl", keep_only_program)
    convert_file(folder / "original/problems.jsonl", folder / "problems.jsonl", ask_for_cpp)
    convert_file(folder / "original/test.jsonl", folder / "test.jsonl", ask_for_cpp)
    convert_file(folder / "problems.jsonl", folder / "problems_without_tests.jsonl", drop_tests)
