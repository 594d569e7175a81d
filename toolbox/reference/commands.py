"""docs/reference/cli.md: every command with its arguments and options, in the words of `--help`."""

from __future__ import annotations

import inspect
import re
import textwrap
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

import typer

from haloforge.commands.cli import COMMANDS, build_app

HEAD = """\
# Commands

<!-- Generated from the help texts by `make reference`. -->

`haloforge COMMAND --help` also prints the type and range of each option. Words in parentheses say what holds without
the option. `--set` takes any [setting](config.md). [Troubleshooting](../guides/troubleshooting.md#exit-codes) has the
exit codes.

## Common options

These mean the same in every command that lists them as common.
"""
VARIANTS = "haloforge vlm"
"""These commands come last, so that they refer to the commands of which they are variants."""
MIN_COMMANDS_OF_COMMON_OPTION = 7
MIN_BORROWED_OPTIONS = 3
"""A command that has so many options of an earlier one refers to it, instead of describing them again."""
NOTES = re.compile(
    r" *\[(?:default: (?P<default>[^;\]]+))?(?:; )?(?:[\d.<=]*x[<>]=?[\d.]+)?(?:; )?(?P<required>required)?]$"
)
"""What `--help` appends to a help text: the default, the range of a number, and whether it is required."""
TYPED = re.compile(r"(\S+(?:(?:(?<=,)| /) \S+)*)(.*)")
"""`--tasks, --prompts <str>` or `--check / --no-check`: the names, and what follows them."""


class Option(NamedTuple):
    """An option or an argument. `names` is what is typed, and `value` what follows it, if that has a special form."""

    names: str
    value: str
    text: str


def build_commands_page() -> str:
    listed = list_commands(typer.main.get_command(build_app()), "haloforge")
    commands = dict(sorted(listed, key=lambda named: named[0].startswith(VARIANTS)))
    options = {
        name: [read_option(parameter, command) for parameter in command.params] for name, command in commands.items()
    }
    common = find_common_options(options)

    chapters = [HEAD, format_options(common)]
    described: dict[str, list[Option]] = {}
    for name, command in commands.items():
        own = [option for option in options[name] if option not in common]
        references = []
        while lender := find_lender(own, described):
            borrowed = [option for option in own if option in described[lender]]
            own = [option for option in own if option not in borrowed]
            references.append(format_names(f"As in [`{lender}`](#{lender.replace(' ', '-')})", borrowed))
        references.append(format_names("Common options", [option for option in options[name] if option in common]))
        described[name] = own

        chapters += [f"## `{name}`\n", inspect.cleandoc(command.help) + "\n"]
        chapters += [format_options(own), *references]
    return "\n".join(filter(None, chapters))


def list_commands(command: Any, name: str) -> Iterator[tuple[str, Any]]:
    """The commands that do something, by all the words that call them, in the order of `haloforge --help`."""
    if not hasattr(command, "commands"):
        yield name, command
        return
    words = COMMANDS if name == "haloforge" else command.commands
    for word in words:
        yield from list_commands(command.commands[word], f"{name} {word}")


def read_option(parameter: Any, command: Any) -> Option:
    typed, text = parameter.get_help_record(typer.Context(command))

    text = NOTES.sub(format_notes, " ".join(text.split()))

    names, value = TYPED.findall(typed)[0]
    if value.startswith(" <"):  # a type, or choices
        value = " " + value.strip(" <>") if "|" in value else ""
    return Option(names if names.startswith("-") else names.upper(), value, text)


def format_notes(notes: re.Match[str]) -> str:
    kept = notes["default"] or notes["required"]
    return f" ({kept})" if kept else ""


def find_common_options(options: dict[str, list[Option]]) -> list[Option]:
    """Options that many commands have with the same help text; of one name, only the most frequent meaning."""
    common: dict[str, Option] = {}
    for option, count in Counter(option for own in options.values() for option in own).most_common():
        if count >= MIN_COMMANDS_OF_COMMON_OPTION and option.names.startswith("-"):
            common.setdefault(option.names, option)
    return sorted(common.values())


def find_lender(options: list[Option], described: dict[str, list[Option]]) -> str | None:
    """The earlier command that describes most of these options, if they are enough to refer to it."""
    shared = {name: len({*options} & {*others}) for name, others in described.items()}
    lenders = [name for name, count in shared.items() if count >= MIN_BORROWED_OPTIONS]
    return max(lenders, key=shared.__getitem__, default=None)


def format_options(options: list[Option]) -> str:
    return "".join(f"- `{option.names}{option.value}`: {option.text}\n" for option in options)


def format_names(label: str, options: list[Option]) -> str:
    names = ", ".join(f"`{option.names}`" for option in options)
    return textwrap.fill(f"{label}: {names}.", 120, break_on_hyphens=False) + "\n" if options else ""
