"""`subprocess`: runs the user's command on the answer's file, in a sandbox. Exit status 0 is success."""

from __future__ import annotations

import re
import shlex
import shutil
from collections.abc import Sequence
from functools import cached_property
from typing import Any

from haloforge.core import records as r
from haloforge.core.errors import BadInput, MissingTool, SandboxFault
from haloforge.core.records import Answer, VerifyResult
from haloforge.judge.answers.assemble import SOURCE_FILES
from haloforge.judge.sandbox import Limits
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.base import Verifier, classify_ending, make_printable
from haloforge.judge.verifiers.limits import compute_wall_limit_s, retry_if_idle
from haloforge.judge.verifiers.toolchain import Tool, find_python_tool, is_readable, is_visible
from haloforge.judge.verifiers.trial import Trial, assemble_answer

FILE_MARK = "{file}"


class SubprocessVerifier(Verifier):
    """Reward 1.0 for exit status 0, else 0.0.

    The command should only inspect the sample, as a linter does. To run samples, use the other verifiers: a sample's
    own exit status cannot be trusted.
    """

    name = "subprocess"

    def __init__(
        self,
        command: str = "",
        max_workers: int = 8,
        *,
        file_name: str | None = None,
        timeout: float = 60.0,
        **common: Any,
    ) -> None:
        """
        Args:
            command: for `sh -c` in the sandbox's folder; {file} is the answer's file.
            file_name: what that file is called; default: by language (main.cpp, main.py, …).
            timeout: CPU seconds; `cpu_s` has no effect.
            common: see Verifier.

        Raises:
            BadInput: no command, or one without {file}.
        """
        super().__init__(max_workers, **{**common, "timeout": timeout})
        if FILE_MARK not in command:
            raise BadInput(
                f"subprocess: command is {command!r}; it must contain {FILE_MARK}, for example 'cppcheck {FILE_MARK}'"
            )
        self.command = command
        self.file_name = file_name

    @cached_property
    def _program(self) -> Tool:
        """The command's program. If it is in a Python environment, that comes with the folders to mount."""
        first_word = self.command.split()[0]
        path = shutil.which(first_word) or first_word
        tool = None if is_visible(path) else find_python_tool(path)
        return tool if tool and is_readable(tool) else Tool(first_word)

    def shown(self) -> tuple[str, ...]:
        return (*self.mounts, *self._program.folders)

    def prepare(self, languages: Sequence[str] = ()) -> str:
        """See Verifier.prepare. Also raises MissingTool if sandboxes cannot see the command's program."""
        level = super().prepare(languages)
        if error := self._explain_missing_program():
            raise MissingTool(error)
        return level

    def _explain_missing_program(self) -> str:
        """Return an error if a sandbox's shell cannot find the command's first word; else ""."""
        word = self._program.path
        if not re.fullmatch(r"[\w./+][\w./+-]*", word):
            return ""  # the command does not start with a program, but for example with an assignment or a parenthesis
        if self.run(["/bin/sh", "-c", f"command -v {word}"]).exit_code in (0, None):
            return ""
        return (
            f"verifier subprocess: its command begins with {word}, which the sandbox does not have; install it under "
            "/usr, or name its folder in verifier.mounts and call it by its path"
        )

    def judge(self, answer: Answer) -> VerifyResult:
        program = assemble_answer(answer)
        if not program.code.strip():
            return VerifyResult(False, 0.0, "the answer has no code", status=r.NO_CODE, trust="custom")

        name = self.file_name or SOURCE_FILES.get(program.language or "", "answer.txt")
        limits = Limits(cpu_s=self.cpu_s, wall_s=compute_wall_limit_s(self.cpu_s), memory_bytes=self.memory_mb << 20)
        with self.box({name: program.code}, limits) as sandbox:
            command = self.command.lstrip().replace(self.command.split()[0], self._program.path, 1)
            argv = ["/bin/sh", "-c", command.replace(FILE_MARK, shlex.quote(name))]
            outcome = retry_if_idle(lambda: sandbox.run(argv))
        cannot_run = outcome.exit_code in (126, 127)  # the shell's codes; a sample may use them too
        error = self._explain_missing_program() if cannot_run else ""
        if error:
            raise SandboxFault(error)

        trial = Trial(answer.task, program, total=1, cpu_s=outcome.cpu_s, trust="custom", level=outcome.level)
        status, details = classify_ending(outcome, limits)
        if status:
            trial.end(r.TESTS_FAILED if status == r.RUNTIME_ERROR else status, details)
            trial.error = make_printable(outcome.stderr or outcome.stdout) or None
            trial.metadata = {"ended_by": outcome.ended_by} if outcome.ended_by else {}
        else:
            trial.end(r.PASSED, "the command ended with exit code 0")
            trial.passed = 1
        return trial.result(rewards.tests)
