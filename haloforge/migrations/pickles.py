"""The functions and classes that a user's program passed to haloforge, which lie pickled in OUTPUT.inputs/.

A pickle names whatever it uses of haloforge by the module that defined it. Modules move in every release, so a name
that is not in its place is looked up in today's source. Only a new name needs a row here.
"""

from __future__ import annotations

import base64
import dis
import importlib
import io
import pickle
import re
import types
from contextlib import suppress
from pathlib import Path
from typing import Any

_RENAMED = {"Prompt": "Task", "Picture": "ImageFile", "Box": "Sandbox"}
_MOVED_MODULES = {
    "haloforge.judge.errors": "haloforge.core.errors",
    "haloforge.judge.records": "haloforge.core.records",
}
"""For pickles that hold a whole module, as a function does that says `records.PASSED`."""
_PACKAGE = Path(__file__).parents[1]
_FIRST_TOOLS_MODULE = re.compile(
    r'"""Written by haloforge: tools .*\nVALUE = pickle\.loads\(base64\.b64decode\("(?P<pickle>[^"]*)"\)\)\n', re.S
)


def load_pickle(text: str) -> Any:
    """Return the object in a pickle, which is in base64."""
    return _Unpickler(io.BytesIO(base64.b64decode(text))).load()


def fill_tools_module(module: types.ModuleType, file: Path) -> bool:
    """Load the file into the module, if it holds tools as 0.6.0 wrote them: with a call of `pickle.loads` itself."""
    if not re.fullmatch(r"\w+_[0-9a-f]{8}", file.stem):
        return False

    match = _FIRST_TOOLS_MODULE.fullmatch(file.read_bytes().decode("latin-1"))
    if match:
        vars(module)["VALUE"] = load_pickle(match["pickle"])
    return bool(match)


class _Unpickler(pickle.Unpickler):
    def find_class(self, module: str, name: str) -> Any:
        if (module.partition(".")[0], name) == ("cloudpickle", "subimport"):
            return _import_module
        if (module.partition(".")[0], name) == ("cloudpickle", "_builtin_type"):
            return _find_builtin_type
        if module.partition(".")[0] != "haloforge":
            return super().find_class(module, name)

        outer, dot, inner = name.partition(".")
        outer = _RENAMED.get(outer, outer)
        with suppress(ImportError, AttributeError):
            return super().find_class(module, outer + dot + inner)
        return super().find_class(_find_definition(module, outer), outer + dot + inner)


def _import_module(name: str) -> types.ModuleType:
    return importlib.import_module(_MOVED_MODULES.get(name, name))


def _find_builtin_type(name: str) -> Any:
    return _make_code if name == "CodeType" else getattr(types, name)


def _make_code(*parts: Any) -> types.CodeType:
    """Refuse the bytecode of another Python version, which numbers its instructions differently and would crash."""
    bytecode = next(part for part in parts if isinstance(part, bytes))
    instructions = set(bytecode[::2])
    if dis.opmap["RESUME"] not in instructions or not instructions <= set(dis.opmap.values()):
        raise ImportError("another version of Python has stored it; pass it again from your program")
    return types.CodeType(*parts)


def _find_definition(former_module: str, name: str) -> str:
    """Return the module that defines a name today. Of several, it is the one whose path is most like the former."""
    definition = re.compile(rf"^(?:class|def|async def) {re.escape(name)}\b", re.M)
    modules = [
        ".".join(file.relative_to(_PACKAGE.parent).with_suffix("").parts).removesuffix(".__init__")
        for file in sorted(_PACKAGE.rglob("*.py"))
        if definition.search(file.read_text(encoding="utf-8"))
    ]
    if not modules:
        raise ImportError(f"it uses {former_module}.{name}, which is gone; pass it again from your program")

    former_words = set(former_module.split("."))
    return max(modules, key=lambda module: len(former_words.intersection(module.split("."))))
