"""`haloforge …`: the entry point of all commands. It imports only the one that is called."""

from __future__ import annotations

import sys
from collections.abc import Container
from importlib import import_module
from typing import Annotated, Any

import typer
from typer.core import TyperGroup

from haloforge import __version__
from haloforge.commands.entry import run_app

SECTIONS = {
    "Train": {
        "raft": ("raft:group", "RAFT (rejection-sampling fine-tuning) with verifiers."),
        "sft": ("sft:group", "Supervised fine-tuning (SFT) on prompts with answers."),
        "improve": ("improve:improve", "Make tasks, measure, train and export, in one command."),
        "vlm": ("vlm:app", "Improve and measure vision-language models."),
    },
    "Prepare a run": {
        "data": ("data:app", "Prepare prompts with tests for RAFT, and rows for SFT."),
        "models": ("models:app", "List, recommend, download, validate and remove models."),
        "config": ("config:app", "Show, check and describe configs."),
        "plan": ("plan:plan", "Show where a run would work, and with how much memory."),
        "forecast": ("raft:forecast", "Try a RAFT run for some minutes: what can it learn from?"),
    },
    "Watch a run": {
        "status": ("status:show_status", "Show what a run is doing or has done."),
        "ui": ("page:serve_ui", "Watch runs in a browser."),
        "report": ("page:write_report", "Write a run's report as one HTML file."),
    },
    "Evaluate and export": {
        "benchmark": ("benchmark:app", "Measure models, and compare them."),
        "export": ("export:export", "Write a trained model for other programs."),
    },
    "Verify without a model": {
        "verify": ("verify:verify", "Build and test answers in the sandbox."),
        "verifiers": ("verify:app", "List and test the verifiers of this machine."),
        "mcp": ("mcp:serve", "Serve a coding assistant by the Model Context Protocol."),
    },
    "Install and check": {
        "setup": ("setup:setup", "Install the packages for this machine."),
        "doctor": ("doctor:doctor", "Check this machine: sandbox, hardware, packages, disks."),
        "info": ("info:info", "Show GPU, memory and processor, and settings for them."),
        "test": ("selftest:run_test", "Test this installation."),
        "version": ("cli:version", "Print the version."),
    },
}
"""The sections of `haloforge --help`. A command has its `module:attribute` in haloforge.commands, and its summary."""
COMMANDS = {name: command for section in SECTIONS.values() for name, command in section.items()}


class SectionedGroup(TyperGroup):
    """Lists commands by section in plain help. Typer's own panels would import rich, which slows `--help`."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, COMMANDS))
        for title, section in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, (_, summary) in section.items()])


class DescribedGroup(TyperGroup):
    """Lists subcommands with their whole first sentences, which plain help would cut at the end of the line."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        with formatter.section("Commands"):
            formatter.write_dl(
                [(name, one.get_short_help_str(999)) for name, one in self.commands.items() if not one.hidden]
            )


def build_app(loaded: Container[str] = COMMANDS) -> typer.Typer:
    """Build the command line. Only the commands in `loaded` are imported; the others are just listed."""
    app = typer.Typer(
        cls=SectionedGroup,
        add_completion=False,
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        help="Improve a code model with compilers and tests as the reward: RAFT as one Ray application.",
    )
    app.callback()(options)
    for name, (place, summary) in COMMANDS.items():
        if name not in loaded:
            app.command(name, short_help=summary)(lambda: None)
            continue
        file, _, attribute = place.partition(":")
        module = import_module(f"haloforge.commands.{file}")
        if isinstance(command := getattr(module, attribute), typer.Typer):
            app.add_typer(command, name=name, help=summary, cls=DescribedGroup)
        else:
            app.command(name, short_help=summary, cls=module.BareClusterOption if name == "verify" else None)(command)
    return app


def version() -> None:
    """Print the version."""
    print(__version__)


def _version(wanted: bool) -> None:
    if wanted:
        version()
        raise typer.Exit


def options(
    _: Annotated[bool, typer.Option("--version", callback=_version, is_eager=True, help="print the version")] = False,
) -> None:
    """Take the options that come before a command."""


def main() -> None:
    run_app(lambda: build_app([word for word in sys.argv[1:] if not word.startswith("-")][:1])())


if __name__ == "__main__":
    main()
