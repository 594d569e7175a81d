"""haloforge: improve a code model with nothing but compilers and tests.

    from haloforge import train_raft, train_sft, evaluate_model, export_model

These names are imported on first use, so `import haloforge` loads nothing heavy.
"""

import importlib
import sys
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from haloforge.api import Result as Result
    from haloforge.api import evaluate_model as evaluate_model
    from haloforge.api import export_model as export_model
    from haloforge.api import train_raft as train_raft
    from haloforge.api import train_sft as train_sft
    from haloforge.core.errors import BadInput as BadInput
    from haloforge.core.errors import HaloforgeError as HaloforgeError
    from haloforge.core.errors import RunStopped as RunStopped
    from haloforge.judge.api.sql import build_sql_prompt as build_sql_prompt

__version__ = "0.7.0"

_PUBLIC_NAMES = {
    **dict.fromkeys(("train_raft", "train_sft", "evaluate_model", "export_model", "Result"), "api"),
    **dict.fromkeys(("HaloforgeError", "BadInput", "RunStopped"), "core.errors"),
    "build_sql_prompt": "judge.kinds.sql.prompting",
}
_LAZY_NAMES = {
    **_PUBLIC_NAMES,
    "CodeTaskset": "rewards.taskset",
    "load_environment": "rewards.verifiers",  # the entry point that `verifiers` 0.3 and older look for
}


def __getattr__(name: str) -> Any:
    # The `verifiers` package finds CodeTaskset through `__all__`. List it only once that package is loaded, because
    # importing CodeTaskset needs it.
    if name == "__all__":
        names = list(_PUBLIC_NAMES)
        if "verifiers.v1" in sys.modules:
            names.append("CodeTaskset")
        return names
    if name not in _LAZY_NAMES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(importlib.import_module(f"haloforge.{_LAZY_NAMES[name]}"), name)


def __dir__() -> list[str]:
    return [*globals(), *_PUBLIC_NAMES]
