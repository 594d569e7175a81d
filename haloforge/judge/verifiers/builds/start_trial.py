"""Finds a user's language that cannot start in the sandbox, where every answer would be blamed for it.

No right program in it is known, so its commands get an empty one. A sound tool may reject that, so a failure alone
shows nothing. It counts if the system says that something is missing, or if the tool never looked at the program.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial

from haloforge.core.errors import MissingTool
from haloforge.judge.sandbox import Limits, Outcome, Sandbox
from haloforge.judge.verifiers.base import make_printable
from haloforge.judge.verifiers.builds import Unit, run_in_sandbox
from haloforge.judge.verifiers.builds.builder import OpenSandbox, open_build_sandbox
from haloforge.judge.verifiers.builds.own_languages import OwnLanguage
from haloforge.judge.verifiers.toolchain import find_tool_path

_CANNOT_START = (126, 127)
"""The exit codes if a program, its interpreter or a shared library is missing or may not be run."""
_NO_SUCH_COMMAND = re.compile(rb"^\S+: (?:line )?\d+: (?!\./)\S+: (?:command )?not found$", re.M)
"""Matches a shell's message. Inside a pipe, its exit code is lost."""
_NO_SUCH_FILE = b"no such file or directory"
_STACK_TRACE_LINE = re.compile(rb"^(?:Traceback |[ \t]).*\n", re.M)
_MAX_MESSAGE_CHARACTERS = 300


class StartTrial:
    """Runs the commands of one language on an empty program."""

    def __init__(self, language: OwnLanguage, open_sandbox: OpenSandbox, limits: Limits) -> None:
        self._language = language
        self._open_sandbox = open_sandbox
        self._limits = limits
        self._build = language.row.build(Unit(language.file, {language.file: ""}))

    def require_start(self, stdin: bytes | None = None) -> None:
        """Raise MissingTool if a command cannot start.

        Args:
            stdin: the input of a case. Without one only missing tools are found, since a sound interpreter may fail on
                its input before it looks at the program.
        """
        with self._open(self._build.files, self._open_sandbox) as opened:
            for command in (*self._build.commands, self._build.run):
                is_tool = os.path.isabs(command[0])
                can_be_judged = is_tool and stdin is not None and _has_its_file(opened, command)
                outcome = run_in_sandbox(opened, command, stdin or b"")
                if is_tool and (outcome.exit_code in _CANNOT_START or _NO_SUCH_COMMAND.search(outcome.stderr)):
                    raise self._make_error(command, outcome)
                if can_be_judged and self._fails_by_itself(opened, command, stdin or b"", outcome):
                    raise self._make_error(command, outcome)
                if not outcome.ok:  # an empty program need not build, and then there is nothing to run
                    break

    def _open(self, files: Mapping[str, str | bytes], open_sandbox: OpenSandbox) -> AbstractContextManager[Sandbox]:
        return open_build_sandbox(self._language.row, self._build, files, open_sandbox, self._limits)

    def _fails_by_itself(self, opened: Sandbox, command: Sequence[str], stdin: bytes, outcome: Outcome) -> bool:
        """Whether a command lacks a file, or complains in the same way when there is no program at all."""
        complaint = _read_complaint(outcome)
        if not complaint or outcome.ended_by:
            return False
        if not outcome.ok and _NO_SUCH_FILE in complaint.lower():
            return True

        with self._open({}, partial(self._open_sandbox, beside=opened)) as empty_sandbox:
            return _read_complaint(run_in_sandbox(empty_sandbox, command, stdin)) == complaint

    def _make_error(self, command: Sequence[str], outcome: Outcome) -> MissingTool:
        name = self._language.name
        message = make_printable(_STACK_TRACE_LINE.sub(b"", _read_complaint(outcome)), _MAX_MESSAGE_CHARACTERS)
        return MissingTool(
            f"language {name}: {command[0]} does not start in the sandbox ({message}); the sandbox sees only /usr, the "
            f"tool itself and languages.{name}.mounts, so install what it lacks, or add the folders that it needs there"
        )


def _has_its_file(opened: Sandbox, command: Sequence[str]) -> bool:
    """Whether the command names a file that is there. The build of an empty program may have made none."""
    names = os.fsdecode(opened.run([find_tool_path("ls")]).stdout).splitlines()
    return any(name in word for name in names for word in command[1:])


def _read_complaint(outcome: Outcome) -> bytes:
    """Return a run's error message. Some tools print theirs to standard output."""
    return outcome.stderr or (b"" if outcome.ok else outcome.stdout)
