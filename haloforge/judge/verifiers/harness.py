"""Test harnesses: a generated main that runs tests in the sample's process and proves that they finished.

The exit status proves nothing, because a sample can exit before any test runs. So the harness reads a nonce at run
time, counts the tests that returned, and prints a hash of the nonce, the count and a secret key. The key is compiled in
under a random name, which the sample cannot know in advance. A sample that searches its own process's memory for the
key could still forge the proof, which is why the trust level is `in_process`.
"""

from __future__ import annotations

import re
import secrets
import shlex
from collections.abc import Callable
from dataclasses import dataclass, field

NONCE_BYTES = 16
"""The harness reads exactly this many hexadecimal digits from its standard input."""
_UINT64_MASK = (1 << 64) - 1


class UnsupportedTests(Exception):
    """A task's tests have a form that no harness can call; the message says which."""


@dataclass(frozen=True, slots=True)
class HarnessSecret:
    """The random values that a harness shares with the verifier, generated for each build."""

    nonce: str = field(default_factory=lambda: secrets.token_hex(8))
    """NONCE_BYTES hexadecimal digits; given at run time, never in a file."""
    key: int = field(default_factory=lambda: secrets.randbits(64))
    """The key that is compiled into the harness."""
    failure_key: int = field(default_factory=lambda: secrets.randbits(64))
    """Used instead of `key` if a test failed, because a sample that reads a proof can compute the key from it."""
    name: str = field(default_factory=lambda: "h" + secrets.token_hex(8))
    """The prefix of all identifiers in the harness."""

    def answer(self, passed: int, key: int | None = None) -> bytes:
        """Return the 16 hex digits that the harness prints after `passed` tests returned (splitmix64's finalizer)."""
        x = ((int(self.nonce, 16) ^ (self.key if key is None else key)) + passed * 0x9E3779B97F4A7C15) & _UINT64_MASK
        x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & _UINT64_MASK
        x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & _UINT64_MASK
        return b"%016x" % (x ^ (x >> 31))

    def count_passed(self, stdout: bytes, total: int) -> int | None:
        """Return how many of `total` tests passed according to the proof in `stdout`, or None if there is no proof."""
        for passed in range(total, -1, -1):
            if self.answer(passed) in stdout:
                return passed
            if passed < total and self.answer(passed, self.failure_key) in stdout:
                return passed
        return None

    def remove_proof(self, stdout: bytes, passed: int) -> bytes:
        """Return the output without the proof's line, which may interrupt what the tests have left in a buffer."""
        return re.sub(rb"\n0*%b.*\n" % self.answer(passed), b"", stdout)


@dataclass(frozen=True, slots=True)
class HarnessReport:
    """What a harness has printed."""

    passed: int | None
    """The number of tests that passed, or None if there is no proof of it."""
    total: int
    failed_test: bytes = b""
    """The name of the first test that failed or did not end, if the harness knows names."""
    message: bytes = b""
    """What was printed during that test."""
    reached: frozenset[int] = frozenset()
    """The numbers of the parts of the tests that ran, if the harness knows that an answer can skip some."""


@dataclass(frozen=True, slots=True)
class FrameworkCode:
    """A test framework, as code that is compiled once on each machine."""

    name: str
    header: str
    """The code with which the main file begins."""
    library: str
    files: tuple[tuple[str, str], ...]
    """The name and text of each of the framework's files, if the task brings them along."""
    link_flags: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class HarnessProgram:
    """A program with its harness, ready to be built."""

    files: dict[str, str]
    main: str
    """The key of `files` with the harness's main."""
    total: int
    """The number of tests that the harness calls."""
    commands: tuple[tuple[str, ...], ...] = ()
    """Build commands that replace the language's own, for projects."""
    harness_files: tuple[str, ...] = ()
    """The harness's source files, which are deleted before the program runs."""
    idle_tests: str = ""
    """Trivial tests that any program passes. Set for slow test frameworks, to measure their start-up time."""
    source_file: str = ""
    """The key of `files` with a part of the answer that is compiled separately."""
    framework: FrameworkCode | None = None
    read_report: Callable[[bytes], HarnessReport] | None = None
    """Reads the program's output, if only the run tells how many tests there are."""
    last_line: bytes = b""
    """What the test runner itself prints after a pass."""


def parse_test_arguments(cmd: str, *runner: str) -> list[str]:
    """Return the arguments in a project's `cmd` that follow the `runner` command, such as `cargo test`.

    Raises:
        UnsupportedTests: it is another command, or none.
    """
    try:
        words = shlex.split(cmd)
    except ValueError as e:
        raise UnsupportedTests(f"cmd {cmd!r} is not a valid command line: {e}") from e
    if tuple(words[: len(runner)]) != runner:
        raise UnsupportedTests(f"cmd is {cmd!r}; supported is {' '.join(runner)}")
    return words[len(runner) :]
