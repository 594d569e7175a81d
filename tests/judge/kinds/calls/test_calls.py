"""Tasks with expected calls: from a user's row, or BFCL's, to the verdict."""

from __future__ import annotations

import json
from contextlib import closing

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, ToolCall
from haloforge.judge.answers.calls import write_calls
from haloforge.judge.importers.conversations.rows import parse_sft_row
from haloforge.judge.importers.task_files import parse_prompt, read_prompts
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.rows import read_row, write_row
from haloforge.judge.tasks.writing import format_prompt_row

OPTIONS = {"type": "object", "properties": {"notify": {"type": "boolean", "default": True}}}
PROPERTIES = {
    "id": {"type": "integer"},
    "reason": {"type": "string", "default": "done"},
    "owner": {"type": "string"},
    "team": {"type": ["string", "null"], "default": "help"},
    "amount": {"type": "number", "multipleOf": 0.01},
    "due": {"type": "string", "format": "date"},
    "state": {"enum": ["new", "old"]},
    "tags": {"type": "array", "items": {"type": "integer"}},
    "options": {"anyOf": [{"$ref": "#/$defs/Options"}, {"type": "null"}]},
}
PARAMETERS = {"type": "object", "properties": PROPERTIES, "required": ["id"], "$defs": {"Options": OPTIONS}}
TOOLS = [{"name": name, "description": "", "parameters": PARAMETERS} for name in ("close", "open")]


@pytest.fixture(scope="module")
def judge():
    with closing(Judge()) as judge:
        yield judge


def call(name="close", **arguments):
    return {"name": name, "arguments": arguments}


def make_task(*calls, **fields):
    return parse_prompt({"prompt": "Close it.", "tools": TOOLS, "expected_calls": list(calls), **fields})


def write(*calls):
    return write_calls([ToolCall(one["name"], json.dumps(one["arguments"])) for one in calls])


@pytest.mark.parametrize(
    ("expected", "given", "details"),
    [
        (call(id=1, owner="a"), call(owner="a", id=1.0), "right"),
        (call(id=1), call(id=1, reason="done", owner=None), "right"),
        (call(id=1, reason="done"), call(id=1), "right"),
        (call(id=1, options={}), call(id=1, options={"notify": True}), "right"),
        (call(id=1, team=None), call(id=1), "close.team is missing"),
        (call(id=1, reason=None, foreign=None), call(id=1), "right"),
        (call(id=1, reason={"$any_of": ["fixed", "done"]}), call(id=1), "right"),
        (call(id=1, reason={"$any_of": ["fixed", "stale"]}), call(id=1), "close.reason is missing"),
        (call(id=1, reason={"$any_of": ["done"], "$optional": False}), call(id=1), "close.reason is missing"),
        (call(id=1), call(id=True), "close.id is true; expected 1"),
        (call(id=1), call(id="1"), 'close.id is "1"; expected 1'),
        (call(id=1, owner="Al"), call(id=1, owner="al"), 'close.owner is "al"; expected "Al"'),
        (call(id=1), call(id=1, reason="stale"), "close.reason is not expected"),
        (call(id=1, options={}), call(id=1, options={"notify": False}), "close.options.notify is not expected"),
        (call(id=1), call(), "close.id is required, but missing"),
        (call(id=1), call("open", id=1), "the answer calls open; expected close"),
    ],
)
def test_calls_are_compared_by_meaning(judge, expected, given, details):
    verdict = judge.verify(Answer(write(given), make_task(expected)))
    assert (verdict.success, verdict.details) == (details == "right", details)


def test_the_order_counts_only_where_the_row_demands_it(judge):
    either = call(id={"$any_of": [1, 2]})
    answer = write(call(id=1), call(id=2))
    assert judge.verify(Answer(answer, make_task(either, call(id=1)))).success
    assert "order" in judge.verify(Answer(answer, make_task(either, call(id=1), calls_in_order=True))).details
    assert not judge.verify(Answer(write(call(id=2), call(id=2)), make_task(either, call(id=1)))).success


@pytest.mark.parametrize(
    ("text", "is_call", "is_no_call"),
    [
        (f"<think>{write(call('open', id=2))}</think>On it.\n{write(call(id=1))}", True, False),
        (f"```json\n{json.dumps(call(id=1))}\n```", True, False),
        (f"I would send {json.dumps(call(id=1))} for that.", False, False),
        ('<tool_call>{"name": "close", "arguments": {"id": </tool_call>', False, False),
        ("close(id=1)", False, False),
        ("close(7)", False, False),
        ("Sure.\n`close(id: 7);`\nDone.", False, False),
        ("Action: [close(7, 'done'), open(8)]", False, False),
        ('```tool_code\nprint(api.close({"id": 7}))\n```', False, False),
        ("close(\n  7,\n  'done'\n)", False, False),
        ("I have these:\nclose(id, reason)\nopen(id: int)", False, True),
        ("close(7) would need a reason. Which is it?", False, True),
        ("Shall I run close(7)?", False, True),
        ("Run this yourself:\n```python\nimport desk\n\ndesk.close(7)\n```", False, True),
        ("<think>No.</think>", False, False),
        ("Which ticket shall I close?", False, True),
    ],
)
def test_an_unreadable_call_is_neither_a_call_nor_none(judge, text, is_call, is_no_call):
    verdicts = [judge.verify(Answer(text, task)).success for task in (make_task(call(id=1)), make_task())]
    assert verdicts == [is_call, is_no_call]


@pytest.mark.parametrize(
    ("given", "details"),
    [
        ([call("open", id=3)], "right"),
        ([call("delete")], "the task offers no delete"),
        ([call(id=1), call("delete")], "the task offers no delete"),
        ([call()], "close requires id"),
        ([call(id=1, colour="red")], "close has no parameter colour"),
        ([call(id="seven")], "close.id: 'seven' is not of type 'integer'"),
    ],
)
def test_any_call_must_be_one_that_a_function_could_take(judge, given, details):
    verdict = judge.verify(Answer(write(*given), make_task(expected_calls="any")))
    assert verdict.success == (details == "right")
    assert details in verdict.details


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ({"amount": "19.90"}, {"amount": 19.9}),
        ({"id": " 7"}, {"id": 7}),
        ({"id": 7.0}, {"id": 7}),
        ({"id": {"$any_of": ["7", "8"]}}, {"id": 7}),
        ({"owner": 12345}, {"owner": "12345"}),
        ({"owner": "19.90"}, {"owner": "19.90"}),
        ({"owner": "Ada\u00a0King"}, {"owner": "Ada King"}),
        ({"owner": "Zoe\u0308"}, {"owner": "Zo\u00eb"}),
        ({"tags": '[1, "2"]'}, {"tags": [1, 2]}),
        ({"options": {"notify": "no", "foreign": None}}, {"options": {"notify": False}}),
    ],
)
def test_expected_values_get_their_declared_types_also_in_the_reference(judge, written, meant):
    task = make_task(call(**{"id": 1} | written))
    right = write(call(**{"id": 1} | meant))
    judge.check([task])
    assert task.reference == right
    assert judge.verify(Answer(right, task)).success


def test_a_no_break_space_of_the_question_may_be_copied_or_not(judge):
    task = make_task(call(id=1, owner="Ada\u00a0King"), prompt="Give it to Ada\u00a0King.")
    assert "Ada\u00a0King" in task.reference
    answers = [write(call(id=1, owner=owner)) for owner in ("Ada\u00a0King", "Ada King", "AdaKing")]
    assert [judge.verify(Answer(answer, task)).success for answer in answers] == [True, True, False]


def test_a_schema_in_yaml_with_slips_still_decides_what_it_can(judge, tmp_path):
    text = """
    - prompt: Refund it.
      tools:
        - name: refund
          parameters:
            type: dict
            properties:
              amount: {type: float, minimum: 0.10, required: true}
              fee: {type: number, default: 0.50, enum: [0.50, 1.50]}
              note: {type: string, nullable: true, default: none, pattern: '\\p{L}+'}
      expected_calls: [{name: refund, arguments: {amount: AMOUNT, fee: 0.50, note: null}}]
    """
    file = tmp_path / "tasks.yaml"
    file.write_text(text.replace("AMOUNT", "19.90"))
    (task,) = read_prompts(file)
    judge.check([task])
    assert judge.verify(Answer(write(call("refund", amount=19.9, note=None)), task)).success

    file.write_text(text.replace("AMOUNT", "0.05"))
    with pytest.raises(BadInput, match=r"0\.05 is less than the minimum of 0\.1"):
        judge.check(read_prompts(file))


def test_sft_refuses_an_expected_call_that_its_function_could_not_take():
    with pytest.raises(BadInput, match="'closed' is not one of"):
        list(parse_sft_row({"prompt": "Close it.", "tools": TOOLS, "expected_calls": [call(id=1, state="closed")]}))


def test_a_message_in_openais_form_is_verified(judge):
    written = {"id": "c1", "type": "function", "function": {"name": "close", "arguments": '{"id": 1}'}}
    completion = [{"role": "assistant", "content": "Closing it.", "tool_calls": [written]}]
    (verdict,) = judge.judge_rows([{"expected_calls": json.dumps([written]), "completion": completion}])
    assert verdict.success


def test_the_calls_are_the_reference_for_a_run_and_for_sft():
    task = make_task(call(id=1), call("open", id={"$any_of": [2, 3]}))
    assert task.reference == write(call(id=1), call("open", id=2))
    assert read_row(write_row(task)) == task == parse_prompt(format_prompt_row(task))

    (row,) = parse_sft_row(format_prompt_row(task))
    assert ([one.name for one in row.calls], row.completion, len(row.tool_use.schemas)) == (["close", "open"], "", 2)
    (row,) = parse_sft_row(format_prompt_row(make_task(reference="Which one?")))
    assert (row.calls, row.completion) == ((), "Which one?")
    assert not list(parse_sft_row(format_prompt_row(make_task())))


@pytest.mark.parametrize(
    ("fields", "words"),
    [
        ({"expected_calls": "close"}, "expected a list of calls"),
        ({"expected_calls": [{"name": "close", "args": {"id": 1}}]}, "has the key 'args'"),
        ({"expected_calls": [call(id={"$any_of": []})]}, "no call could be right"),
        ({"answer": "7"}, "both expected_calls and answer"),
        ({"expected_calls": [call("delete", id=1)]}, "its functions are close, open"),
        ({"expected_calls": [call()]}, "close requires id"),
        ({"expected_calls": [call(id=1, colour="red")]}, "close has no parameter colour"),
        ({"expected_calls": [call(id=1, state="closed")]}, "close.state: 'closed' is not one of"),
        ({"expected_calls": [call(id=1, state={"$any_of": ["new", "closed"]})]}, "'closed' is not one of"),
        ({"expected_calls": [call(id=1, tags=[{"$any_of": [1, "x"]}])]}, "'x' is not of type 'integer'"),
        ({"expected_calls": [call(id=1, amount="19,90")]}, "'19,90' is not of type 'number'"),
        ({"expected_calls": [call(id="1.000")]}, "'1.000' is not of type 'integer'"),
        ({"expected_calls": [call(id=1, owner=1.1)]}, "1.1 is not of type 'string'"),
        ({"expected_calls": [call(id=1, due="01/02/2024")]}, "'01/02/2024' is not a 'date'"),
        ({"reference": "Done."}, "its reference is wrong"),
    ],
)
def test_a_task_that_no_call_could_pass_is_refused(judge, fields, words):
    with pytest.raises(BadInput, match=words):
        judge.check([make_task(call(id=1), **fields)])


def test_bfcls_files_are_read_with_their_answers_and_its_rule_for_texts(judge, tmp_path):
    properties = {"city": {"type": "string"}, "days": {"type": "float"}, "view": {"type": "dict", "default": {}}}
    function = {"name": "sky.get", "parameters": {"type": "dict", "properties": properties, "required": ["city"]}}
    question = {"question": [[{"role": "user", "content": "Rain in New York?"}]], "function": [function]}
    values = {"city": ["New York", "NYC"], "days": ["", 1.0], "view": [{"unit": ["", "mm"]}]}

    file = tmp_path / "BFCL_v4_simple_python.json"
    file.write_text("\n".join(json.dumps({"id": id_} | question) for id_ in ("simple_python_0", "irrelevance_0")))
    with pytest.raises(BadInput, match="keep the folder possible_answer"):
        read_prompts(file)
    (tmp_path / "possible_answer").mkdir()
    answer = {"id": "simple_python_0", "ground_truth": [{"sky.get": values}]}
    (tmp_path / "possible_answer" / file.name).write_text(json.dumps(answer))
    task, irrelevant = read_prompts(file)

    assert json.loads(task.tool_use.schemas[0])["function"]["parameters"]["properties"]["days"] == {"type": "number"}
    assert task.reference == write(call("sky.get", city="New York", view={}))
    right = write(call("sky.get", city="n.y.c.", days=1, view={"unit": "MM"}))
    assert [judge.verify(Answer(right, one)).success for one in (task, irrelevant)] == [True, False]
    assert not judge.verify(Answer(write(call("sky.get", city="NYC")), task)).success
