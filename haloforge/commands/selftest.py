"""`haloforge test`: exercise each stage of a run, from imports to a verified weight sync, and report failures."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated, Literal

import typer

from haloforge.commands.entry import run_app
from haloforge.core.errors import EXIT_DONE, EXIT_FAILURES
from haloforge.core.ownership import has_mark, require_own_file
from haloforge.progress.terminal import exit_on_error, show
from haloforge.readiness.selftest import SEPARATOR_LINE, STEPS, Steps

Level = Literal["smoke", "standard", "full"]
REPORT_MINUTES = 45
"""On a GPU the report starts about ten engines, and the first of them compile kernels for minutes."""


def run_test(
    level: Annotated[
        Level, typer.Option(help="smoke: no model; standard: samples and verifies; full: trains too")
    ] = "standard",
    model: Annotated[str | None, typer.Option(help="folder or hub id (a small untrained model)")] = None,
    verbose: Annotated[bool, typer.Option("--verbose", help="print what each step found, and tracebacks")] = False,
    report: Annotated[
        Path | None,
        typer.Option(help="run the full test with a small public model in each placement, and write a report here"),
    ] = None,
    minutes: Annotated[
        float, typer.Option(min=0.1, help="time limit for --report; later steps are skipped")
    ] = REPORT_MINUTES,
) -> None:
    """Test this installation. Exits with 1 if a step fails."""
    if report:
        return write_report(model, report, minutes)
    with exit_on_error(quiet=not verbose):
        from haloforge.readiness import selftest_steps

        model_label = model or ("none" if level == "smoke" else "a small untrained one")
        show(SEPARATOR_LINE, f"haloforge {level.capitalize()} Test", f"Model: {model_label}", SEPARATOR_LINE, "")
        steps = Steps(STEPS[level], verbose)
        selftest_steps.run_steps(steps, model)
        raise typer.Exit(steps.finish())


def write_report(
    model: Annotated[str | None, typer.Option(help="folder or hub id (a small public model)")] = None,
    output: Annotated[Path, typer.Option(help="the report")] = Path("machine-report.md"),
    minutes: Annotated[float, typer.Option(min=0.1, help="time limit; later steps are skipped")] = REPORT_MINUTES,
) -> None:
    """Test haloforge on this machine and write a report. Exits with 1 if a part fails or no placement finishes."""
    with exit_on_error(quiet=True):
        from haloforge.readiness import machine_report

        if not output.is_dir():  # `machine_report.write_report` rejects a folder itself
            require_own_file(output, lambda file: has_mark(file, "# haloforge on this machine"))

        show(f"this takes up to {minutes:g} minutes (--minutes)")
        works = machine_report.write_report(model, output, minutes)
        show(f"report: {output}")
        raise typer.Exit(EXIT_DONE if works else EXIT_FAILURES)


if __name__ == "__main__":  # the entry point that toolbox/verify uses
    run_app(lambda: typer.run(write_report))
