"""A verifier that was passed as a Python function or class, stored as a small module that holds its pickle.

That module is an ordinary `file.py:Class` verifier (custom.py). So the object may come from a notebook or a script,
neither of which a verifier actor could import.
"""

from __future__ import annotations

import base64
import hashlib
import inspect
import os
import pickle
import re
import sys
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, get_type_hints

from haloforge import migrations
from haloforge.core.errors import BadInput
from haloforge.judge.kinds.reward.contracts import name_function
from haloforge.judge.kinds.reward.verifier import make_verifier_class
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.custom import MAX_CODE_BYTES, is_installed
from haloforge.migrations.pickles import load_pickle

CLASS_NAME = "Verifier"
_MODULE = '''"""Written by haloforge: a verifier that was passed as a Python object, pickled."""

from {module} import load_verifier

{name} = load_verifier(__name__, "{pickled}", schema={schema})
'''
OBJECT_NAME = "VALUE"
_OBJECT_MODULE = '''"""Written by haloforge: tools that were passed as Python objects, pickled."""

from {module} import load_object

{name} = load_object(__name__, "{pickled}", schema={schema})
'''


def format_verifier_module(verifier: Any) -> str:
    """Return the source of a module in which CLASS_NAME is this class, or a verifier that calls these functions."""
    name = _name(verifier)
    if not inspect.isclass(verifier):
        make_verifier_class(verifier, name, __name__)  # fail here, instead of later in the actors
    elif not issubclass(verifier, Verifier):
        raise BadInput(f"verifier is {verifier!r}; expected a name, a subclass of Verifier, or a function")

    pickled = _pickle(verifier, "verifier", name)
    return _MODULE.format(module=__name__, name=CLASS_NAME, pickled=pickled, schema=migrations.PICKLE.number)


def format_object_module(value: Any, argument: str) -> str:
    """Return the source of a module in which OBJECT_NAME is this value of a Python argument."""
    _resolve_hints(value)
    pickled = _pickle(value, "tool", f"of `{argument}`")
    return _OBJECT_MODULE.format(module=__name__, name=OBJECT_NAME, pickled=pickled, schema=migrations.PICKLE.number)


def _resolve_hints(value: Any) -> None:
    """Evaluate tools' type hints that are texts, because a pickle lacks the names that only they use."""
    if isinstance(value, list | tuple | dict):
        for member in value.values() if isinstance(value, dict) else value:
            _resolve_hints(member)
    elif inspect.isclass(value):
        _resolve_hints([function for _, function in inspect.getmembers(value, inspect.isfunction)])
    elif isinstance(value, FunctionType | MethodType):
        function = inspect.unwrap(getattr(value, "__func__", value))
        with suppress(NameError, TypeError, AttributeError):  # describing the tool says what is wrong
            function.__annotations__.update(get_type_hints(function, include_extras=True))


def _pickle(value: Any, kind: str, name: str) -> str:
    """Return the value's pickle in base64. Errors call it by its kind and name."""
    import cloudpickle

    # Actors cannot import the user's local modules, so these are pickled by value.
    with ExitStack() as registered:
        for module in _list_own_modules(value):
            if module.__name__ not in cloudpickle.list_registry_pickle_by_value():
                cloudpickle.register_pickle_by_value(module)
                registered.callback(cloudpickle.unregister_pickle_by_value, module)
        try:
            pickled = base64.b64encode(cloudpickle.dumps(value)).decode()
        except (pickle.PicklingError, TypeError) as e:
            variable = _find_unpicklable(value, _name_own_modules(value), set())
            cause = f"its variable `{variable}` cannot be pickled ({e})" if variable else str(e)
            raise BadInput(
                f"{kind} {name} cannot be sent to the verifier actors: {cause}; create that object when the {kind} "
                f'is first called, or put the {kind} into a file and pass "file.py:name"'
            ) from e

    if len(pickled) + len(_MODULE) + len(__name__) > MAX_CODE_BYTES:
        raise BadInput(
            f"{kind} {name} and the variables that it uses are more than {MAX_CODE_BYTES >> 20} MiB; put what it "
            "needs of each task into that task's row, where it is found in task.metadata"
        )
    return pickled


def _find_unpicklable(value: Any, own_modules: set[str], seen: set[int]) -> str | None:
    """Return the name of the innermost variable or attribute in the user's code whose value cannot be pickled."""
    import cloudpickle

    for name, member in _list_variables(value, own_modules):
        if id(member) in seen:
            continue
        seen.add(id(member))
        try:
            cloudpickle.dumps(member)
        except (pickle.PicklingError, TypeError):
            found = _find_unpicklable(member, own_modules, seen) or name
            if found:
                return found
    return None


def _list_variables(value: Any, own_modules: set[str]) -> list[tuple[str, Any]]:
    """List what an object refers to, with the name that the user's code has for it, or else ""."""
    if isinstance(value, list | tuple):
        return [("", member) for member in value]
    if isinstance(value, partial):
        return [("", value.func), ("", value.args), *value.keywords.items()]
    if isinstance(value, MethodType):
        return [("", value.__self__)]

    if _name_module(value) not in own_modules:
        return []
    if isinstance(value, FunctionType):
        used_globals = [(name, value.__globals__.get(name)) for name in _list_names(value.__code__)]
        parameters = inspect.signature(value).parameters
        defaults = [(name, parameter.default) for name, parameter in parameters.items()]
        return [*inspect.getclosurevars(value).nonlocals.items(), *used_globals, *defaults]

    return [*_list_attributes(value), ("", type(value))]


def _list_attributes(value: Any) -> list[tuple[str, Any]]:
    attributes = getattr(value, "__dict__", {})
    return [(name, member) for name, member in attributes.items() if callable(member) or name[:2] != "__"]


def digest_behaviour(verifier: Any) -> str:
    """Hash a verifier's code and the values that it uses, so that stored verdicts are not reused after it changes.

    Hashing the pickle would not work: its file names and line numbers change each time that a notebook runs a cell.
    """
    own_modules = _name_own_modules(verifier)
    seen: set[int] = set()

    def describe(value: Any) -> Any:
        if isinstance(value, str | bytes | int | float | None):
            return value
        if isinstance(value, CodeType):
            return value.co_code, value.co_names, [describe(constant) for constant in value.co_consts]
        if isinstance(value, tuple | frozenset | set):
            members = [repr(describe(member)) for member in value]
            return members if isinstance(value, tuple) else sorted(members)
        if id(value) in seen:
            return None
        seen.add(id(value))
        return [describe(part) for part in _list_parts(value, own_modules)]

    return hashlib.sha256(repr(describe(verifier)).encode()).hexdigest()[:8]


def _list_parts(value: Any, own_modules: set[str]) -> Iterable[Any]:
    """List the values that determine an object's behaviour. Installed code and non-data objects count by name only."""
    if isinstance(value, list):
        return value
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, re.Pattern):
        return value.pattern, value.flags
    if isinstance(value, partial):
        return value.func, value.args, *value.keywords.items()
    if isinstance(value, staticmethod | classmethod | MethodType):
        return value.__func__, getattr(value, "__self__", None)

    if _name_module(value) not in own_modules:
        is_data = not callable(value) and type(value).__eq__ is not object.__eq__  # data is compared by value
        if is_data:
            with suppress(pickle.PicklingError, TypeError, AttributeError):
                # A tensor's pickle contains its memory address, so its values are pickled instead.
                return [pickle.dumps(value.tolist() if type(value).__module__ == "torch" else value)]
        return [getattr(value, "__name__", type(value).__name__)]

    if isinstance(value, FunctionType):
        used_values = [value.__globals__.get(name) for name in _list_names(value.__code__)]
        used_values += (value.__kwdefaults__ or {}).items()
        return (
            value.__code__,
            value.__defaults__,
            *used_values,
            *(cell.cell_contents for cell in value.__closure__ or ()),
        )

    classes = value.__bases__ if isinstance(value, type) else [type(value)]
    return *_list_attributes(value), *classes


def _list_names(code: CodeType) -> list[str]:
    names = list(code.co_names)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            names += _list_names(constant)
    return names


def load_object(module: str, pickled: str, **record: Any) -> Any:
    """Return the value of a module that this one wrote. Stored modules import this function and the next from here."""
    path = Path(getattr(sys.modules.get(module), "__file__", module))
    return load_pickle(migrations.PICKLE.upgrade(record | {"pickle": pickled}, path)["pickle"])


def load_verifier(module: str, pickled: str, **record: int) -> type[Verifier]:
    """Return the verifier class of a module that `format_verifier_module` wrote."""
    loaded = load_object(module, pickled, **record)
    if isinstance(loaded, type) and issubclass(loaded, Verifier):
        return loaded
    return make_verifier_class(loaded, _name(loaded), module)


def _name(verifier: Any) -> str:
    return "rewards" if isinstance(verifier, list | tuple) else name_function(verifier)


def _name_module(value: Any) -> str | None:
    return value.__name__ if isinstance(value, ModuleType) else getattr(value, "__module__", None)


def _name_own_modules(verifier: Any) -> set[str]:
    local_modules = (module.__name__ for module in _list_own_modules(verifier))
    return {"__main__", *_list_defining_modules(verifier), *local_modules}


def _list_defining_modules(verifier: Any) -> set[str]:
    """List the modules that define a verifier, or the functions in a list."""
    if isinstance(verifier, dict):
        verifier = list(verifier.values())
    if isinstance(verifier, list | tuple):
        return {module for item in verifier for module in _list_defining_modules(item)}
    return {getattr(verifier, "__module__", "")}


def _list_own_modules(verifier: Any) -> list[ModuleType]:
    """List the loaded modules that are next to the user's script and not installed, so that actors lack them."""
    defining_files = [getattr(sys.modules.get(name), "__file__", None) for name in _list_defining_modules(verifier)]
    roots = {Path.cwd(), Path(os.path.abspath(sys.path[0]))}
    roots |= {Path(file).parent for file in defining_files if file}

    local_modules = []
    for name, module in list(sys.modules.items()):
        file = vars(module).get("__file__") if isinstance(module, ModuleType) else None
        if not isinstance(file, str) or not file.endswith(".py"):
            continue
        if module.__name__.partition(".")[0] == "haloforge":
            continue
        is_standard = name.partition(".")[0] in sys.stdlib_module_names
        is_alias = name != module.__name__
        if is_installed(Path(file)) or is_standard or is_alias:
            continue
        if roots.intersection(Path(file).parents):
            local_modules.append(module)
    return local_modules
