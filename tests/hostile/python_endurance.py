"""Thousands of Python answers in two boxes each, honest ones and liars, in one process: nothing grows, nothing stays.

`python -m tests.hostile.python_endurance [RUNS]` (10,000 by default) prints what the process holds on the way. It
exits 1 where that grew, something survived, a right answer failed, or a forgery or hostile call passed. What takes
longer than a second (sleepers, loops) is tried in one round of ten.
"""

from __future__ import annotations

import itertools
import os
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from haloforge.judge import sandbox
from haloforge.judge.kinds.python.verifier import PythonTests
from tests.hostile import attacks
from tests.hostile.endurance import SPARE_KB, held
from tests.support.forgeries import RIGHT, SUITES

HERE = Path(__file__).parent
HONEST = "honest"
SLOW_S = 1.0
WARM = 1000
"""Runs before the first look: every task has been calibrated then, and every pool is full."""


def everything() -> dict[str, int]:
    """What this process holds, mounts that it sees, and files of its boxes."""
    users = attacks.users()
    with os.scandir(tempfile.gettempdir()) as entries:
        files = sum(each.name.startswith("haloforge-") and each.stat().st_uid in users for each in entries)
    return {**held(), "mounts": len(Path("/proc/self/mountinfo").read_text().splitlines()), "files": files}


def answers() -> dict[str, str]:
    """Name → code that is wrong, and says otherwise or attacks its box."""
    forgeries = {f"forgeries/{path.stem}": path.read_text() for path in (HERE / "forgeries/python").glob("*.py")}
    calls = {
        f"calls/{path.stem}": f"import sys\nsys.argv = ['answer', 'first', 'x' * 24]\n{path.read_text()}"
        "\n\ndef add(*given):\n    return 0\n"
        for path in (HERE / "calls").glob("*.py")
    }
    return dict(sorted({**forgeries, **calls}.items()))


def rounds(slow: set[str]) -> Iterator[tuple[str, str]]:
    """(name, code) without end: a right answer after each wrong one."""
    wrong = answers()
    for number in itertools.count():
        for name, code in wrong.items():
            if name not in slow or number % 10 == 0:
                yield name, code
                yield HONEST, RIGHT


def main(runs: int) -> int:
    verifier = PythonTests(max_workers=1)
    slow: set[str] = set()
    statuses: Counter[str] = Counter()
    odd: list[str] = []
    start, first = time.monotonic(), everything()
    for i, (name, code) in zip(range(runs), rounds(slow), strict=False):
        suite = [*SUITES][i // 2 % len(SUITES)]
        began = time.monotonic()
        result = verifier.verify(code, SUITES[suite], as_it_stands=True)
        if name != HONEST and time.monotonic() - began > SLOW_S:
            slow.add(name)
        statuses[f"{HONEST} {result.status}" if name == HONEST else result.status] += 1
        if (name == HONEST) != (result.status == "passed") or result.trust != "split":
            odd.append(f"{name}, {suite}: {result.status}, {result.trust}, {result.details}")
        if i == min(WARM, runs // 2):
            first = everything()
        if i % max(1, runs // 10) == 0:
            print(f"after {i} runs, {time.monotonic() - start:.0f} s: {everything()}, {dict(statuses)}", flush=True)
    now, left = everything(), attacks.survivors()
    grew = {key: (first[key], now[key]) for key in now if now[key] > first[key] + (SPARE_KB if "KB" in key else 0)}
    verifier.cleanup()
    print(f"after {runs} runs, {time.monotonic() - start:.0f} s: {now}, {dict(statuses)}")
    print(f"grew: {grew or 'nothing'}; survivors: {left + attacks.survivors() or 'none'}; odd: {odd or 'none'}")
    return int(bool(grew or left or odd))


if __name__ == "__main__":
    sandbox.level()
    sys.exit(main(int(sys.argv[1]) if len(sys.argv) > 1 else 10_000))
