"""The steps of `haloforge test` at each level, and their reporting as passed, failed or not tried."""

from __future__ import annotations

import asyncio
import time
import traceback
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager

from haloforge.core.errors import EXIT_DONE, EXIT_FAILURES, HaloforgeError, find_first_error
from haloforge.jobs.restarts import START_PAUSE_S
from haloforge.progress.terminal import Terminated, show

SMOKE_STEPS = ("Import modules", "Sandbox", "Verify programs", "Read a config", "Start Ray")
STANDARD_STEPS = (*SMOKE_STEPS, "Load the model", "Sample and verify")
FULL_STEPS = (*STANDARD_STEPS, "Train and sync weights", "Train with the tiled loss")
STEPS = {"smoke": SMOKE_STEPS, "standard": STANDARD_STEPS, "full": FULL_STEPS}
SEPARATOR_LINE = "=" * 60
FALLBACK_ADVICE = "`haloforge doctor` checks the machine; --verbose shows the traceback"


class StepFailed(Exception):
    """A step failed, so the steps that depend on it are skipped."""


class Steps:
    """Prints each step's outcome as it ends, and keeps the tally."""

    def __init__(self, names: Sequence[str], verbose: bool = False) -> None:
        self.names = names
        self.verbose = verbose
        self.ended: dict[str, bool] = {}
        """Whether each step that was tried passed, by name."""

    @contextmanager
    def step(self, name: str) -> Iterator[list[str]]:
        """Run the block as a step, which may add detail lines to the yielded list. Raises StepFailed if it fails."""
        assert name in self.names
        details: list[str] = []
        start_time = time.monotonic()
        try:
            yield details
        except Exception as error:
            cause = find_first_error(error)
            if isinstance(cause, Terminated):
                raise
            self.ended[name] = False
            show(
                f"  [FAIL] {name} ({time.monotonic() - start_time:.1f}s)",
                *(f"         {line}" for line in explain_failure(cause)),
            )
            if self.verbose:
                traceback.print_exception(cause)
            raise StepFailed from error

        self.ended[name] = True
        show(f"  [OK] {name} ({time.monotonic() - start_time:.1f}s)")
        if self.verbose:
            show(*(f"       {line}" for line in details))

    @asynccontextmanager
    async def timed_step(self, name: str) -> AsyncIterator[list[str]]:
        """Run a step that waits for actors. It fails if it takes longer than a run may take to start."""
        with self.step(name) as details:
            async with asyncio.timeout(START_PAUSE_S):
                yield details

    def finish(self) -> int:
        """Print the skipped steps and the summary, and return the exit code."""
        for name in self.names:
            if name not in self.ended:
                show(f"  [--] {name}: not tried, because it needs what failed")
        passed = sum(self.ended.values())
        show("", SEPARATOR_LINE, f"Test Results: {passed}/{len(self.names)} passed", SEPARATOR_LINE)
        return EXIT_DONE if passed == len(self.names) else EXIT_FAILURES


def explain_failure(error: BaseException) -> list[str]:
    """Return lines on why a step failed and what to do; haloforge's own errors say both."""
    if isinstance(error, HaloforgeError):
        return str(error).splitlines()
    first_line = str(error).partition("\n")[0]
    return [f"{type(error).__name__}: {first_line}", f"→ {FALLBACK_ADVICE}"]
