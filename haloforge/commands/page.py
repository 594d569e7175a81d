"""`haloforge ui` and `haloforge report`: the web page of a run, served live or written as an HTML file."""

from __future__ import annotations

import threading
from contextlib import suppress
from pathlib import Path
from typing import Annotated

import typer

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.ownership import has_mark, require_own_file
from haloforge.progress.terminal import exit_on_error, show
from haloforge.run.reports.status import find_run_folder, require_run_folder

Runs = Annotated[
    list[str] | None,
    typer.Argument(metavar="[RUN]...", help="run folder (the last one written), and others to compare it with"),
]


def serve_ui(
    runs: Runs = None,
    port: Annotated[int, typer.Option(min=0, max=65535, help="port on 127.0.0.1; 0 takes a free one")] = 0,
) -> None:
    """Watch runs in a browser: whether the model gets better, what it writes, and what happens now."""
    with exit_on_error(), suppress(KeyboardInterrupt):
        from haloforge.page.serving import serve_page

        with serve_page(*_find_folders(runs), port=port, linger=False):
            show("Ctrl-C ends the page and leaves the run alone")
            threading.Event().wait()


def write_report(
    runs: Runs = None,
    output: Annotated[str | None, typer.Option(help="HTML file (report.html in the run folder)")] = None,
) -> None:
    """Write a run's report: the page of `haloforge ui` as one HTML file, with all samples."""
    with exit_on_error():
        from haloforge.page import report

        folders = _find_folders(runs)
        target = paths.resolve_output(output) if output else folders[0]
        if target.is_dir() or (output and output.endswith("/")):
            target /= "report.html"
        require_own_file(target, lambda file: has_mark(file, "· haloforge</title>"))
        report.write_report(folders, target)
        show(f"report: {paths.format_path(target)}")


def _find_folders(runs: list[str] | None) -> list[Path]:
    folders = [*map(find_run_folder, runs)] if runs else [find_run_folder(None)]
    for folder in folders:
        require_run_folder(folder)
        if (folder / "identity.json").exists():
            raise BadInput(f"{folder} has the samples of a benchmark, not a run; use `haloforge benchmark compare`")
    return folders
