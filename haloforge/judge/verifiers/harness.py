"""Test harnesses: a generated main that runs tests in the sample's process and proves that they finished.

An exit status proves nothing there: a sample may end the process before a test ran. So the harness reads a nonce when
it runs, counts the tests that returned, and answers with a number made of nonce, count and a key that is compiled into
it under a name that nobody could know when the sample was written. A sample that searches its own process for the key
while it runs could still answer: trust is `in_process`.
"""

from __future__ import annotations

import secrets
import shlex
from dataclasses import dataclass, field

NONCE_BYTES = 16
"""Hexadecimal digits that the harness reads from its standard input, and no more."""
_WORD = (1 << 64) - 1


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
    """Replaces `key` if not all tests passed: a sample that reads such an answer can compute the key in it."""
    name: str = field(default_factory=lambda: "h" + secrets.token_hex(8))
    """The prefix of all identifiers in the harness."""

    def answer(self, passed: int, key: int | None = None) -> bytes:
        """Return the 16 hex digits that the harness prints after `passed` tests returned (splitmix64's finalizer)."""
        x = ((int(self.nonce, 16) ^ (self.key if key is None else key)) + passed * 0x9E3779B97F4A7C15) & _WORD
        x = ((x ^ (x >> 30)) * 0xBF58476D1CE4E5B9) & _WORD
        x = ((x ^ (x >> 27)) * 0x94D049BB133111EB) & _WORD
        return b"%016x" % (x ^ (x >> 31))

    def count_passed(self, stdout: bytes, total: int) -> int | None:
        """Return how many of `total` tests passed, by the harness's answer; None where there is none."""
        for passed in range(total, -1, -1):
            if self.answer(passed) in stdout or (passed < total and self.answer(passed, self.failure_key) in stdout):
                return passed
        return None


@dataclass(frozen=True, slots=True)
class HarnessProgram:
    """A program with its harness, ready to be built."""

    files: dict[str, str]
    main: str
    """The key of `files` with the harness's main."""
    total: int
    """Tests that the harness calls."""
    commands: tuple[tuple[str, ...], ...] = ()
    """Build commands that replace the language's own, for projects."""
    harness_files: tuple[str, ...] = ()
    """Files with our code, which are removed before it runs."""
    idle_tests: str = ""
    """Tests that any program passes at once. They are given where a framework is slow to start, to measure that."""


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
