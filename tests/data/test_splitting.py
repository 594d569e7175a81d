"""`data split`: of mined tasks, and of other tasks and SFT rows."""

from __future__ import annotations

import json
import random

import pytest
from typer.testing import CliRunner

from haloforge.judge.kinds import get_family
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.cli import app


def make_row(function, line, answer, shown):
    place = {"project": "tasks.project/1.zip", "path": "a.py", "function": function, "first": 1, "body": [2, 9]}
    row = {"id": f"{function}-{line}", "prompt": f"{function} {line}\n    {shown}", "reference": f"        {answer}\n"}
    return row | {"tests_kind": "project", "place": place | {"lines": [line, line]}}


@pytest.mark.parametrize("seed", range(3))
def test_a_function_stays_together_and_no_training_prompt_shows_a_held_out_answer(seed, tmp_path):
    draw = random.Random(seed)
    rows = [
        make_row(f"f{n}", line, f"x = g{draw.randrange(300)}(y)", f"max = g{draw.randrange(300)}(y) + 1")
        for n in range(60)
        for line in (2, 3, 4)
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    words = ["data", "split", str(tmp_path / "tasks.jsonl"), "--held-out=0.25", "--output", str(tmp_path / "parts")]
    said = CliRunner().invoke(app, words).output
    trained, measured = (read_prompts(tmp_path / "parts" / name) for name in ("train.jsonl", "heldout.jsonl"))
    assert len(trained) == 135
    assert f"{45 - len(measured)} rows are left out" in said
    free = [row["id"] for row in rows if not any(row["reference"].strip() in task.text for task in trained)]
    assert [task.id for task in measured] == [id_ for id_ in free if id_ not in {task.id for task in trained}]
    assert {get_family(task) for task in trained}.isdisjoint(get_family(task) for task in measured)
    assert {task.place.project for task in (*trained, *measured)} == {str(tmp_path / "tasks.project/1.zip")}


@pytest.mark.parametrize("wanted", [12, 40])
def test_held_out_tasks_are_spread_over_more_functions_for_at_most_a_fifth_of_the_training_tasks(wanted, tmp_path):
    rows = [make_row(f"f{n}", 2 + k, f"x = g{n}_{k}(y)", "pass") for n in range(36) for k in range(1 + n % 8)]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))

    def split(*options):
        said = CliRunner().invoke(app, ["data", "split", str(tmp_path / "tasks.jsonl"), "--held-out=0.25", *options])
        return said.output, *(read_prompts(tmp_path / name) for name in ("train.jsonl", "heldout.jsonl"))

    _, plain_trained, plain_measured = split()
    said, trained, measured = split(f"--functions={wanted}")
    functions = {get_family(task) for task in measured}
    assert len({get_family(task) for task in plain_measured}) < min(wanted, 16) <= len(functions) <= wanted
    assert functions.isdisjoint(get_family(task) for task in trained)
    assert len(measured) == len(plain_measured)
    assert len(trained) >= 0.8 * len(plain_trained)
    assert len({get_family(task) for task in trained}) >= 2 / 3 * len({get_family(task) for task in plain_trained})
    assert f"{len(rows) - len(trained) - len(measured)} rows are left out: their functions" in said


def test_with_functions_validation_keeps_its_size_and_the_held_out_ones_are_not_the_smallest(tmp_path):
    rows = [
        make_row(f"f{n}", line, f"x = g{n}_{line}(y)", "pass") for n in range(200) for line in range(2, 3 + n % 2 * 5)
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    words = ["data", "split", str(tmp_path / "tasks.jsonl"), "--held-out=0.04", "--validation=0.02", "--functions=24"]
    assert CliRunner().invoke(app, words).exit_code == 0
    held_out, validation = (read_prompts(tmp_path / f"{name}.jsonl") for name in ("heldout", "validation"))
    assert (len(validation), len({get_family(task) for task in validation})) == (14, 12)
    assert len({get_family(task) for task in held_out if int(task.place.function[1:]) % 2}) > 6


def test_validation_tasks_are_a_third_part_whose_answers_are_not_shown_either(tmp_path):
    rows = [
        make_row(f"f{n}", 2, f"x = g{n}(y)", f"z = g{n + 1}(y)" if n % 3 else f"x = g{n + 1}(y)") for n in range(100)
    ]
    (tmp_path / "tasks.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    words = ["data", "split", str(tmp_path / "tasks.jsonl"), "--held-out=0.25"]
    assert CliRunner().invoke(app, [*words, "--validation=0.2"]).exit_code == 0
    parts = [read_prompts(tmp_path / f"{name}.jsonl") for name in ("train", "heldout", "validation")]
    ids = [task.id for part in parts for task in part]
    assert (len(parts[0]), len(set(ids)), 0 < len(parts[2]) < 20) == (55, len(ids), True)
    assert not any(task.reference.strip() in shown.text for task in parts[2] for shown in parts[0])
    assert CliRunner().invoke(app, [*words, "--validation=0.8"]).exit_code == 2


def say(seed):
    return " ".join(f"w{number}" for number in random.Random(seed).sample(range(5000), 20))


def converse(*texts):
    return [{"role": ("user", "assistant")[n % 2], "content": text} for n, text in enumerate(texts)]


TESTS = {"tests": [{"input": "1", "output": "1"}]}
RELATED_ROWS = {
    "one reference": lambda n: {"prompt": say(n), "reference": f"print({n // 3})", **TESTS},
    "one reference, for a verifier of your own": lambda n: {"prompt": say(n), "reference": f"print({n // 3})"},
    "translations": lambda n: {"id": f"{'abc'[n % 3]}/{n // 3}", "prompt": say(n), "language": "abc"[n % 3], **TESTS},
    "tasks of one conversation": lambda n: {"prompt": converse(say(n // 3), f"{n}", "Fix it."), **TESTS},
    "SFT rows with one answer": lambda n: {"prompt": say(n), "completion": f"print({n // 3})"},
    "SFT rows with one question": lambda n: {"messages": converse(say(n // 3), say(n + 100), "Go on.", f"{n}")},
}


@pytest.mark.parametrize("kind", RELATED_ROWS)
def test_rows_that_a_run_would_group_stay_in_one_file(kind, tmp_path):
    rows = [RELATED_ROWS[kind](n) | {"problem_number": n // 3} for n in range(60)]
    (tmp_path / "rows.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    CliRunner().invoke(app, ["data", "split", str(tmp_path / "rows.jsonl"), "--held-out=0.25"])
    held_out = [json.loads(line) for line in (tmp_path / "heldout.jsonl").read_text().splitlines()]
    assert (len(held_out), len({row["problem_number"] for row in held_out})) == (15, 5)
