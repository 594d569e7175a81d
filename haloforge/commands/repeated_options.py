"""Refuses an option that is given twice with different values. Typer would keep the last one without a word."""

from __future__ import annotations

from copy import copy
from typing import Any

import typer
from typer.core import TyperCommand, TyperOption


class StrictCommand(TyperCommand):
    """The class of every command."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        for option, values in self._collect_single_values(ctx, args):
            if len(set(values)) > 1:
                ctx.fail(_describe_repetition(option, values))
        return super().parse_args(ctx, args)

    def _collect_single_values(self, ctx: Any, args: list[str]) -> list[tuple[TyperOption, list[Any]]]:
        """Return each option that takes one value, with all the values that it was given under any of its names."""
        repeatable = [copy(parameter) for parameter in self.params]
        for parameter in repeatable:
            parameter.multiple = True
        given, _, _ = TyperCommand(self.name, params=repeatable).make_parser(ctx).parse_args(list(args))

        options = [parameter for parameter in self.params if isinstance(parameter, TyperOption)]
        return [(option, given.get(str(option.name), [])) for option in options if not option.multiple]


def make_strict(app: typer.Typer) -> typer.Typer:
    """Make every command of the app and of its groups a StrictCommand, and return the app."""
    for command in app.registered_commands:
        if command.cls in (None, TyperCommand):
            command.cls = StrictCommand
    for group in app.registered_groups:
        assert group.typer_instance
        make_strict(group.typer_instance)
    return app


def _describe_repetition(option: TyperOption, values: list[Any]) -> str:
    names = " or ".join([*option.opts, *option.secondary_opts])
    if option.is_flag:
        return f"give either {names}, not both"

    # The values are not shown, because an address or a command may contain a key. The help says how to name several
    # things at once, if the option can: by a folder or a pattern, or with commas.
    return f"{names} takes one value, but was given {len(values)}. Give it once:\n  {option.opts[0]}  {option.help}"
