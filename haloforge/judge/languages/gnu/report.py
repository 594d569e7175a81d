"""Reads the events that the harness prints while a framework runs its tests.

An answer can print such lines too. So they count only if the harness's proof covers the same numbers.
"""

from __future__ import annotations

import re

from haloforge.judge.verifiers.harness import HarnessReport, HarnessSecret

EVENT_MARK = "haloforge: "
PLANNED_UNIT = 1 << 32
"""The proof covers one number: the planned tests times this, plus the passed ones."""
_EVENT = re.compile(rb"^%b(planned|started|passed|failed) (.*)$" % EVENT_MARK.encode(), re.M)
_DECORATION = re.compile(rb"^(?:[-=~.\s]*|\[ +(?:RUN|FAILED|SKIPPED) +\].*|.* is a Catch.*|Run with -\?.*)\n", re.M)


def read_report(secret: HarnessSecret, stdout: bytes) -> HarnessReport:
    """Return how many tests passed, and the first one that failed or did not end."""
    counts = dict.fromkeys((b"planned", b"started", b"passed", b"failed"), 0)
    running = None
    failure = None
    for event in _EVENT.finditer(stdout):
        counts[event[1]] += 1
        if event[1] == b"failed" and failure is None:
            failure = (event[2], stdout[running.end() if running else 0 : event.start()])
        running = event if event[1] == b"started" else None
    if failure is None and running:
        failure = (running[2], stdout[running.end() :])

    planned = counts[b"planned"]
    passed = counts[b"passed"]
    key = secret.key if 0 < passed == planned else secret.failure_key
    is_proven = planned > 0 and secret.answer(planned * PLANNED_UNIT + passed, key) in stdout
    name, message = failure or (b"", b"")
    return HarnessReport(passed if is_proven else None, max(planned, 1), name, _DECORATION.sub(b"", message[:4000]))
