"""What a model is shown of a function, and what the function and a reward get from a call."""

from __future__ import annotations

import ast
import datetime
import enum
import json
import sqlite3
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass
from typing import Annotated, Any, Literal, TypedDict

import pytest
import typing_extensions
from pydantic import BaseModel, Field

from haloforge.core.errors import BadInput
from haloforge.core.records import ToolCall
from haloforge.judge.tools.parameters import Parameters
from haloforge.judge.tools.results import call_tool
from haloforge.judge.tools.schemas import describe_tool


class Speed(enum.Enum):
    FAST = "fast"
    SLOW = "slow"


class Address(typing_extensions.TypedDict):
    town: str


class Route(TypedDict):
    speed: Speed


@dataclass
class Parcel:
    weight_kg: int
    to: Address


class Order(BaseModel):
    title: str = Field(description="What it is called.")
    parcels: list[Parcel]
    day: datetime.date | None = None


class Folder(BaseModel):
    children: list[Folder]


class Connection:
    pass


def make_tool(hint, docstring="Send it.", returns=str):
    def send(what):
        return what

    send.__annotations__ = {"what": hint, "return": returns}
    send.__doc__ = docstring
    return send


def describe_arguments(function):
    return describe_tool(function)["function"]["parameters"]


def call(function, **arguments):
    return call_tool(function, ToolCall("send", json.dumps(arguments)), Parameters(function).convert)


@pytest.mark.parametrize(
    "hint",
    [int, str | None, int | str, list, list[Any], dict, dict[str, list[int]], tuple[int, str], Literal["a"], Any],
)
def test_what_transformers_can_describe_keeps_its_schema_but_for_the_type_of_the_result(hint):
    transformers = pytest.importorskip("transformers")
    docstring = 'Send it.\n\nArgs:\n    what: A long\n        text. (choices: ["a"])\n\nReturns:\n    str: a receipt'
    function = make_tool(hint, docstring, returns=Connection)
    expected = transformers.utils.get_json_schema(function)
    del expected["function"]["return"]
    assert json.dumps(describe_tool(function)) == json.dumps(expected)


def test_the_model_sees_fields_at_any_depth_without_references():
    pytest.importorskip("transformers")
    address = {"type": "object", "properties": {"town": {"type": "string"}}, "required": ["town"]}
    fields = {"weight_kg": {"type": "integer"}, "to": address}
    parcel = {"type": "object", "properties": fields, "required": ["weight_kg", "to"]}
    assert describe_arguments(make_tool(Order | None))["properties"]["what"] == {
        "type": "object",
        "properties": {
            "title": {"type": "string", "description": "What it is called."},
            "parcels": {"type": "array", "items": parcel},
            "day": {"type": "string", "format": "date", "nullable": True, "default": None},
        },
        "required": ["title", "parcels"],
        "nullable": True,
    }


def test_a_type_that_contains_itself_keeps_its_definition():
    pytest.importorskip("transformers")
    arguments = describe_arguments(make_tool(Folder))
    assert arguments["properties"]["what"]["properties"]["children"]["items"] == {"$ref": "#/$defs/Folder"}
    assert "children" in arguments["$defs"]["Folder"]["properties"]


@pytest.mark.parametrize(
    ("hint", "docstring"),
    [
        (int, "Send it.\n\n:param what: In grams."),
        (int, "Send it.\n\nArgs:\n    what (int): In grams."),
        (Annotated[int, "In grams."], "Send it."),
        (Annotated[int, Field(description="In grams.")], "Send it."),
    ],
)
def test_a_parameter_may_be_described_in_any_way(hint, docstring):
    pytest.importorskip("transformers")
    assert "In grams." in json.dumps(describe_tool(make_tool(hint, docstring)))


@pytest.mark.parametrize("hint", [Connection, list[Connection], Callable[[], int], "Missing"])
def test_a_type_that_cannot_be_described_is_refused(hint):
    pytest.importorskip("transformers")
    with pytest.raises(BadInput, match="the tool send has a type that cannot be described"):
        describe_tool(make_tool(hint))


@pytest.mark.parametrize(
    ("hint", "given", "wanted"),
    [
        (Parcel, {"weight_kg": "3", "to": {"town": "Oslo"}}, Parcel(3, {"town": "Oslo"})),
        (list[Route], [{"speed": "fast"}], [{"speed": Speed.FAST}]),
        (tuple[datetime.date, ...], ["2020-01-02"], (datetime.date(2020, 1, 2),)),
        (set[str], [17], {"17"}),
    ],
)
def test_the_function_gets_the_types_that_it_declares(hint, given, wanted):
    assert Parameters(make_tool(hint)).convert({"what": given}) == {"what": wanted}


def test_defaults_apply_also_to_null_and_as_pydantic_fields():
    def send(note: str = None, copies: int = Field(2, ge=1)):  # noqa: RUF013
        return note, copies

    assert call(send, note=None).text == "(None, 2)"
    assert call(send, copies=0).failure == "malformed"


def test_arguments_that_do_not_fit_are_malformed_and_the_model_is_told_where():
    result = call(make_tool(Parcel), what={"weight_kg": 3, "to": {}})
    assert (result.failure, "what.to.town: Field required" in result.text) == ("malformed", True)


def test_a_list_is_kept_whole_for_rewards_and_nothing_else_is():
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        row = database.execute("select 1 as id").fetchone()
    members = [(1, "a"), row, datetime.date(2020, 1, 2), Parcel(3, {"town": "Oslo"})]

    result = call(lambda: members).shorten(5)
    assert ast.literal_eval(result.list_literal) == [
        (1, "a"),
        {"id": 1},
        "2020-01-02",
        {"weight_kg": 3, "to": {"town": "Oslo"}},
    ]
    assert [call(lambda value=value: value).list_literal for value in ([], (1,), "[1]")] == ["[]", None, None]
