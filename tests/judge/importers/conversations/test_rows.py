"""Rows to fine-tune on: every form that people have, and what is learnt of it."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Turn
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.tasks.sft_rows import SftRow


@pytest.fixture
def read(tmp_path):
    def read(*rows, **options):
        path = tmp_path / "data.jsonl"
        path.write_text("".join((row if isinstance(row, str) else json.dumps(row)) + "\n" for row in rows))
        return read_sft_rows(path, **options)

    return read


def said(*texts):
    return [{"role": role, "content": text} for role, text in zip(("user", "assistant") * 9, texts, strict=False)]


SYSTEM = Turn("system", "Answer in C.")
FORMS = {
    "documented": ({"prompt": "Q", "completion": "A"}, SftRow("Q", "A")),
    "text": ({"text": "t", "metadata": {"a": 1}}, SftRow(None, "t")),
    "openai": ({"messages": said("Q", "A")}, SftRow("Q", "A")),
    "openai, text in parts": (
        {"messages": [{"role": "user", "content": [{"type": "text", "text": "Q"}]}, *said("", "A")[1:]]},
        SftRow("Q", "A"),
    ),
    "trl": ({"prompt": said("Q"), "completion": said("", "A")[1:]}, SftRow("Q", "A")),
    "sharegpt": (
        {"system": "Answer in C.", "conversations": [{"from": "human", "value": "Q"}, {"from": "gpt", "value": "A"}]},
        SftRow("Q", "A", (SYSTEM,)),
    ),
    "alpaca": ({"instruction": "Sort.", "input": "3 1", "output": "1 3"}, SftRow("Sort.\n\n3 1", "1 3")),
    "alpaca without input": ({"instruction": "Q", "input": "", "output": "A"}, SftRow("Q", "A")),
    "a thought in a field of its own": (
        {"messages": [*said("Q"), {"role": "assistant", "content": "A", "reasoning_content": "Hm."}]},
        SftRow("Q", "<think>\nHm.\n</think>\n\nA"),
    ),
    "history": (
        {"instruction": "R", "output": "B", "history": [["Q", "A"]], "system": "Answer in C."},
        [SftRow("Q", "A", (SYSTEM,)), SftRow("R", "B", (SYSTEM, Turn("user", "Q"), Turn("assistant", "A")))],
    ),
    "a task with its right answer": (
        {"prompt": "Q", "reference": "x = 1\n", "language": "python", "tests": "assert x == 1"},
        SftRow("Q", "```python\nx = 1\n```"),
    ),
    "question and answer": ({"question": "Q", "answer": "A"}, SftRow("Q", "A")),
    "problem and solution": ({"problem": "Q", "solution": "A", "difficulty": 3}, SftRow("Q", "A")),
    "a system text for each row": (
        {"system": "Answer in C.", "prompt": "Q", "completion": "A"},
        SftRow("Q", "A", (SYSTEM,)),
    ),
    "a system text among the messages": (
        {"messages": [{"role": "system", "content": "Answer in C."}, *said("Q", "A")]},
        SftRow("Q", "A", (SYSTEM,)),
    ),
    "messages win over the text made of them": (
        {"messages": said("Q", "A"), "text": "<|user|>Q<|assistant|>A"},
        SftRow("Q", "A"),
    ),
    "lists as a CSV file has them": ({"messages": str(said("Q", "A"))}, SftRow("Q", "A")),
    "a greeting before the question": (
        {"messages": [*said("", "Hi")[1:], *said("Q", "A")]},
        SftRow("Q", "A"),
    ),
}  # fmt: skip


@pytest.mark.parametrize("name", FORMS)
def test_a_row_of_each_form(read, name):
    row, wanted = FORMS[name]
    assert read(row) == (wanted if isinstance(wanted, list) else [wanted])


def test_every_answer_of_a_conversation_is_learnt_or_the_last_one(read):
    row = {"messages": said("a", "b", "c", "d", "e")}
    first = SftRow("a", "b")
    last = SftRow("c", "d", (Turn("user", "a"), Turn("assistant", "b")))
    assert read(row) == [first, last]
    assert read(row, train_on="last") == [last]
    assert first.family == last.family == "a"


@pytest.mark.parametrize(
    ("row", "words"),
    [
        ("{", "not JSON"),
        ("[1]", "not a JSON object"),
        ({"prompt": "p"}, "the row has 'prompt'; expected"),
        ({"prompt": 3, "completion": "c"}, "prompt is 3; expected a text, or a list of messages"),
        ({"prompt": "Print 1.", "text": "print(1)"}, 'has "prompt" and "text", but the text does not contain'),
        ({"messages": said("Q")}, "messages: there is no answer of the assistant to learn"),
        ({"messages": "hello"}, "messages is 'hello'; expected a list of messages"),
        ({"messages": [{"role": "tool", "content": "x"}]}, "message 1 is the result of a tool, but answers no call"),
        ({"messages": [*said("Q"), {"role": "assistant", "tool_calls": [1]}]}, "message 2 has the tool call 1"),
        ({"messages": [{"role": "user", "content": [{"type": "image"}]}]}, "only messages of text"),
        ({"messages": [{"role": "user", "content": None}]}, "message 1: content is null"),
    ],
)
def test_a_row_of_no_form_is_named_by_its_line(read, row, words):
    with pytest.raises(BadInput, match=rf"data\.jsonl, line 2: .*{words}"):
        read({"text": "t"}, row)


def test_what_is_not_trained_on_is_named_once_with_a_count(read, caplog):
    row = {"prompt": "Q", "completion": "A", "explanation": "In Rust.", "source": "web"}
    rows = read(row, row, {"messages": said("Q", " ", "R", "B"), "prompt": "Q"})
    assert [one.completion for one in rows] == ["A", "A", "B"]
    assert [message.partition("data.jsonl: ")[2] for message in caplog.messages] == [
        '"explanation" is not trained on (in 2 of the rows)',
        "an empty answer is not trained on (in 1 of the rows)",
    ]


def test_answers_that_are_marked_as_not_to_be_learnt_only_stand_before_the_others(read, caplog):
    for mark in ({"weight": 0}, {"train": False}):
        messages = said("Q", "bad", "That subtracts.", "good")
        messages[1] |= mark
        assert read({"messages": messages}) == [
            SftRow("That subtracts.", "good", (Turn("user", "Q"), Turn("assistant", "bad")))
        ]
    assert "an answer marked with weight 0 or train false is not trained on" in caplog.text


def test_an_answer_in_two_messages_is_one(read):
    messages = [*said("Q", "Here it is."), {"role": "assistant", "content": "x = 1"}, *said("R", "B")]
    assert [row.completion for row in read({"messages": messages})] == ["Here it is.\n\nx = 1", "B"]


def test_a_public_task_whose_solution_is_null_is_left_out(read, caplog):
    task = {"task_id": "MBJSP/700", "prompt": "function f(x) {\n", "entry_point": "f", "language": "javascript"}
    task |= {"test": "if (f(1) !== 1) throw 'wrong';", "description": "Return x."}
    rows = read(task | {"canonical_solution": None}, task | {"canonical_solution": "  return x;\n}"})
    assert ["return x;" in row.completion for row in rows] == [True]
    assert "an empty answer is not trained on (in 1 of the rows)" in caplog.text


def test_an_empty_file_is_named(read):
    with pytest.raises(BadInput, match="has no rows"):
        read("")


@pytest.mark.parametrize("lost", [{}, {"instruction": None}, {"instruction": ""}, {"instruction": "nan"}])
def test_an_input_is_the_question_only_in_a_file_without_instructions(tmp_path, caplog, lost):
    file = tmp_path / "rows.jsonl"
    bare = json.dumps({**lost, "input": "in Python", "output": "b"}) + "\n"
    file.write_text(bare)
    assert [row.completion for row in read_sft_rows(file)] == ["b"]

    file.write_text(bare + json.dumps({"instruction": "Sort a list", "input": "in C", "output": "a"}))
    assert [row.prompt for row in read_sft_rows(file)] == ["Sort a list\n\nin C"]
    assert 'without its "instruction" is not trained on (in 1 of the rows)' in caplog.text


def test_an_empty_list_of_tools_in_a_text_is_no_content(tmp_path, caplog):
    file = tmp_path / "rows.jsonl"
    file.write_text(json.dumps({"prompt": "a", "completion": "b", "tools": "[]"}))
    assert (len(read_sft_rows(file)), caplog.text) == (1, "")


def test_the_model_sees_a_rows_context_unless_an_earlier_training_hid_it(read, caplog):
    dolly = {"instruction": "Who owns it?", "context": "It is Ada's.", "response": "Ada", "system": SYSTEM.text}
    assert read(dolly) == [SftRow("Who owns it?\n\nIt is Ada's.", "Ada", (SYSTEM,))]
    assert not caplog.text
    assert read(dolly, hidden=("system", "context")) == [SftRow("Who owns it?", "Ada", (SYSTEM,))]

    first, second = read({"messages": said("Q", "A", "R", "B"), "context": "C"})
    assert (first.prompt, second.prompt, second.before[0].text) == ("Q\n\nC", "R", "Q\n\nC")


def test_a_mapping_of_columns_overrules_every_guess(read):
    row = {"messages": said("Q", "A"), "instruction": "I", "mine": "M", "completion": "C", "label": "no"}
    assert read(row, columns={"prompt": "mine", "answer": "label"}) == [SftRow("M", "no")]
    with pytest.raises(BadInput, match="--column prompt=NAME"):
        read({"input": "Q", "target": "A"})
    with pytest.raises(BadInput, match="has 'rule'"):
        read({"prompt": "Q", "completion": "A"}, columns={"system": "rule"})
