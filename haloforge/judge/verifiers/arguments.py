"""Read a verifier's parameters from its constructor's signature, and check the user's arguments against them."""

from __future__ import annotations

import inspect
import types
import typing
from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.core.errors import BadInput

_TYPE_DESCRIPTIONS = {
    bool: "true or false",
    int: "a whole number",
    float: "a number",
    str: "a text",
    types.NoneType: "nothing",
}

_INTERNAL_PARAMETERS = ("turns",)
"""Parameters that only verifiers pass to each other."""


def list_parameters(kind: type) -> dict[str, inspect.Parameter]:
    """Return name → parameter for a constructor, including those that it forwards to base classes, with resolved
    annotations. Parameters that a class fills in itself are left out."""
    by_name: dict[str, inspect.Parameter] = {}
    for base in kind.__mro__:
        if "__init__" not in base.__dict__ or base is object:
            continue

        constructor = base.__dict__["__init__"]
        hints = typing.get_type_hints(constructor) if base.__module__.startswith("haloforge.") else {}
        parameters = list(inspect.signature(constructor).parameters.values())[1:]
        for parameter in parameters:
            if (
                parameter.kind not in (parameter.VAR_KEYWORD, parameter.VAR_POSITIONAL)
                and parameter.name not in _INTERNAL_PARAMETERS
            ):
                by_name.setdefault(parameter.name, parameter.replace(annotation=hints.get(parameter.name, Any)))
        if not any(parameter.kind == parameter.VAR_KEYWORD for parameter in parameters):
            break
    return by_name


def convert_arguments(verifier: str, kind: type, given: Mapping[str, Any]) -> dict[str, Any]:
    """Check the types of `given`, and convert numbers that YAML reads as strings (`1e-3`).

    Raises:
        BadInput: a value has the wrong type; the message names the expected one.
    """
    parameters = list_parameters(kind)
    converted = {}
    for name, value in given.items():
        hint = parameters[name].annotation if name in parameters else Any
        value = _number(value, hint)
        if not _fits(value, hint):
            raise BadInput(f"verifier {verifier}: {name} is {value!r}; expected {describe_type(hint)}")
        converted[name] = value
    return converted


def _number(value: Any, hint: Any) -> Any:
    choices = set(_list_choices(hint))
    if isinstance(value, str) and choices & {int, float} and str not in choices:
        try:
            value = float(value)
        except ValueError:
            return value
    if isinstance(value, float) and int in choices and value.is_integer():
        return int(value)
    return value


def _list_choices(hint: Any) -> tuple[Any, ...]:
    """Return the members of a union type, or else the hint alone."""
    return typing.get_args(hint) if typing.get_origin(hint) in (types.UnionType, typing.Union) else (hint,)


def _fits(value: Any, hint: Any) -> bool:
    return any(_fits_plain_hint(value, choice) for choice in _list_choices(hint))


def _fits_plain_hint(value: Any, hint: Any) -> bool:
    origin = typing.get_origin(hint)
    if hint is Any:
        return True
    if origin is typing.Literal:
        return value in typing.get_args(hint)
    if isinstance(value, bool) or hint is bool:  # a bool is an int in Python
        return hint is bool and isinstance(value, bool)
    if origin is Sequence:  # a text is a sequence in Python
        (member_hint,) = typing.get_args(hint)
        if not isinstance(value, Sequence) or isinstance(value, str):
            return False
        if member_hint not in _TYPE_DESCRIPTIONS:
            return True  # the constructor checks such members, with a better message
        return all(_fits(member, member_hint) for member in value)
    if hint is float:
        return isinstance(value, int | float)
    return isinstance(value, origin or hint)


def describe_type(hint: Any) -> str:
    """Describe a type hint in words, leaving out None."""
    words = (_word(choice) for choice in _list_choices(hint) if choice is not types.NoneType)
    return " or ".join(dict.fromkeys(filter(None, words)))


def _word(hint: Any) -> str:
    if hint in _TYPE_DESCRIPTIONS:
        return _TYPE_DESCRIPTIONS[hint]
    if typing.get_origin(hint) is typing.Literal:
        return " or ".join(typing.get_args(hint))
    if typing.get_origin(hint) is Sequence:
        (member_hint,) = typing.get_args(hint)
        return f"a list, each {describe_type(member_hint)}"
    return "an object with keys and values" if typing.get_origin(hint) is Mapping else ""
