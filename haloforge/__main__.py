"""Entry point of `haloforge` and `python -m haloforge`. Installs the Ctrl-C handler before importing the commands."""

from __future__ import annotations

import io
import sys

from haloforge.hardware.platforms import say_limits
from haloforge.processes import interrupts


def main() -> None:
    interrupts.exit_on_interrupt()
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        # Escape characters that the terminal cannot encode, instead of crashing.
        sys.stdout.reconfigure(errors="backslashreplace")
    say_limits()

    from haloforge.commands.cli import main

    main()


def llamahome() -> None:
    """The `llamahome` command: `llamahome X` runs `haloforge models X`, and `llamahome models` lists the models."""
    sys.argv[1:2] = ["models", "list"] if sys.argv[1:2] == ["models"] else ["models", *sys.argv[1:2]]
    main()


if __name__ == "__main__":
    main()
