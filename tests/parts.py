"""`make test-all`: the tests marked `long`, in parts. `python -m tests.parts [--again] [PART …] [-- PYTEST ARGUMENTS]`.

A test that has passed is not run again while the checkout stays the same, so an interrupted part goes on where it was.
"""

from __future__ import annotations

import argparse
import hashlib
import shutil
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from xml.etree import ElementTree

import pytest

from tests.support.paths import ROOT

PARTS = {
    "commands": ("",),
    "verifiers": ("judge",),
    "sandbox": ("judge/sandbox",),
    "conformance": ("test_conformance.py",),
    "models": ("engine", "model", "trainer"),
    "rehearsals": ("rehearsals",),
    "card": ("rehearsals/card",),
    "card-report": ("rehearsals/card/test_report.py",),
    "card-bench": ("rehearsals/card/test_bench_gpu.py",),
    "card-memory": ("rehearsals/card/test_large_model.py", "rehearsals/card/test_trainer_memory.py"),
    "card-faults": ("rehearsals/card/test_accidents.py", "rehearsals/card/test_engine.py"),
    "families": ("end_to_end/test_families.py",),
    "runs": ("end_to_end",),
    "benchmark": ("benchmark",),
    "chaos": ("end_to_end/test_chaos.py",),
    "chaos-driver": ("end_to_end/test_chaos_driver.py",),
    "hosts": ("end_to_end/test_chaos_hosts.py", "end_to_end/test_project_hosts.py", "end_to_end/test_two_hosts.py"),
    "docs": ("docs",),
    "vision": ("demo/vision", "model/test_vision.py"),
    "public-models": ("export", "rewards"),
    "mining": ("data/mining",),
    "projects": ("improve", "sweep"),
}
"""Paths in tests/. A test belongs to the part that names the longest beginning of its path, so each is in one."""
RECORDS = ROOT / "build/test-all"
SOURCES = (
    *("actors", "benchmarks", "cluster", "configs", "docs", "examples", "halo_forge", "haloforge", "requirements"),
    *("tests", "toolbox", "Makefile", "README.md", "pyproject.toml"),
)
"""A change to one of these starts all parts anew."""


def select(part: str) -> list[str]:
    """pytest's arguments for the tests of one part."""
    own = [Path("tests", path) for path in PARTS[part]]
    others = [Path("tests", path) for name, paths in PARTS.items() if name != part for path in paths]
    return [*map(str, own), *(f"--ignore={path}" for path in others if set(own) & set(path.parents))]


def digest_sources(root: Path) -> str:
    digest = hashlib.sha256()
    for source in SOURCES:
        for file in sorted([root / source, *(root / source).rglob("*")]):
            if file.is_file() and "__pycache__" not in file.parts:
                digest.update(f"{file.relative_to(root)}\0".encode() + file.read_bytes())
    return digest.hexdigest()[:16]


def run_part(part: str, record: Path, arguments: Sequence[str]) -> tuple[bool, str]:
    """Run what `record` does not hold yet. Return whether the part passed, and its lines of the table.

    A part in which no test has passed fails, and each reason for a skip has a line.
    """
    report = record.with_suffix(".xml")
    report.unlink(missing_ok=True)
    command = [sys.executable, "-m", "pytest", "-p", "tests.support.resuming", f"--passed={record}", "-m", "long"]
    print(f"== {part}", flush=True)
    began = time.monotonic()
    code = subprocess.run([*command, *select(part), *arguments, f"--junitxml={report}"], cwd=ROOT).returncode
    minutes = (time.monotonic() - began) / 60
    count = len(record.read_text().splitlines()) if record.exists() else 0
    passed = count > 0 and code in (pytest.ExitCode.OK, pytest.ExitCode.NO_TESTS_COLLECTED)
    skips = ElementTree.parse(report).iter("skipped") if report.exists() else ()
    reasons = Counter(one.get("message") for one in skips if one.get("type") != "pytest.xfail")
    row = f"{part:<14} {'passed' if passed else 'FAILED'}  {minutes:5.1f} min  {count:4} tests have passed"
    return passed, row + "".join(f"\n  {times} skipped: {reason}" for reason, times in reasons.items())


def main(words: Sequence[str]) -> int:
    ours, for_pytest = (words[: words.index("--")], words[words.index("--") + 1 :]) if "--" in words else (words, ())
    parser = argparse.ArgumentParser(prog="python -m tests.parts", description=__doc__)
    parser.add_argument("parts", nargs="*", metavar="PART", help=f"default: all of {', '.join(PARTS)}")
    parser.add_argument("--again", action="store_true", help="also run the tests that have passed")
    options = parser.parse_args(ours)
    if unknown := [part for part in options.parts if part not in PARTS]:
        parser.error(f"there is no part {unknown[0]}; the parts are {', '.join(PARTS)}")
    folder = RECORDS / digest_sources(ROOT)
    for outdated in set(RECORDS.glob("*")) - {folder}:
        shutil.rmtree(outdated, ignore_errors=True)  # another part may be removing it too
    folder.mkdir(parents=True, exist_ok=True)
    parts = options.parts or list(PARTS)
    for part in parts if options.again else ():
        (folder / part).unlink(missing_ok=True)
    rows, all_passed = [], True
    try:
        for part in parts:
            passed, row = run_part(part, folder / part, for_pytest)
            rows.append(row)
            all_passed &= passed
    except KeyboardInterrupt:
        print("interrupted; the same command goes on from here", *rows, sep="\n")
        return 130
    print(*rows, sep="\n")
    return int(not all_passed)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
