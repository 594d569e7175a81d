"""`haloforge data generate --tools`, with the real client and verifier, against a server on loopback."""

from __future__ import annotations

import itertools
import json
import re
from pathlib import Path

import pytest
from typer.testing import CliRunner

from haloforge.core.masking.mask import SourceMask
from haloforge.core.secrecy import hide_secrets
from haloforge.data.generating.from_tools import questions
from haloforge.judge.importers.task_files import read_prompts
from tests.support.cli import app

PARAMETERS = {"type": "object", "properties": {"number": {"type": "integer"}}, "required": ["number"]}


@pytest.fixture(autouse=True)
def place(tmp_path, home, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("schemas.json").write_text(json.dumps([{"name": "close", "parameters": PARAMETERS}]))


def close(number):
    return [{"name": "close", "arguments": {"number": number}}]


def make_teacher(spoil=lambda count, task: task):
    """The second answer closes the ticket that a request names. `spoil` may change each written task."""
    counter = itertools.count(1)
    others = itertools.count()

    def write(line):
        if "It needs" not in line:
            return {"request": f"Close that {'very ' * next(others)}old ticket.", "calls": [], "reply": "Which one?"}
        count = next(counter)
        return spoil(count, {"request": f"Close ticket {count}.", "calls": close(count)})

    def answer_again(line):
        named = re.search(r"\d+", line)
        return {"calls": close(int(named[0])) if named else []}

    def answer(request):
        question = request["messages"][-1]["content"]
        respond = write if "Write these requests" in question else answer_again
        lines = re.findall(r"^(\d+)\. (.*)", question, re.M)
        objects = [json.dumps({"number": int(number)} | respond(line)) for number, line in lines]
        return "Here they are:\n```json\n" + "\n".join(objects) + "\n```"

    return answer


def generate(service, *options):
    teacher = ("--backend=vllm", "--model=m", f"--url={service.url}", "--at-once=1", "--quiet")
    done = CliRunner().invoke(app, ["data", "generate", "--tools=schemas.json", "--output=t.jsonl", *teacher, *options])
    assert done.exit_code in (0, 1), (done.output, done.exception)
    return done.output


def test_tasks_are_kept_if_they_fit_the_schema_and_a_second_answer_agrees(service):
    spoilt = {
        1: {"calls": close("one")},
        2: {"calls": close(99)},
        3: {"calls": [{"name": "close", "arguments": {"number": 3, "force": True}}]},
        5: {"request": "close  ticket 4.", "calls": close(4)},
    }
    service.answer = make_teacher(lambda count, task: task | spoilt.get(count, {}))
    output = generate(service, "--limit=10")

    assert "6 of 10 tasks kept" in output
    assert "2 × a call does not fit its schema" in output
    assert "1 × a second answer differs" in output
    assert "1 × the same request is there already" in output
    assert "99" not in service.asked[1]["messages"][-1]["content"]

    tasks = read_prompts("t.jsonl")
    assert {task.metadata["category"] for task in tasks} >= {"one_call", "missing_value", "no_call"}
    assert all(task.reference and task.tool_use.schemas for task in tasks)


def test_a_dry_run_sends_nothing_and_a_limit_resumes_without_asking_twice(service):
    service.answer = make_teacher()
    assert "the schemas of close\n30 requests" in generate(service, "--dry-run")
    assert not service.asked

    assert "requests are left" in generate(service, "--limit=30", "--max-tokens=200")
    assert "30 of 30 tasks kept" in generate(service, "--limit=30")
    assert len(service.asked) == 6


def write_schema_with_key():
    properties = PARAMETERS["properties"] | {"api_key": {"type": "string", "default": "made-up-value"}}
    function = {"name": "close", "description": "As sort_key='age'.", "parameters": {"properties": properties}}
    Path("schemas.json").write_text(json.dumps([function]))


def test_a_schema_loses_its_secret_alone_and_the_command_names_it(service, caplog):
    write_schema_with_key()
    service.answer = make_teacher()
    generate(service, "--limit=2")
    assert "hidden in the schema of close: the default of api_key" in caplog.messages
    assert "sort_key='age'" in json.dumps(service.asked)
    assert "made-up-value" not in json.dumps(service.asked)


def test_replies_that_were_stored_under_the_earlier_masking_are_not_paid_for_again(service):
    write_schema_with_key()
    service.answer = make_teacher()
    join_parts = questions._join_parts
    with pytest.MonkeyPatch.context() as as_earlier:
        as_earlier.setattr(SourceMask, "hide", lambda _, data, place: data)
        as_earlier.setattr(questions, "_join_parts", lambda *parts: hide_secrets(join_parts(*parts)))
        generate(service, "--limit=2")
    assert len(service.asked) == 2

    generate(service, "--limit=2")
    assert len(service.asked) == 2


def test_many_functions_are_shown_in_groups_of_related_ones(service):
    def describe(name):
        return {"name": name, "description": "Some words. " * 300, "parameters": PARAMETERS}

    def answer(request):
        lines = re.findall(r"^(\d+)\. (.*)", request["messages"][-1]["content"], re.M)
        replies = []
        for number, line in lines:
            name = re.search(r"(get|list|close)_[a-z]+", line)[0]
            calls = [{"name": name, "arguments": {"number": 1}}]
            replies.append(
                json.dumps({"number": int(number), "request": f"Do {name} {next(counter)}.", "calls": calls})
            )
        return "\n".join(replies)

    counter = itertools.count()
    subjects = ("issue", "gist", "label", "team")
    names = [f"{verb}_{subject}" for verb in ("get", "list", "close") for subject in subjects]
    Path("schemas.json").write_text(json.dumps(list(map(describe, names))))
    service.answer = answer
    generate(service, "--limit=60")

    assert max(len(request["messages"][-1]["content"]) for request in service.asked) < 15_000
    rows = [json.loads(line) for line in Path("t.jsonl").read_text().splitlines()]
    assert {row["expected_calls"][0]["name"] for row in rows} == set(names)
    for row in rows:
        subject = row["expected_calls"][0]["name"].partition("_")[2]
        assert [tool["name"] for tool in row["tools"]] == [f"get_{subject}", f"list_{subject}", f"close_{subject}"]
