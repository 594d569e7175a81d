"""`haloforge verifiers list`: list and self-test the verifiers of this machine or of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from typing import TYPE_CHECKING

import typer

from haloforge.commands.options import Debug
from haloforge.commands.verify import BareClusterOption, Cluster
from haloforge.core.errors import EXIT_DONE, EXIT_FAILURES
from haloforge.progress.terminal import exit_on_error, show

if TYPE_CHECKING:
    from haloforge.judge.api.machine import SelfTestResult

app = typer.Typer(no_args_is_help=True)


@app.command("list", cls=BareClusterOption)
def list_verifiers(cluster: Cluster = None, debug: Debug = False) -> None:
    """List verifiers with their tools, and run a self-test of each. Exits with 1 if one fails."""
    with exit_on_error(debug, quiet=not debug):
        results: list[SelfTestResult] = []
        if cluster is None:
            from haloforge.judge.api.machine import run_self_test, sandbox
            from haloforge.judge.api.verifiers import VERIFIERS

            show(f"this machine: {sandbox.level()}")
            for name in VERIFIERS:  # self-tests can take seconds, so print each result at once
                _, tests = run_self_test([name])
                show(*format_rows(tests))
                results += tests
        else:
            from haloforge.actors.cluster_verifiers import run_self_tests

            for number, (node, level, tests) in enumerate(asyncio.run(run_self_tests(cluster))):
                if number:
                    show("")
                show(*format_node(node, level, tests))
                results += tests
        raise typer.Exit(EXIT_FAILURES if any(test.works is False for test in results) else EXIT_DONE)


def format_node(node: str, level: str, tests: Iterable[SelfTestResult]) -> Iterable[str]:
    """Format one node's sandbox level and self-test results."""
    return [f"{node}: {level}", *format_rows(tests)]


def format_rows(tests: Iterable[SelfTestResult]) -> Iterable[str]:
    """Yield a line for each verifier and language, followed by a line with its tools' versions."""
    previous_verifier = ""
    for test in tests:
        tools = ", ".join(version or f"no {tool}" for tool, version in test.tools.items())
        outcome = {True: "works: ", False: "FAILED: ", None: ""}[test.works]
        name = test.verifier if test.verifier != previous_verifier else ""
        previous_verifier = test.verifier
        yield f"{name:<10} {test.language:<11} {outcome}{test.details}"
        if tools:
            yield f"{'':<10} {'':<11} {tools}"
