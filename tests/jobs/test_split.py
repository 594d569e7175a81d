"""The one split of a run's tasks: by groups, made once, and kept out of examples and replayed rows."""

from __future__ import annotations

import json
import random
from dataclasses import replace

import pytest

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Case, Place, Task, Turn
from haloforge.jobs.preparation.leaks import drop_leaked_rows, drop_leaks, find_distant_relatives
from haloforge.jobs.preparation.split import draw_split, find_unused
from haloforge.jobs.preparation.tasks import choose_tasks, read_all_tasks
from haloforge.jobs.preparation.unfit_tasks import Earlier, drop_unfit_tasks
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.run.folders.statistics import make_split, make_statistics
from tests.support.geography import QUESTIONS, SCHEMA
from tests.support.public_sets import require_data

LANGUAGES = ("c", "go", "rust")


def say(seed, words=30):
    chance = random.Random(seed)
    return " ".join(f"w{chance.randrange(5000)}" for _ in range(words))


def make_tasks(count):
    return {str(n): Task(str(n), say(n), "c", (Case("1", "1"),)) for n in range(count)}


def draw(tasks, named=None, **evaluation):
    return draw_split(RaftConfig.model_validate({"evaluation": evaluation}), tasks, named or {})


@pytest.mark.parametrize(
    ("count", "settings", "sizes"),
    [
        (200, {}, (40, 20)),
        (2100, {}, (400, 210)),
        (49, {}, (0, 4)),
        (200, {"holdout": 0.3, "validation_share": 0.02}, (4, 60)),
        (200, {"holdout": 0, "validation_share": 0}, (0, 0)),
    ],
)
def test_a_fifth_validates_and_a_tenth_tests(count, settings, sizes):
    split = draw(make_tasks(count), **settings)
    assert (len(split["validation"]), len(split["test"])) == sizes
    assert not set(split["validation"]) & set(split["test"])


@pytest.mark.parametrize(("count", "size"), [(200, 40), (300, 50), (480, 50), (900, 90)])
def test_tasks_with_references_give_fewer_to_validation(count, size):
    tasks = {id_: replace(task, reference=say(f"reference {id_}")) for id_, task in make_tasks(count).items()}
    assert len(draw(tasks)["validation"]) == size


@pytest.mark.parametrize(
    ("names", "sizes"), [(["validation"], (0, 20)), (["dev", "other"], (40, 0)), (["test", "validation"], (0, 0))]
)
def test_a_named_set_takes_the_place_of_its_share(names, sizes):
    split = draw(make_tasks(200), {name: {name: Task(name, name)} for name in names})
    assert (len(split["validation"]), len(split["test"])) == sizes
    assert split["validation_set"] == ("validation" if "validation" in names else None)


RELATIVES = {
    "copies that differ in white space": lambda n, k: {"text": f"Read a number and print it plus {n}." + "\n" * k},
    "nearly equal questions": lambda n, k: {"text": f"{say(n)} {say((n + 1) * 1000 + k, 2)}"},
    "one reference": lambda n, k: {"reference": f"print({n})" + "\n" * k},
    "one solution": lambda n, k: {"metadata": {"solution": f"print({n})"}},
    "a question in three languages": lambda n, k: {"text": f"{say(n)}. Use {LANGUAGES[k]}.", "language": LANGUAGES[k]},
    "a function in three languages": lambda n, k: {
        "entry_point": (f"sum_of_{n}", f"SumOf{n}", f"sumOf{n}")[k],
        "language": LANGUAGES[k],
    },
    "one mined function": lambda n, k: {"place": Place("p", "a.py", f"f{n}", 1, (2, 3), (2, 3)), "reference": "pass"},
}


@pytest.mark.parametrize("kind", RELATIVES)
def test_tasks_that_give_each_other_away_stay_on_one_side(kind):
    tasks = {id_: replace(task, **RELATIVES[kind](*divmod(int(id_), 3))) for id_, task in make_tasks(300).items()}
    split = draw(tasks)
    validated = 16 if tasks["0"].reference else 20  # tasks with references are held out more sparingly
    for name, ids, problems in (("validation", split["validation"], validated), ("heldout", split["test"], 10)):
        assert len(ids) == 3 * len({int(id_) // 3 for id_ in ids}) == 3 * problems
        assert len(set(split["groups"][name].values())) == problems


@pytest.mark.parametrize(
    "change",
    [
        lambda n: {"reference": f"label {n % 4}"},
        lambda n: {"entry_point": "solve", "language": LANGUAGES[n % 3]},
        lambda n: {"text": f"{say(0)} {n}"},
    ],
    ids=["a label", "a usual name", "a template"],
)
def test_what_many_questions_share_makes_no_group(change):
    split = draw({id_: replace(task, **change(int(id_))) for id_, task in make_tasks(200).items()})
    assert len(set(split["groups"]["validation"].values())) == 40


def test_humaneval_in_six_languages_keeps_its_problems_together():
    tasks = {}
    for language in ("cpp", "go", "java", "javascript", "python", "rust"):
        name = f"humanevalpack_{language}"
        tasks |= {task.id: task for task in read_prompts(require_data(name) / f"{name}.jsonl")}
    split = draw(tasks)
    held_out = {*split["validation"], *split["test"]}
    trained_problems = {id_.split("/")[2] for id_ in tasks.keys() - held_out}
    assert len(held_out) > 0.25 * len(tasks)
    assert [id_ for id_ in held_out if id_.split("/")[2] in trained_problems] == []


def choose(tmp_path, tasks, split=None, **settings):
    write_prompts(tmp_path / "tasks.jsonl", tasks.values())
    config = RaftConfig().with_values({"prompts": str(tmp_path / "tasks.jsonl"), **settings})
    return choose_tasks(config, read_all_tasks(config, {}), split)


def test_a_stored_split_stays_whatever_the_settings_and_the_order_of_the_file(tmp_path):
    tasks = make_tasks(100)
    first, split = choose(tmp_path, tasks)
    assert choose(tmp_path, dict(reversed(tasks.items())))[1]["test"] == split["test"]
    again, _ = choose(tmp_path, tasks, split, **{"evaluation.holdout": 0.5})
    assert again.held_out == first.held_out
    assert not first.tasks.keys() & first.held_out["heldout"].keys()


def test_the_set_that_selected_in_an_earlier_release_may_be_renamed_to_validation(tmp_path):
    write_prompts(tmp_path / "dev.jsonl", [Task("dev", say(-1), "c", (Case("1", "1"),))])
    stored = make_split() | {"validation_set": "dev"}
    _, split = choose(
        tmp_path, make_tasks(9), stored, **{"evaluation.prompts": {"validation": f"{tmp_path}/dev.jsonl"}}
    )
    assert split["validation_set"] == "validation"


def test_tasks_that_the_few_shot_context_shows_are_not_drawn_and_are_refused_in_a_named_set(tmp_path):
    tasks = make_tasks(100)
    examples = tmp_path / "examples.jsonl"
    examples.write_text("".join(json.dumps({"prompt": say(n), "completion": "x"}) + "\n" for n in range(30)))
    _, split = choose(tmp_path, tasks, **{"generation.few_shot": str(examples)})
    assert len(split["validation"]) == 20
    assert min(map(int, split["validation"] + split["test"])) >= 30

    write_prompts(tmp_path / "dev.jsonl", [tasks["7"]])
    shows_it = replace(tasks["1"], few_shot=(Turn("user", say(7)),))
    with pytest.raises(BadInput, match=r"few-shot context contains .* task 7"):
        choose(tmp_path, {"1": shows_it}, **{"evaluation.prompts": {"validation": str(tmp_path / "dev.jsonl")}})


def test_replayed_rows_that_answer_held_out_tasks_are_left_out(caplog):
    held_out = list(make_tasks(3).values())
    rows = [SftRow(text, "answer") for text in (say(0), f"Please: {say(1)}", say(7), say(8))]
    assert drop_leaked_rows(rows, held_out) == rows[2:]
    assert "2 of 4 rows of replay.file are left out" in caplog.text


FOLLOW_UPS = ("Fix it.", "Now in Python.", "That fails the tests of the project. Look at it again, and correct it.")


def make_conversations(count):
    return {
        id_: replace(task, text=FOLLOW_UPS[int(id_) % 3], before=(Turn("user", task.text), Turn("assistant", "x")))
        for id_, task in make_tasks(count).items()
    }


def test_conversations_that_share_only_their_last_message_are_different_tasks(tmp_path):
    chosen, split = choose(tmp_path, make_conversations(300))
    assert (len(chosen.tasks), len(split["validation"]), len(split["test"])) == (270, 60, 30)
    assert drop_leaks(chosen.tasks, chosen.held_out) == chosen.tasks
    assert find_unused(split, chosen.tasks) == []


def test_a_conversation_leaks_by_all_of_its_turns():
    tasks = make_conversations(9)
    held_out = replace(tasks["0"], id="held", text="Mend it.")
    others = [task for id_, task in tasks.items() if id_ != "0"]
    assert [*drop_leaks(tasks, {"test": {"held": held_out}}).values()] == others

    rows = [SftRow(task.text, "answer", task.before) for task in tasks.values()]
    assert drop_leaked_rows(rows, [held_out]) == rows[1:]


def test_an_example_does_not_show_the_conversations_that_only_end_as_it_does(tmp_path):
    example = (Turn("user", say(-1)), Turn("assistant", "x"), Turn("user", FOLLOW_UPS[2]), Turn("assistant", "y"))
    tasks = {id_: replace(task, few_shot=example) for id_, task in make_conversations(100).items()}
    _, split = choose(tmp_path, tasks)
    assert {tasks[id_].text for id_ in split["validation"]} == set(FOLLOW_UPS)


@pytest.mark.parametrize(("begun", "resumed"), [("1245", "1245"), ("12345", "12345"), ("124", "1245")])
def test_a_run_that_left_out_conversations_for_their_last_message_resumes_without_them(begun, resumed):
    """In the last case the file has a new task, which must stay so that the run notices the change."""
    tasks = make_conversations(6)
    held_out = {"heldout": {"0": tasks.pop("0")}}
    assert "".join(resume_with_wide_rule(tasks, held_out, begun)) == resumed


def resume_with_wide_rule(tasks, held_out, begun):
    earlier = Earlier(set(begun), False, make_statistics()["run"] | {"has_wide_leak_rule": True})
    return drop_unfit_tasks(tasks, held_out, RaftConfig(), True, earlier)


def test_a_run_that_began_when_a_schema_counted_as_a_leak_keeps_its_prompts():
    tasks = {question: Task(question, f"{SCHEMA}\n\n{question}") for question in QUESTIONS}
    held_out = {"heldout": {"test": Task("test", f"{SCHEMA}\n\nwhat is the largest city in ohio state")}}
    assert drop_unfit_tasks(tasks, held_out, RaftConfig(), True) == tasks

    begun = sorted(tasks.keys() - find_distant_relatives(tasks, held_out))
    assert len(begun) < len(tasks)
    assert sorted(resume_with_wide_rule(tasks, held_out, begun)) == begun


def test_a_resumed_run_keeps_the_conversations_that_it_validates_with(tmp_path):
    first, split = choose(tmp_path, make_conversations(100), output_dir=str(tmp_path))

    config = RaftConfig().with_values({"prompts": f"{tmp_path}/tasks.jsonl", "output_dir": str(tmp_path)})
    assert choose_tasks(config, read_all_tasks(config, {}), split)[0] == first


REWORDINGS = {
    "another first word": lambda n: "other " + say(n).partition(" ")[2],
    "another word in the middle": lambda n: " ".join([*say(n).split()[:15], "other", *say(n).split()[16:]]),
    "after a schema": lambda n: f"{say(-1, 80)}\n\nother {say(n).partition(' ')[2]}",
    "its first half": lambda n: say(n, 15),
}


@pytest.mark.few(3)
@pytest.mark.parametrize("name", ["examples.jsonl", "examples.txt"])
@pytest.mark.parametrize("kind", REWORDINGS)
def test_near_duplicates_of_few_shot_examples_are_not_drawn_and_are_accepted_in_a_named_set(tmp_path, kind, name):
    tasks = make_tasks(100)
    questions = [REWORDINGS[kind](n) for n in range(30)]
    rows = [json.dumps({"prompt": question, "completion": "x"}) for question in questions]
    (tmp_path / name).write_text("\n".join(rows) if name.endswith("jsonl") else "\n\n".join(questions))
    settings = {"generation.few_shot": str(tmp_path / name)}
    _, split = choose(tmp_path, tasks, **settings)
    assert len(split["validation"]) == 20
    assert min(map(int, split["validation"] + split["test"])) >= 30

    write_prompts(tmp_path / "dev.jsonl", [tasks["7"]])
    chosen, _ = choose(tmp_path, tasks, **settings, **{"evaluation.prompts": str(tmp_path / "dev.jsonl")})
    assert [*chosen.held_out["heldout"]] == ["7"]
