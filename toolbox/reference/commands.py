"""docs/reference/cli.md: every command with its arguments and options, in the words of `--help`."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from typing import Any

import typer

from haloforge.commands.cli import build_app

HEAD = """\
# Commands

<!-- Generated from the help texts by `make reference`. -->

`haloforge COMMAND --help` prints the same. Words in parentheses say what holds without the option. `--set` takes any
[setting](config.md). [Troubleshooting](../guides/troubleshooting.md#exit-codes) has the exit codes.
"""


def build_commands_page() -> str:
    commands = sorted(list_commands(typer.main.get_command(build_app()), "haloforge"), key=lambda named: named[0])
    return "\n".join([HEAD, *(format_command(name, command) for name, command in commands)])


def list_commands(command: Any, name: str) -> Iterator[tuple[str, Any]]:
    """The commands that do something, by all the words that call them; a group is only the first of these words."""
    if not hasattr(command, "commands"):
        yield name, command
        return
    for word, inner in command.commands.items():
        yield from list_commands(inner, f"{name} {word}")


def format_command(name: str, command: Any) -> str:
    lines = [f"## `{name}`", "", inspect.cleandoc(command.help)]
    if command.params:
        lines += ["", "| argument or option | what it does |", "|---|---|"]
    for parameter in command.params:
        typed, text = parameter.get_help_record(typer.Context(command))
        typed, text = typed.replace("|", ","), " ".join(text.split()).replace("|", "\\|")
        lines.append(f"| `{typed}` | {text} |")
    return "\n".join(lines) + "\n"
