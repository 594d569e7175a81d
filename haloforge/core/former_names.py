"""Keeps the former names of arguments and fields working, for code that was written against an earlier release."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from operator import attrgetter
from typing import Any, TypeVar

_Target = TypeVar("_Target", bound=Callable[..., Any])


def accept_former_names(**current: str | None) -> Callable[[_Target], _Target]:
    """Decorate a function or a dataclass so that each former name (a keyword here) works as an argument.

    Of a dataclass it also works as an attribute. None stands for an argument that has no effect any more.
    """

    def decorate(target: Any) -> Any:
        if isinstance(target, type):
            target.__init__ = decorate(target.__init__)  # type: ignore[misc]
            for former, name in current.items():
                setattr(target, former, property(attrgetter(str(name))))
            return target

        @wraps(target)
        def call(*positional: Any, **named: Any) -> Any:
            renamed = {now: named.pop(former) for former, now in current.items() if former in named}
            named |= {now: value for now, value in renamed.items() if now}
            return target(*positional, **named)

        vars(call)["former_names"] = current
        return call

    return decorate
