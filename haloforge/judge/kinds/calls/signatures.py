"""Looks up what a function's schema says of each argument, and reads written values as the types that it declares.

Files lose types: YAML keeps `19.90` as a text, a spreadsheet makes the postcode "12345" a number, and a table fills
absent arguments with null. Only the schema can tell what was meant.
"""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from haloforge.judge.kinds.calls.expectation import ANY_OF, is_choice
from haloforge.judge.kinds.calls.python_types import convert_type

Schema = Mapping[str, Any]

_JSON_TYPES = {
    type(None): "null", bool: "boolean", int: "integer", float: "number", str: "string", list: "array", dict: "object",
}  # fmt: skip
_BOOLEAN_WORDS = {"true": True, "yes": True, "on": True, "false": False, "no": False, "off": False}


@dataclass(frozen=True, eq=False)
class Signature:
    root: Schema
    """The schema of all arguments, in which references are looked up."""

    def list_required(self) -> list[str]:
        required = self.root.get("required")
        return required if isinstance(required, list) else []

    def list_members(self, schema: Schema) -> list[str] | None:
        """Return the names of an object's members, or None if it may have any."""
        options = self._list_options(schema)
        declared = [option["properties"] for option in options if isinstance(option.get("properties"), dict)]
        is_open = any(option.get("additionalProperties") or option.get("patternProperties") for option in options)
        return None if is_open or not declared else [name for properties in declared for name in properties]

    def find_member(self, schema: Schema, name: str) -> Schema:
        """Return the schema of an object's member."""
        found = []
        for option in self._list_options(schema):
            properties = option.get("properties")
            is_declared = isinstance(properties, dict) and name in properties
            found.append(option["properties"][name] if is_declared else option.get("additionalProperties"))
        return _unite(found)

    def find_item(self, schema: Schema, position: int) -> Schema:
        found = []
        for option in self._list_options(schema):
            first_items = option.get("prefixItems")
            is_declared = isinstance(first_items, list) and position < len(first_items)
            found.append(option["prefixItems"][position] if is_declared else option.get("items"))
        return _unite(found)

    def find_default(self, schema: Schema) -> Any:
        """Return the value of an argument that is left out."""
        default = next((option["default"] for option in self._list_options(schema) if "default" in option), None)
        return self.read_value(default, schema)

    def read_value(self, value: Any, schema: Schema) -> Any:
        """Return the value in its declared type, without nulls that it cannot have. All else stays as it is."""
        if is_choice(value):
            return value | {ANY_OF: [self.read_value(choice, schema) for choice in value[ANY_OF]]}

        value = _convert_value(value, self._list_types(schema))
        if isinstance(value, list):
            return [self.read_value(item, self.find_item(schema, position)) for position, item in enumerate(value)]
        if not isinstance(value, dict):
            return value

        names = self.list_members(schema)
        members = {}
        for name, member in value.items():
            member_schema = self.find_member(schema, name)
            types = self._list_types(member_schema)
            may_be_null = (names is None or name in names) and (not types or "null" in types)
            if member is not None or may_be_null:
                members[name] = self.read_value(member, member_schema)
        return members

    def _list_types(self, schema: Schema, enclosing: tuple[int, ...] = ()) -> set[str]:
        """Return the types that a schema allows. An empty set means all."""
        declared = schema.get("type")
        values = [schema["const"]] if "const" in schema else schema.get("enum")
        if isinstance(declared, list):
            types = set(map(str, declared))
        elif isinstance(declared, str) and declared in _JSON_TYPES.values():
            types = {declared}
        elif isinstance(declared, str):
            types = self._list_types(convert_type(declared))
        elif isinstance(values, list):
            types = {_JSON_TYPES[type(value)] for value in values}
        else:
            branches = [branch for branch in self._list_branches(schema) if id(branch) not in enclosing]
            of_branches = [self._list_types(branch, (*enclosing, id(branch))) for branch in branches]
            types = set().union(*of_branches) if all(of_branches) else set()
        return types | {"null"} if types and schema.get("nullable") else types

    def _list_options(self, schema: Schema) -> list[Schema]:
        """Return a schema, and all that it combines or refers to."""
        options = [schema]
        for option in options:  # the list grows as it is walked
            options += [branch for branch in self._list_branches(option) if id(branch) not in map(id, options)]
        return options

    def _list_branches(self, schema: Schema) -> Iterator[Schema]:
        for keyword in ("anyOf", "oneOf", "allOf"):
            if isinstance(schema.get(keyword), list):
                yield from (branch for branch in schema[keyword] if isinstance(branch, dict))

        if str(schema.get("$ref")).startswith("#"):
            target: Any = self.root
            for key in schema["$ref"].split("/")[1:]:
                target = target.get(key) if isinstance(target, dict) else None
            if isinstance(target, dict):
                yield target


def read_signatures(schemas: Iterable[str]) -> dict[str, Signature]:
    """Return the signature of each function by its name. See `ToolUse.schemas`."""
    return dict(map(_read_signature, schemas))


@lru_cache(maxsize=4096)  # many tasks share their functions
def _read_signature(schema: str) -> tuple[str, Signature]:
    function = json.loads(schema)["function"]
    parameters = function.get("parameters")
    return function["name"], Signature(parameters if isinstance(parameters, dict) else {})


def parse_value(text: str) -> Any:
    """Return the value that a text spells in JSON, or else the text."""
    try:
        value = json.loads(text.strip())
    except (ValueError, RecursionError):
        return text
    return text if isinstance(value, float) and not math.isfinite(value) else value


def _unite(schemas: list[Any]) -> Schema:
    return {"anyOf": [schema for schema in schemas if isinstance(schema, dict)]}


def _convert_value(value: Any, types: set[str]) -> Any:
    """Return the value as one of these types, if that loses nothing and needs no guess."""
    if not types or _has_type(value, types):
        return value

    converted = value
    if isinstance(value, str):
        converted = _BOOLEAN_WORDS.get(value.strip().lower(), parse_value(value))
    elif isinstance(value, float) and value.is_integer():
        converted = int(value)

    if type(converted) is int and not _has_type(converted, types):
        converted = str(converted)
    return converted if _has_type(converted, types) else value


def _has_type(value: Any, types: set[str]) -> bool:
    name = _JSON_TYPES[type(value)]
    return name in types or (name == "integer" and "number" in types)
