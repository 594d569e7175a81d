"""Help that stands before a task only while samples are drawn."""

from __future__ import annotations

import dataclasses
import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Place, Task, Turn
from haloforge.jobs.preparation.leaks import refuse_leaked_answers
from haloforge.jobs.preparation.tasks import add_few_shot, read_few_shot
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.kinds import get_form
from haloforge.judge.tasks.writing import format_prompt_row
from haloforge.run.reports import report
from tests.support.fake_runs import HELD_OUT, TRAINED, make_run, play
from tests.support.fakes import FakeGenerator

EXAMPLE = (Turn("user", "Print 1."), Turn("assistant", "print(1)"))


def test_a_text_stands_in_front_of_the_task_and_examples_are_earlier_turns(tmp_path):
    (tmp_path / "page.md").write_text("# The library\nuse it\n")
    (tmp_path / "examples.jsonl").write_text('{"prompt": "Print 1.", "completion": "print(1)"}\n')
    task = Task("a", "Print 2.", before=(Turn("system", "Be brief."), Turn("user", "Hi"), Turn("assistant", "Hello")))
    texts, turns = (read_few_shot(tmp_path / name) for name in ("page.md", "examples.jsonl"))
    assert add_few_shot({"a": task}, texts)["a"].with_few_shot.text == "# The library\nuse it\n\nPrint 2."
    helped = add_few_shot({"a": task}, turns)["a"].with_few_shot
    assert (helped.text, helped.before) == ("Print 2.", (task.before[0], *EXAMPLE, *task.before[1:]))
    assert task.with_few_shot is task


@pytest.mark.parametrize(
    "help", ["read this", [{"role": "user", "content": "Print 1."}, {"role": "assistant", "content": "1"}]]
)
def test_a_row_has_help_of_its_own_which_wins(help):
    prompt = parse_prompt({"prompt": "Print 2.", "help": help})
    assert prompt.few_shot
    assert parse_prompt(format_prompt_row(prompt)) == prompt
    assert add_few_shot({"a": prompt}, EXAMPLE)["a"].few_shot == prompt.few_shot


@pytest.mark.parametrize(
    ("name", "content", "told"),
    [
        ("a.txt", " \n", "is empty"),
        ("a.jsonl", '{"text": "print(1)"}\n', "has no question"),
        ("a.jsonl", "{\n", "a.jsonl"),
    ],
)
def test_a_file_that_is_no_help_is_named(tmp_path, name, content, told):
    (tmp_path / name).write_text(content)
    with pytest.raises(BadInput, match=told):
        read_few_shot(tmp_path / name)


def test_help_that_tells_a_held_out_tasks_solution_is_refused():
    solution = "def area(width, height):\n    return width * height"
    measured = Task("m7", "Write area.", reference=solution)
    helped = [Task("a", "x", few_shot=(Turn("user", "See:\n\n" + solution.replace("    ", "\t")),))]
    with pytest.raises(BadInput, match="the solution of the held-out task m7"):
        refuse_leaked_answers(helped, [measured])
    refuse_leaked_answers(helped, [dataclasses.replace(measured, reference="return 1")])


def test_samples_are_drawn_with_help_and_trained_on_without(tmp_path):
    class Helped(FakeGenerator):
        """Solves what it has help for."""

        async def sample(self, request):
            sample = await super().sample(request)
            bare = tuple(request.task.text.encode())
            seen = tuple(request.task.with_few_shot.text.encode())
            return (
                dataclasses.replace(sample, prompt_token_ids=seen, bare_prompt_token_ids=bare)
                if request.for_training
                else sample
            )

    generator = Helped(lambda request, _: "good" if request.for_training else "bad")
    run = make_run(tmp_path / "run", generator, num_cycles=1)
    run.tasks = add_few_shot(TRAINED, (Turn("user", "look here"),))
    run.held_out = {name: add_few_shot(group, EXAMPLE) for name, group in HELD_OUT.items()}
    learned = []
    update = run.trainer.update

    async def watch(examples, *others):
        learned.extend(examples)
        await update(examples, *others)

    run.trainer.update = watch
    statistics = play(run)
    assert {bytes(e.prompt_token_ids).decode() for e in learned} == {prompt.text for prompt in TRAINED.values()}
    row = json.loads((tmp_path / "run/cycle_1_samples.jsonl").read_text().splitlines()[0])
    assert bytes(row["prompt_token_ids"]).decode() == "look here\n\n" + row["prompt"]
    assert "look here" in (tmp_path / "run/task_excerpts.jsonl").read_text()
    start, end = (statistics["cycles"][cycle]["eval"]["seen"] for cycle in (0, 1))
    assert (start["greedy"], start["greedy_with_help"], end["greedy"]) == (0.0, 1.0, 0.0)
    assert "greedy_with_help" not in end
    assert "starting model on seen with few-shot context: 1.000 greedy" in report.list_notes(statistics)


def test_help_ends_after_its_cycles(tmp_path):
    run = make_run(tmp_path / "run", FakeGenerator(lambda request, _: "good" if request.task.few_shot else "bad"))
    run.config = run.config.model_copy(
        update={"generation": run.config.generation.model_copy(update={"few_shot_cycles": 2})}
    )
    run.tasks = add_few_shot(TRAINED, EXAMPLE)
    assert [entry["pass_rate"] for entry in play(run)["cycles"][1:]] == [1, 1, 0]


def test_the_few_shot_baseline_asks_a_mined_task_in_the_same_form_as_the_other_evaluations(tmp_path):
    place = Place("project", "a.py", "f", 1, (2, 3), (2, 3), prefill="```python\ndef f():")
    task = Task("m", "Write f.", "python", few_shot=EXAMPLE, place=place)
    run = make_run(tmp_path / "run", held_out={"mined": {"m": task}}, num_cycles=1)
    play(run)
    forms = {request.id: request.form for request in run.generator.requests}
    assert forms["0/eval/m/help"] == forms["0/eval/m/0"] == get_form(task)
