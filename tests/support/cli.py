"""The whole command line, for calls in the test's own process."""

from haloforge.commands.cli import build_app

app = build_app()
