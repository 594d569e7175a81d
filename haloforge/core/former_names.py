"""Keeps the former names of arguments and fields working, for code that was written against an earlier release."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from operator import attrgetter
from typing import Any, TypeVar

_Target = TypeVar("_Target", bound=Callable[..., Any])


def accept_former_names(**current: str | None) -> Callable[[_Target], _Target]:
    """Decorate a function or a dataclass so that it accepts former argument names, given as `former="current"`.

    On a dataclass the former name also works as an attribute. `former=None` accepts the argument and ignores it.
    """

    def decorate(target: Any) -> Any:
        if isinstance(target, type):
            target.__init__ = decorate(target.__init__)  # type: ignore[misc]
            for former, name in current.items():
                setattr(target, former, property(attrgetter(str(name))))
            return target

        @wraps(target)
        def call(*positional: Any, **named: Any) -> Any:
            renamed = {new_name: named.pop(former) for former, new_name in current.items() if former in named}
            named |= {new_name: value for new_name, value in renamed.items() if new_name}
            return target(*positional, **named)

        vars(call)["former_names"] = current
        return call

    return decorate
