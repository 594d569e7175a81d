"""Decides whether a function could take a call: one that a task expects, that a teacher wrote, or that a model made."""

from __future__ import annotations

from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from haloforge.judge.kinds.calls.expectation import Call, Expectation, choose_example, list_variants
from haloforge.judge.kinds.calls.python_types import convert_type
from haloforge.judge.kinds.calls.signatures import Signature, parse_value

_BOUNDS = {"minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"}


def explain_misfit(call: Call, signatures: Mapping[str, Signature]) -> str:
    """Return why none of the functions could take the call, or ""."""
    from referencing.exceptions import Unresolvable

    if call.name not in signatures:
        return f"the task offers no {call.name[:80]}; its functions are {', '.join(signatures)[:300]}"

    signature = signatures[call.name]
    for name in signature.list_required():
        if name not in call.arguments:
            return f"{call.name} requires {name}"

    # JSON Schema allows further keys unless it forbids them, but a function does not.
    names = signature.list_members(signature.root)
    if names is not None and (unknown := call.arguments.keys() - set(names)):
        return f"{call.name} has no parameter {min(unknown)[:80]}; it has {', '.join(names) or 'none'}"

    try:
        error = next(_make_validator(signature).iter_errors(call.arguments), None)
    except Unresolvable:
        return ""
    except RecursionError:
        return f"the arguments of {call.name} are nested too deeply"
    return f"{call.name}{error.json_path.removeprefix('$')}: {error.message[:300]}" if error else ""


def explain_unfit_expectation(expectation: Expectation, signatures: Mapping[str, Signature]) -> str:
    """Return why a call that counts as right is impossible, or "". Without functions there is nothing to check."""
    for name, arguments in (expectation.calls or ()) if signatures else ():
        # With loose texts, a choice lists other spellings, which no enum has.
        variants = () if expectation.has_loose_texts else list_variants(arguments)
        for example in (choose_example(arguments), *variants):
            if misfit := explain_misfit(Call(name, example), signatures):
                return f"an expected call does not fit its schema: {misfit}"
    return ""


@lru_cache(maxsize=4096)
def _make_validator(signature: Signature) -> Any:
    """Schemas have slips such as `"required": true`. Such a keyword demands nothing, and the rest holds."""
    # Imported late, because every command that reads tasks imports this module.
    from jsonschema import Draft202012Validator, FormatChecker
    from jsonschema.validators import validator_for
    from referencing import Registry

    schema = _standardise(signature.root, signature)
    validator = validator_for(schema, Draft202012Validator)
    schema_validator = validator(validator.META_SCHEMA, format_checker=validator.FORMAT_CHECKER)
    while error := next(schema_validator.iter_errors(schema), None):
        _remove_keyword(schema, list(error.absolute_path))

    # With a registry of its own, it fetches no address that a schema refers to. Spreadsheets respell dates.
    return validator(schema, registry=Registry(), format_checker=FormatChecker(["date"]))


def _standardise(schema: Any, signature: Signature) -> Any:
    """Return a copy without Python's names of types, OpenAPI's `nullable`, and numbers that YAML has left as texts."""
    if isinstance(schema, list):
        return [_standardise(member, signature) for member in schema]
    if not isinstance(schema, dict):
        return schema

    standard = {key: _standardise(value, signature) for key, value in schema.items()}
    standard |= {key: parse_value(schema[key]) for key in _BOUNDS if isinstance(schema.get(key), str)}
    if isinstance(schema.get("enum"), list):
        standard["enum"] = [signature.read_value(value, schema) for value in schema["enum"]]
    if isinstance(schema.get("type"), str):
        standard = convert_type(standard.pop("type")) | standard
    if isinstance(schema.get("multipleOf"), float):  # in binary, 19.9 is no multiple of 0.01
        del standard["multipleOf"]
    return {"anyOf": [standard, {"type": "null"}]} if schema.get("nullable") is True else standard


def _remove_keyword(schema: dict[str, Any], path: list[str | int]) -> None:
    """Remove the innermost keyword on the path to a faulty value."""
    while path and isinstance(path[-1], int):
        path.pop()
    if not path:
        schema.clear()
        return

    parent: Any = schema
    for key in path[:-1]:
        parent = parent[key]
    del parent[path[-1]]
