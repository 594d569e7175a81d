"""The tasks of `make demo-real`: whole programs, checked by their own solutions."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import PASSED, Task
from haloforge.demo.builtin import find_builtin_file
from haloforge.demo.programs import PROGRAM_FILES, make_program_tasks
from haloforge.jobs.preparation.leaks import refuse_leaked_answers
from haloforge.jobs.preparation.tasks import read_few_shot
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import MultiLanguageVerifier

TASKS = {file: make_program_tasks(file) for file in PROGRAM_FILES[:-1]}


@pytest.mark.long
@pytest.mark.parametrize("file", TASKS)
def test_each_solution_passes_its_own_tests(file):
    verdicts = MultiLanguageVerifier(max_workers=2).verify_batch([task.reference for task in TASKS[file]], TASKS[file])
    assert [task.id for task, verdict in zip(TASKS[file], verdicts, strict=True) if verdict.status != PASSED] == []


def test_there_are_60_kinds_to_learn_and_no_task_is_in_two_files():
    assert len(TASKS["choose.jsonl"]) >= 60
    texts = [task.text for tasks in TASKS.values() for task in tasks]
    ids = [task.id for tasks in TASKS.values() for task in tasks]
    assert len(set(texts)) == len(texts)
    assert len(set(ids)) == len(ids)
    trained = {task.metadata["category"] for task in TASKS["train.jsonl"]}
    assert trained == {task.metadata["category"] for task in TASKS["new.jsonl"]}
    assert not trained & {task.metadata["category"] for name in ("harder.jsonl", "other.jsonl") for task in TASKS[name]}


def test_the_files_are_found_by_their_names_and_the_examples_tell_no_answer(home):
    assert read_prompts(find_builtin_file("builtin:programs/new.jsonl", "prompts")) == TASKS["new.jsonl"]
    help = read_few_shot(find_builtin_file("builtin:programs/examples.jsonl", "help"))
    refuse_leaked_answers([Task("x", "x", few_shot=help)], [task for tasks in TASKS.values() for task in tasks])
    with pytest.raises(BadInput, match=r"use one of builtin:programs/train\.jsonl"):
        find_builtin_file("builtin:programs/nothing.jsonl", "prompts")


@pytest.mark.parametrize("name", ["builtin:functions/train.jsonl", "builtin:programs/new.jsonl"])
def test_a_home_that_cannot_be_written_is_bad_input(name, tmp_path, monkeypatch):
    (tmp_path / "file").touch()
    monkeypatch.setenv("HALOFORGE_HOME", str(tmp_path / "file"))
    with pytest.raises(BadInput, match="cannot write to HALOFORGE_HOME"):
        find_builtin_file(name, "prompts")
