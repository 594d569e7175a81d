"""Let the tests import the answer as a module, although it runs in another sandbox."""

from __future__ import annotations

import importlib.abc
import importlib.machinery
import types
from collections.abc import Sequence
from typing import Any

from haloforge.judge.kinds.python.tests_side import RemoteSolution


class SolutionModule(types.ModuleType):
    """The answer's module, as tests import it. Modules that it imported are not accessible."""

    def __init__(self, name: str, solution: RemoteSolution, public: Sequence[str]) -> None:
        super().__init__(name)
        self.__dict__["_solution"] = solution
        self.__dict__["_public"] = public

    def __getattr__(self, name: str) -> Any:
        if name == "__all__":
            return [each for each in self.__dict__["_public"] if hasattr(self, each)]
        if name.startswith(("__", "_pytest")):
            raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")
        return self.__dict__["_solution"].get(0, name, name)

    def __setattr__(self, name: str, value: Any) -> None:
        if name.startswith("__"):
            super().__setattr__(name, value)
        else:
            self.__dict__["_solution"].assign(0, name, value)

    def __delattr__(self, name: str) -> None:
        self.__dict__["_solution"].delete(0, name)


class SolutionFinder(importlib.abc.MetaPathFinder, importlib.abc.Loader):
    """Gives the answer's module under the names that the tests import it by. `public` is what `import *` takes."""

    def __init__(self, solution: RemoteSolution, names: Sequence[str], public: Sequence[str]) -> None:
        self.solution = solution
        self.names = names
        self.public = public

    def find_spec(self, fullname: str, path: Any = None, target: Any = None) -> importlib.machinery.ModuleSpec | None:
        return importlib.machinery.ModuleSpec(fullname, self) if fullname in self.names else None

    def create_module(self, spec: importlib.machinery.ModuleSpec) -> types.ModuleType:
        return SolutionModule(spec.name, self.solution, self.public)

    def exec_module(self, module: types.ModuleType) -> None:
        """Does nothing: the answer's module has already run."""
