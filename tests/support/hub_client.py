"""A process whose HF_ENDPOINT is a local hub. The real client reads that variable once, when it is imported."""

from __future__ import annotations

import multiprocessing
import os
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from typing import Any


def make_environment(url: str, cache: Path) -> dict[str, str]:
    """The variables under which the client asks only the hub at this address."""
    return {
        "HF_ENDPOINT": url,
        "HF_HOME": str(cache),
        "HF_HUB_OFFLINE": "0",
        "HF_HUB_DISABLE_XET": "1",
    }


@contextmanager
def client(url: str, cache: Path) -> Iterator[Callable[..., Any]]:
    """Yield `call(folder, function, *arguments)`, which calls the function there, with folder/home as its home."""
    environment = make_environment(url, cache) | {"USE_TORCH": "0"}  # `datasets` would import it, for seconds
    with ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), _set_variables, (environment,)) as pool:
        yield lambda *arguments: pool.submit(_call_in, *arguments).result(timeout=120)


def _set_variables(environment: dict[str, str]) -> None:
    os.environ.update(environment)


def _call_in(folder: Path, function: Callable[..., Any], *arguments: Any) -> Any:
    os.chdir(folder)
    os.environ["HALOFORGE_HOME"] = str(folder / "home")
    return function(*arguments)


def run_command(*arguments: str) -> tuple[int, str]:
    """Run a haloforge command in this process. Return its exit code and all that it printed."""
    from typer.testing import CliRunner

    from tests.support.cli import app

    result = CliRunner().invoke(app, arguments, catch_exceptions=False)
    return result.exit_code, result.output
