"""Function-calling data in the forms of Hermes and xLAM, and from tables that pad it with nulls."""

from __future__ import annotations

import json
from collections import Counter
from contextlib import closing

import pyarrow
import pyarrow.parquet
import pytest

from haloforge.core.records import Answer, Turn
from haloforge.judge.importers.conversations import parse_sft_row, read_sft_rows
from haloforge.judge.importers.task_files import parse_prompt, read_prompts
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.calls.python_types import convert_type
from haloforge.judge.tasks.writing import format_prompt_row


def make_function(name, **properties):
    parameters = {"type": "object", "properties": properties}
    return {"type": "function", "function": {"name": name, "parameters": parameters}}


def tag(name, value):
    return f"<{name}>\n{value if isinstance(value, str) else json.dumps(value)}\n</{name}>"


def list_calls(turn):
    return [(call.name, json.loads(call.arguments)) for call in turn.calls]


def make_hermes_row(system, *turns, **fields):
    messages = [("system", system), ("human", "Where are they?"), *turns]
    return {"conversations": [{"from": speaker, "value": text} for speaker, text in messages], **fields}


FIND = make_function("find", article={"type": "string"})
COUNT = make_function("count", article={"type": "string"}, limit={"type": ["integer", "null"], "default": 20})
FIND_BOLTS = {"name": "find", "arguments": {"article": "bolts"}}
LISTED = tag("tools", [FIND, COUNT])
FORM = "Write each call as JSON in <tool_call> </tool_call> tags:\n" + tag("tool_call", "{'name': <function-name>}")


@pytest.mark.parametrize(
    ("system", "rest"),
    [
        (f"Be brief. Functions are in <tools> </tools> tags.\n{LISTED}\n{FORM}\n", "Be brief."),
        (f"Be brief.Here they are:{LISTED}Use this schema: {{'title': 'FunctionCall'}}{FORM}", "Be brief."),
        (f"Call these:\n{tag('tools', str([FIND, COUNT]))} Use French.\n{FORM}\nBe kind.", "Use French.\nBe kind."),
        (f"<tools>\n{json.dumps(FIND)}\n{json.dumps(COUNT)}\n</tools>\n\n{FORM}", ""),
    ],
)
@pytest.mark.parametrize("fields", [{}, {"tools": "[]"}, {"tools": json.dumps([FIND, COUNT])}])
def test_functions_move_out_of_the_system_text_with_the_words_on_their_form(system, rest, fields):
    (row,) = parse_sft_row(make_hermes_row(system, ("gpt", tag("tool_call", FIND_BOLTS)), **fields))
    assert list(map(json.loads, row.tool_use.schemas)) == [FIND, COUNT]
    assert row.before == ((Turn("system", rest),) if rest else ())
    assert (row.completion, list_calls(row)) == ("", [("find", {"article": "bolts"})])


@pytest.mark.parametrize("speaker", ["tool", "human"])
def test_each_tagged_result_answers_its_call(speaker):
    thought = f"<think>\nNot {tag('tool_call', FIND_BOLTS)}.\n</think>\nI look."
    in_python = tag("tool_call", "{'arguments': {'limit': None}, 'name': 'count'}")
    results = tag("tool_response", {"name": "find", "content": {"shelf": 3}}) + "\n" + tag("tool_response", "17")
    turns = [("gpt", f"{thought}\n{tag('tool_call', FIND_BOLTS)}\n{in_python}\n"), (speaker, results), ("gpt", "On 3.")]

    calling, answering = parse_sft_row(make_hermes_row(LISTED, *turns))
    assert calling.completion == thought
    assert list_calls(calling) == [("find", {"article": "bolts"}), ("count", {"limit": None})]
    assert [(turn.tool_name, turn.text) for turn in answering.tool_use.turns[1:]] == [
        ("find", '{"shelf": 3}'),
        ("count", "17"),
    ]


def test_a_call_with_written_line_breaks_and_a_misplaced_name_is_read():
    text = """<tool_call>\\n{"arguments": {"article": 'bolts', "name": "find"}}\\n</tool_call>"""
    (row,) = parse_sft_row(make_hermes_row(LISTED, ("gpt", text)))
    assert list_calls(row) == [("find", {"article": "bolts"})]


@pytest.mark.parametrize("answer", [tag("tool_call", "{'name': 'find', 'arguments': {'article': 'it's'}}"), "No call."])
def test_a_damaged_conversation_is_left_out_and_counted(answer):
    left_out = Counter()
    row = make_hermes_row(LISTED, ("gpt", answer), ("tool", tag("tool_response", "3")), ("gpt", "On 3."))
    assert not list(parse_sft_row(row, left_out=left_out))
    assert left_out.total() == 1


@pytest.mark.parametrize(("system", "fields"), [("Be brief.", {}), (LISTED, {"own_fields": True})])
def test_tags_stay_text_without_functions_or_on_request(system, fields):
    (row,) = parse_sft_row(make_hermes_row(system, ("gpt", tag("tool_call", FIND_BOLTS)), **fields))
    assert (row.before[0].text, row.completion, row.calls) == (system, tag("tool_call", FIND_BOLTS), ())


def test_a_task_shows_the_functions_of_its_system_text_once():
    row = {"system": f"Be brief.\n{LISTED}\n{FORM}", "prompt": "Where?", "expected_calls": [FIND_BOLTS]}
    task = parse_prompt(row)
    assert (task.before, len(task.tool_use.schemas)) == ((Turn("system", "Be brief."),), 2)
    assert parse_prompt(format_prompt_row(task)).tool_use == task.tool_use


XLAM_PARAMETERS = {
    "type": {"description": "Its sort.", "type": "str"},
    "sizes": {"type": "List[int]"},
    "page": {"type": "int, optional", "default": "1"},
}
XLAM_ROW = {
    "id": 0,
    "query": "Find bolts of size 4.",
    "answers": json.dumps([{"name": "find", "arguments": {"type": "bolt", "sizes": [4]}}]),
    "tools": json.dumps([{"name": "find", "description": "Finds.", "parameters": XLAM_PARAMETERS}]),
}


@pytest.mark.parametrize("columns", [{}, {"prompt": "query"}])
def test_a_row_of_xlam_is_a_task_and_an_sft_row(tmp_path, columns):
    file = tmp_path / "xlam.json"
    file.write_text(json.dumps([XLAM_ROW]))
    (task,) = read_prompts(file, columns=columns)
    (row,) = read_sft_rows(file, columns=columns)

    assert task.text == row.prompt == "Find bolts of size 4."
    assert list_calls(row) == [("find", {"type": "bolt", "sizes": [4]})]
    assert json.loads(task.tool_use.schemas[0])["function"]["parameters"] == {
        "type": "object",
        "properties": {
            "type": {"type": "string", "description": "Its sort."},
            "sizes": {"type": "array", "items": {"type": "integer"}},
            "page": {"type": "integer", "default": "1"},
        },
        "required": ["type", "sizes"],
    }
    calls = [{"name": "find", "arguments": {"type": "bolt", "sizes": [4], "page": page}} for page in (1, 2)]
    with closing(Judge()) as judge:
        assert [judge.verify(Answer(tag("tool_call", call), task)).success for call in calls] == [True, False]


def test_a_row_of_xlam_may_expect_no_call_and_a_faulty_one_is_not_learnt():
    assert json.loads(parse_prompt(XLAM_ROW | {"answers": "[]"}).tests) == {"expected_calls": []}
    faulty = [{"name": "find", "arguments": {"type": "bolt", "sizes": "big"}}]
    assert not list(parse_sft_row(XLAM_ROW | {"answers": faulty}))


@pytest.mark.parametrize(
    ("hint", "schema"),
    [
        ("Dict[str, int]", {"type": "object"}),
        ("Tuple[float, ...]", {"type": "array", "items": {"type": "number"}}),
        ("List[Union[int, str]]", {"type": "array", "items": {"anyOf": [{"type": "integer"}, {"type": "string"}]}}),
        ("bool | None", {"anyOf": [{"type": "boolean"}, {"type": "null"}]}),
        ("Callable[[float], float]", {"type": "string"}),
        ("List[Node]", {"type": "array"}),
        ("a date", {}),
    ],
)
def test_pythons_types_become_schemas(hint, schema):
    assert convert_type(hint) == schema


def save_as_parquet(rows, folder):
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), folder / "rows.parquet")
    return folder / "rows.parquet"


def save_with_datasets(rows, folder):
    pytest.importorskip("datasets").Dataset.from_list(rows).save_to_disk(folder / "saved")
    return folder / "saved"


def save_table_as_json(rows, folder):
    (folder / "rows.json").write_text(json.dumps(pyarrow.Table.from_pylist(rows).to_pylist()))
    return folder / "rows.json"


@pytest.mark.parametrize(
    "save", [save_as_parquet, save_table_as_json, pytest.param(save_with_datasets, marks=pytest.mark.long)]
)
def test_a_table_adds_no_parameters_and_no_arguments(tmp_path, save):
    functions = [FIND, make_function("echo", input={"type": "string"}, default={"type": "boolean"})]
    calls = [FIND_BOLTS, {"name": "echo", "arguments": {"input": "a"}}]
    question = {"role": "user", "content": "Do it."}
    rows = [
        {"tools": [function], "messages": [question, {"role": "assistant", "tool_calls": [{"function": call}]}]}
        for function, call in zip(functions, calls, strict=True)
    ]

    read = read_sft_rows(save(rows, tmp_path))
    assert [json.loads(*row.tool_use.schemas) for row in read] == functions
    assert [list_calls(row) for row in read] == [[(call["name"], call["arguments"])] for call in calls]


def test_an_argument_that_only_another_row_of_a_table_has_keeps_its_default(tmp_path):
    count = make_function("count", limit={"anyOf": [{"type": "integer"}, {"type": "null"}], "default": 20})
    calls = [{"name": "count", "arguments": arguments} for arguments in ({}, {"limit": 5})]
    rows = [{"prompt": f"Count {call}.", "tools": [count], "expected_calls": [call]} for call in calls]
    tasks = read_prompts(save_as_parquet(rows, tmp_path))
    assert [task.reference for task in tasks] == [tag("tool_call", call) for call in calls]
