"""`haloforge setup`: installs the pinned packages that a run needs on this machine, and checks them."""

from __future__ import annotations

from typing import Annotated, Literal

import typer

from haloforge.progress.terminal import exit_on_error
from haloforge.readiness import installing


def setup(
    profile: Annotated[
        Literal["cpu", "cuda", "rocm"],
        typer.Argument(help="cpu: no GPU; cuda: NVIDIA's; rocm: AMD's"),
    ],
    dry_run: Annotated[bool, typer.Option("--dry-run", help="only show what would be removed and installed")] = False,
    no_gpu: Annotated[bool, typer.Option("--no-gpu", help="skip the GPU checks, as when building an image")] = False,
    untested: Annotated[bool, typer.Option("--untested", help="rocm: accept an untested vLLM version")] = False,
) -> None:
    """Install the packages of a profile in their tested versions, then train and sample a tiny model with them."""
    with exit_on_error():
        installing.set_up(profile, gpu=not no_gpu, dry_run=dry_run, untested=untested)
