"""A function's parameters as pydantic reads them: their JSON schema, and a model's arguments in the declared types."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping
from typing import Any, get_type_hints

from pydantic import ConfigDict, TypeAdapter, ValidationError
from pydantic.json_schema import GenerateJsonSchema

Schema = dict[str, Any]
_CONFIG = ConfigDict(coerce_numbers_to_str=True)  # models often write an id without its quotes
_DEFINITIONS = "#/$defs/"


class BadArguments(Exception):
    """A call's arguments do not fit the function."""


class Parameters:
    """Raises NameError for a hint that names nothing, and PydanticUserError for a type that JSON cannot stand for."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self.declared = inspect.signature(function).parameters
        self.hints = get_type_hints(function, include_extras=True)

        # pydantic calls the function whose arguments it validates. This stand-in only hands them back.
        def collect(**arguments: Any) -> dict[str, Any]:
            return arguments

        collect.__signature__ = inspect.Signature(list(self.declared.values()))  # type: ignore[attr-defined]
        collect.__annotations__ = {name: self.hints.get(name, Any) for name in self.declared}
        self._adapter: TypeAdapter[dict[str, Any]] = TypeAdapter(collect, config=_CONFIG)  # type: ignore[arg-type]

    def describe(self) -> Schema:
        """Return the schema of all parameters. Each class is written where it is used, unless it contains itself."""
        schema = self._adapter.json_schema(schema_generator=_SchemaWriter)
        definitions = schema.pop("$defs", {})
        recursive: set[str] = set()

        # Several chat templates and servers follow no reference.
        def expand(value: Any, enclosing: frozenset[str]) -> Any:
            if isinstance(value, list):
                return [expand(member, enclosing) for member in value]
            if not isinstance(value, dict):
                return value

            name = str(value.get("$ref", "")).removeprefix(_DEFINITIONS)
            if name in enclosing:
                recursive.add(name)
            elif name in definitions:
                own_keys = {key: member for key, member in value.items() if key != "$ref"}
                untitled = {key: member for key, member in definitions[name].items() if key != "title"}
                return expand(untitled | own_keys, enclosing | {name})
            return {key: expand(member, enclosing) for key, member in value.items()}

        expanded: Schema = expand(schema, frozenset())
        return expanded | {"$defs": definitions} if recursive else expanded

    def convert(self, arguments: Mapping[str, Any]) -> dict[str, Any]:
        """Return the arguments in the declared types. Raises BadArguments."""
        # `name: str = None` is common, and means that None is allowed.
        optional = {name for name, parameter in self.declared.items() if parameter.default is None}
        given = {name: value for name, value in arguments.items() if value is not None or name not in optional}
        try:
            return self._adapter.validate_python(given, strict=False)  # a strict model would take no date as text
        except ValidationError as e:
            problems = [f"{'.'.join(map(str, error['loc']))}: {error['msg']}" for error in e.errors()]
            raise BadArguments("; ".join(problems)) from e


class _SchemaWriter(GenerateJsonSchema):
    """Writes schemas in the style of transformers, for which chat templates are made."""

    ignored_warning_kinds = {"skipped-choice", "non-serializable-default"}  # noqa: RUF012

    def field_title_should_be_set(self, schema: Any) -> bool:
        return False

    def nullable_schema(self, schema: Any) -> Schema:
        return self.generate_inner(schema["schema"]) | {"nullable": True}

    def sort(self, value: Schema, parent_key: str | None = None) -> Schema:
        return value
