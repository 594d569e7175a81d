"""The whole command line, for calls in the test's own process."""

from functools import cache

import typer.testing

from haloforge.commands.cli import build_app

app = build_app()

# CliRunner would read the signatures of all commands anew at each call, which takes longer than most of these calls.
typer.testing._get_command = cache(typer.testing._get_command)
