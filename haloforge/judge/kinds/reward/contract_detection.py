"""Tells which trainer a reward function was written for.

Its parameter names usually do. A function that hides them behind `**kwargs` is known by the keys that it reads, and a
decorator by the function that it passes them on to. Nothing is called, because a pass/fail function may have the same
signature, and a wrong call could return a plausible number.
"""

from __future__ import annotations

import dis
import inspect
from collections.abc import Collection
from functools import partial
from types import CodeType, FunctionType
from typing import Any, Literal

Contract = Literal["trl", "verl", "verl_batch"]

MAX_DECORATORS = 8
"""How many nested decorators are looked through. The limit also ends the search in a recursive function."""


def find_contract(function: Any, depth: int = 0) -> Contract | None:
    """Return the trainer's calling convention, or None if the function fits none."""
    try:
        parameters = inspect.signature(function).parameters
    except (TypeError, ValueError):
        return None

    kinds = [parameter.kind for parameter in parameters.values()]
    contract = _match_names(parameters)
    if contract or inspect.Parameter.VAR_KEYWORD not in kinds:
        return contract

    body = _find_body(function)
    keys = _list_read_keys(body.__code__, variable=list(parameters)[-1]) if body else set()
    contract = "trl" if "completions" in keys else _match_names(keys)
    if contract:
        return contract

    is_decorator = set(kinds) <= {inspect.Parameter.VAR_POSITIONAL, inspect.Parameter.VAR_KEYWORD}
    if body and is_decorator and depth < MAX_DECORATORS:
        contracts = {find_contract(inner, depth + 1) for inner in _list_forwarded_to(function, body)} - {None}
        if len(contracts) == 1:
            return contracts.pop()
    return "trl" if len(kinds) == 1 else None  # nothing but keywords, so it cannot be a pass/fail function


def _match_names(names: Collection[str]) -> Contract | None:
    if "solution_str" in names:
        return "verl"
    if "solution_strs" in names:
        return "verl_batch"
    if any(name in names for name in ("completions", "completion_ids", "environments")):
        return "trl"
    return None


def _find_body(function: Any) -> FunctionType | None:
    """Return the Python function that runs when a function, partial, method or object is called."""
    inner = inspect.unwrap(function)
    if isinstance(inner, partial):
        return _find_body(inner.func)
    for candidate in (inner, getattr(inner, "__func__", None), type(inner).__call__):
        if isinstance(candidate, FunctionType):
            return candidate
    return None


def _list_read_keys(code: CodeType, variable: str) -> set[str]:
    """List the strings in expressions such as `variable["key"]` and `variable.get("key")`."""
    keys: set[str] = set()
    follows_variable = False
    for instruction in dis.get_instructions(code):
        operand = instruction.argval
        if isinstance(operand, CodeType):  # a comprehension or an inner function
            keys |= _list_read_keys(operand, variable)

        if instruction.opname == "LOAD_CONST":
            if follows_variable and isinstance(operand, str):
                keys.add(operand)
            follows_variable = False
        elif operand not in ("get", "pop"):
            # Since Python 3.13, one instruction may name two variables.
            follows_variable = variable == (operand[-1] if isinstance(operand, tuple) and operand else operand)
    return keys


def _list_forwarded_to(function: Any, body: FunctionType) -> list[Any]:
    """List what a function can reach by name, if it makes a call with `*` or `**`."""
    if all(instruction.opname != "CALL_FUNCTION_EX" for instruction in dis.get_instructions(body)):
        return []

    variables = inspect.getclosurevars(body)
    attributes = getattr(function, "__dict__", {})
    reachable = [*variables.nonlocals.values(), *variables.globals.values(), *attributes.values()]
    return [value for value in reachable if callable(value) and not inspect.isclass(value)]
