"""Prints a library's public names as JSON. It runs in the sandbox, in the user's Python, without haloforge."""

from __future__ import annotations

import contextlib
import importlib
import inspect
import json
import pkgutil
from collections.abc import Iterator
from typing import Any

MAX_DOC_CHARACTERS = 400
MAX_SIGNATURE_CHARACTERS = 400
_LITERALS = (type(None), bool, int, float)
_NO_API = ("test", "tests", "conftest", "setup")


def main(library: str) -> None:
    names = list(list_module(importlib.import_module(library), library, "", set()))
    print("\n" + json.dumps(names))  # the import may have printed half a line


def list_module(module: Any, library: str, prefix: str, seen: set[int]) -> Iterator[dict[str, Any]]:
    """Yield the module's names, and then those of its submodules if it exports these, or nothing else."""
    exported = getattr(module, "__all__", None)
    submodules = {}
    has_names = False
    for name in sorted(exported or vars(module)):
        value = getattr(module, name, None)
        if name.startswith("_") or not (exported or is_own(value, library)):
            continue
        if inspect.ismodule(value):
            submodules[name] = value
            continue

        has_names = True
        if callable(value) and id(value) in seen:  # an alias
            continue
        seen.add(id(value))
        yield describe(prefix + name, value, prefix + name)
        if inspect.isclass(value):
            yield from list_members(value, library, f"{prefix}{name}.")

    if has_names and not exported:
        return
    if not exported:
        submodules.update(import_submodules(module))
    for name, submodule in sorted(submodules.items()):
        if is_own(submodule, library) and id(submodule) not in seen:
            seen.add(id(submodule))
            yield from list_module(submodule, library, f"{prefix}{name}.", seen)


def import_submodules(package: Any) -> Iterator[tuple[str, Any]]:
    for _, name, _ in pkgutil.iter_modules(getattr(package, "__path__", ())):
        if not name.startswith(("_", "test_")) and name not in _NO_API:
            with contextlib.suppress(Exception, SystemExit):  # it may need an optional package, or be a script
                yield name, importlib.import_module(f"{package.__name__}.{name}")


def list_members(owner: type, library: str, prefix: str) -> Iterator[dict[str, Any]]:
    """Yield the methods and properties that the library defines, also the inherited ones."""
    definers = {name: base for base in reversed(owner.__mro__) if is_own(base, library) for name in vars(base)}
    for name, definer in sorted(definers.items()):
        member = vars(definer)[name]
        if not name.startswith("_") and (hasattr(member, "__get__") or isinstance(member, owner)):
            definition = f"{definer.__module__}.{definer.__qualname__}.{name}"
            yield describe(prefix + name, getattr(owner, name, member), definition)


def is_own(value: Any, library: str) -> bool:
    module = value.__name__ if inspect.ismodule(value) else getattr(value, "__module__", None)
    return f"{module}.".startswith(f"{library}.")


def describe(path: str, value: Any, definition: str) -> dict[str, Any]:
    """`definition` is the same for a member in all classes that inherit it."""
    doc = getattr(value, "__doc__", None)
    has_own_doc = isinstance(doc, str) and doc != type(value).__doc__
    return {
        "definition": definition,
        "path": path,
        "signature": write_signature(value)[:MAX_SIGNATURE_CHARACTERS],
        "doc": " ".join(str(doc).split())[:MAX_DOC_CHARACTERS] if has_own_doc else "",
        "is_class": inspect.isclass(value),
    }


def write_signature(value: Any) -> str:
    try:
        signature = inspect.signature(value)
    except (TypeError, ValueError):
        return "(...)" if callable(value) else ""

    parameters = [simplify(parameter) for parameter in signature.parameters.values() if parameter.name != "self"]
    return str(signature.replace(parameters=parameters)).replace("Ellipsis", "...")


def simplify(parameter: inspect.Parameter) -> inspect.Parameter:
    if type(parameter.default) is str:  # the default shows the type
        return parameter.replace(annotation=parameter.empty)
    if parameter.default is parameter.empty or type(parameter.default) in _LITERALS:
        return parameter
    return parameter.replace(default=...)  # an address, or a set's order, would differ from one call to the next
