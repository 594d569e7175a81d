"""Describes a user's function to a model, from its type hints and docstring.

What transformers' `get_json_schema` can describe is written exactly as it does, because TRL's prompts and people's SFT
data have its schemas. Of a class it says only "object", so pydantic describes any hint that has one.

Its key `return` is left out: no server shows that to the model, and a small model takes it for an argument.
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Callable
from contextlib import suppress
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin

from pydantic import PydanticUserError
from pydantic.fields import FieldInfo

from haloforge.core.errors import BadInput, MissingTool
from haloforge.judge.tools.parameters import Parameters, Schema

_JSON_TYPES = (str, int, float, bool, NoneType, list, tuple, dict, object, Any)
_JSON_CONTAINERS = (list, tuple, dict, Union, UnionType)
_CHOICES = re.compile(r"\(choices:\s*(.*?)\)\s*$", re.I)
"""In transformers' docstrings, this ends the description of a parameter that has only some values."""


def describe_tool(function: Callable[..., Any], with_defaults: bool = False) -> Schema:
    """Return the function's schema in OpenAI's form. Raises BadInput or MissingTool.

    Args:
        with_defaults: add the parameters' defaults, which transformers leaves out.
    """
    try:
        from transformers.utils.chat_template_utils import parse_google_format_docstring
    except ImportError as e:
        raise MissingTool("describing your own tools to a model needs transformers: pip install transformers") from e

    _check_declaration(function)
    try:
        parameters = Parameters(function)
        typed = parameters.describe()
    except (NameError, TypeError, PydanticUserError) as e:
        raise BadInput(
            f"the tool {function.__name__} has a type that cannot be described to a model ({_explain(e)}); expected "
            "JSON's types, enums, dates, paths, or dataclasses, TypedDicts and pydantic models of those"
        ) from e

    # Unless `Args:` covers every parameter, the model gets the whole docstring, which may describe them otherwise.
    docstring = str(inspect.getdoc(function)).strip()
    summary, texts, _ = parse_google_format_docstring(docstring)
    if typed["properties"].keys() - texts.keys():
        summary = docstring

    properties = {}
    for name, schema in typed["properties"].items():
        properties[name] = _describe_parameter(parameters, name, schema, texts.get(name))
        if with_defaults and schema.get("default") is not None:
            properties[name]["default"] = schema["default"]
    arguments = {"type": "object", "properties": properties}
    arguments |= {key: typed[key] for key in ("required", "additionalProperties", "$defs") if typed.get(key)}

    described = {"name": function.__name__, "description": summary, "parameters": arguments}
    return {"type": "function", "function": described}


def _check_declaration(function: Callable[..., Any]) -> None:
    parameters = inspect.signature(function).parameters.values()
    if not inspect.getdoc(function) or any(parameter.annotation is parameter.empty for parameter in parameters):
        raise BadInput(
            f"the tool {function.__name__} needs type hints and a docstring, or a name that begins with _ if it is "
            "no tool"
        )
    for parameter in parameters:
        if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.VAR_POSITIONAL):
            raise BadInput(
                f"the tool {function.__name__} takes {parameter.name} only by position, but a model names each "
                "argument; make it an ordinary parameter"
            )


def _explain(error: Exception) -> str:
    """Return the first sentence. The rest of pydantic's message advises on its own settings."""
    return re.split(r"\. |\n", str(error))[0]


def _describe_parameter(parameters: Parameters, name: str, typed: Schema, text: str | None) -> Schema:
    """Combine a parameter's type with its description.

    Args:
        typed: what pydantic makes of the parameter.
        text: what the docstring says of it.
    """
    hint: Any = parameters.hints.get(name)
    if get_origin(hint) is Annotated and all(isinstance(note, str) for note in hint.__metadata__):
        text = text or " ".join(hint.__metadata__)
        hint = hint.__origin__

    has_field = name in parameters.declared and isinstance(parameters.declared[name].default, FieldInfo)
    schema = _ask_transformers(hint) if _is_json_type(hint) and not has_field else None
    if schema is None:
        schema = {key: value for key, value in typed.items() if key != "default"}
    if text is None:
        return schema

    choices = _CHOICES.search(text)
    if choices:
        with suppress(ValueError):  # then they stay in the text
            values = json.loads(choices[1])
            schema["enum"] = [value.strip() if isinstance(value, str) else value for value in values]
            text = text[: choices.start()].strip()
    return schema | {"description": text}


def _is_json_type(hint: Any) -> bool:
    origin = get_origin(hint)
    if origin in _JSON_CONTAINERS:
        return all(map(_is_json_type, get_args(hint)))
    return origin is Literal or hint in _JSON_TYPES


def _ask_transformers(hint: Any) -> Schema | None:
    """Return transformers' schema of a type, or None if it has none."""
    from transformers.utils import TypeHintParsingException, get_json_schema

    def returning() -> None:
        """Has only this hint."""

    returning.__annotations__ = {"return": hint}
    with suppress(TypeHintParsingException):
        return dict(get_json_schema(returning)["function"]["return"])
    return None
