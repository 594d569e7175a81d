"""`haloforge …`: the entry point of all commands. It imports only the one that is called."""

from __future__ import annotations

import sys
from collections.abc import Container
from importlib import import_module
from typing import Annotated, Any, NamedTuple

import typer
from typer.core import TyperGroup

from haloforge import __version__
from haloforge.commands.entry import run_app
from haloforge.commands.repeated_options import make_strict


class Command(NamedTuple):
    place: str
    """`module:attribute` in haloforge.commands."""
    summary: str


SECTIONS = {
    "Main commands": {
        "data": Command("data:app", "Prepare prompts with tests for RAFT, and rows for SFT."),
        "raft": Command("raft:group", "RAFT (rejection-sampling fine-tuning) with verifiers."),
        "status": Command("status:show_status", "Show what a run is doing or has done."),
        "benchmark": Command("benchmark:app", "Evaluate and compare models."),
        "export": Command("export:export", "Export a trained model: merged, GGUF or ONNX."),
    },
    "Prepare a run": {
        "models": Command("models:app", "List, recommend, download, validate and remove models."),
        "sft": Command("sft:group", "Supervised fine-tuning (SFT) on prompts with answers."),
        "sweep": Command("sweep:sweep", "Try several settings or models, and train the best."),
        "config": Command("config:app", "Show, check and describe configs."),
        "plan": Command("plan:plan", "Estimate a run's device placement and memory."),
        "forecast": Command("raft:forecast", "Estimate a RAFT run's pass rates and duration."),
    },
    "Watch a run": {
        "ui": Command("page:serve_ui", "Watch runs in a browser."),
        "report": Command("page:write_report", "Write a run's report as one HTML file."),
    },
    "Verify without a model": {
        "verify": Command("verify:verify", "Build and test answers in the sandbox."),
        "verifiers": Command("verifiers:app", "List and test the verifiers of this machine."),
        "mcp": Command("mcp:serve", "Serve a coding assistant by the Model Context Protocol."),
    },
    "Install and check": {
        "setup": Command("setup:setup", "Install the packages for this machine."),
        "doctor": Command("doctor:doctor", "Check this machine: sandbox, hardware, packages, disks."),
        "test": Command("selftest:run_test", "Test this installation."),
        "info": Command("info:info", "Show GPU, memory and processor, and settings for them."),
        "version": Command("cli:version", "Print the version."),
    },
    "Experimental": {
        "improve": Command("improve:improve", "Train on a project or a library, from making tasks to the export."),
        "vlm": Command("vlm:app", "Train and evaluate vision-language models."),
    },
}
"""The sections of `haloforge --help`. The main commands are listed in the order in which a user needs them."""
COMMANDS = {name: command for section in SECTIONS.values() for name, command in section.items()}
NO_LIMIT = 999
"""A length limit for help summaries that is never reached."""


class SectionedGroup(TyperGroup):
    """Lists commands by section in plain help. Typer's own panels would import rich, which slows `--help`."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        width = max(map(len, COMMANDS))
        for title, section in SECTIONS.items():
            rows = [(name.ljust(width), command.summary) for name, command in section.items()]
            with formatter.section(title):
                formatter.write_dl(rows)


class DescribedGroup(TyperGroup):
    """Lists subcommands with their whole first sentences, which plain help would cut at the end of the line."""

    def format_commands(self, ctx: Any, formatter: Any) -> None:
        rows = [(name, command.get_short_help_str(NO_LIMIT)) for name, command in self.commands.items()]
        with formatter.section("Commands"):
            formatter.write_dl(rows)


def build_app(loaded: Container[str] = COMMANDS) -> typer.Typer:
    """Build the command line. Only the commands in `loaded` are imported; the others are just listed."""
    app = typer.Typer(
        cls=SectionedGroup,
        add_completion=False,
        no_args_is_help=True,
        pretty_exceptions_enable=False,
        rich_markup_mode=None,
        help="Improve a code model with compilers and tests as the reward: RAFT as one Ray application.",
        epilog="All commands and options: docs/reference/cli.md",
    )
    app.callback()(options)

    for name, (place, summary) in COMMANDS.items():
        if name not in loaded:
            app.command(name, short_help=summary)(lambda: None)
            continue

        module_name, _, attribute = place.partition(":")
        module = import_module(f"haloforge.commands.{module_name}")
        command = getattr(module, attribute)
        if isinstance(command, typer.Typer):
            app.add_typer(command, name=name, help=summary, cls=DescribedGroup)
        else:
            app.command(name, short_help=summary, cls=module.BareClusterOption if name == "verify" else None)(command)
    return make_strict(app)


def version() -> None:
    """Print the version."""
    print(__version__)


def _version(is_requested: bool) -> None:
    if is_requested:
        version()
        raise typer.Exit


def options(
    _: Annotated[bool, typer.Option("--version", callback=_version, is_eager=True, help="print the version")] = False,
) -> None:
    """Take the options that come before a command."""


def main() -> None:
    # The first argument that is not an option names the only command to import.
    positional = [word for word in sys.argv[1:] if not word.startswith("-")]
    run_app(lambda: build_app(loaded=positional[:1])())


if __name__ == "__main__":
    main()
