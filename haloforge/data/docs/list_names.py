"""Prints a library's public names as JSON. It runs in the sandbox, in the user's Python, without haloforge."""

from __future__ import annotations

import importlib
import inspect
import json
import re
from collections.abc import Iterator
from typing import Any

MAX_DOC_CHARACTERS = 400
MAX_SIGNATURE_CHARACTERS = 400


def main(library: str) -> None:
    names = list(list_module(importlib.import_module(library), library, "", set()))
    print("\n" + json.dumps(names))  # the import may have printed half a line


def list_module(module: Any, library: str, prefix: str, seen: set[int]) -> Iterator[list[Any]]:
    """Yield the module's names, and then those of its submodules if it exports these, or nothing else."""
    exported = getattr(module, "__all__", None)
    submodules = []
    has_names = False
    for name in sorted(exported or vars(module)):
        value = getattr(module, name, None)
        if name.startswith("_") or id(value) in seen or not (exported or is_own(value, library)):
            continue

        seen.add(id(value))
        if inspect.ismodule(value):
            submodules.append((name, value))
            continue

        has_names = True
        yield describe(prefix + name, value)
        if inspect.isclass(value):
            yield from list_members(value, library, f"{prefix}{name}.", seen)

    for name, submodule in submodules:
        if is_own(submodule, library) and (exported or not has_names):
            yield from list_module(submodule, library, f"{prefix}{name}.", seen)


def list_members(owner: type, library: str, prefix: str, seen: set[int]) -> Iterator[list[Any]]:
    """Yield the methods and properties that the library defines. One that several classes inherit comes once."""
    members: dict[str, Any] = {}
    for base in reversed(owner.__mro__):
        if is_own(base, library):
            members.update(vars(base))

    for name, member in sorted(members.items()):
        is_member = hasattr(member, "__get__") or isinstance(member, owner)
        if is_member and not name.startswith("_") and id(member) not in seen:
            seen.add(id(member))
            yield describe(prefix + name, getattr(owner, name, member))


def is_own(value: Any, library: str) -> bool:
    module = value.__name__ if inspect.ismodule(value) else getattr(value, "__module__", None)
    return f"{module}.".startswith(f"{library}.")


def describe(path: str, value: Any) -> list[Any]:
    try:
        signature = str(inspect.signature(value))
    except (TypeError, ValueError):
        signature = "(...)" if callable(value) else ""

    # An address would differ from one call to the next.
    signature = re.sub(r" at 0x[\da-f]+|(?<=\()self(?:, |(?=\)))", "", signature)
    doc = getattr(value, "__doc__", None)
    has_own_doc = isinstance(doc, str) and doc != type(value).__doc__
    words = " ".join(str(doc).split()) if has_own_doc else ""
    return [path, signature[:MAX_SIGNATURE_CHARACTERS], words[:MAX_DOC_CHARACTERS], inspect.isclass(value)]
