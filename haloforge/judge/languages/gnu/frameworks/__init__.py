"""The C and C++ test frameworks. Each file of this folder describes one in its `FRAMEWORKS`, and is found by itself."""

from __future__ import annotations

import importlib
import pkgutil

from haloforge.judge.languages.gnu.frameworks.record import Framework

_MODULES = [importlib.import_module(module.name) for module in pkgutil.iter_modules(__path__, f"{__name__}.")]
FRAMEWORKS: list[Framework] = [framework for module in _MODULES for framework in getattr(module, "FRAMEWORKS", ())]


def write_include_pattern(works_in_c: bool) -> str:
    """Return the pattern of an `#include` of any framework that works in C, or of any other."""
    headers = "|".join(framework.header for framework in FRAMEWORKS if framework.works_in_c == works_in_c)
    return rf"#[ \t]*include[ \t]*[<\"](?:{headers})[>\"]"
