"""The kind `python`, whose verifier also takes the small projects in Python."""

from __future__ import annotations

from typing import TYPE_CHECKING

from haloforge.core.records import Task
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.kinds.program.kind import CodeTestsKind
from haloforge.judge.kinds.record import Layout

if TYPE_CHECKING:
    from haloforge.judge.verifiers.base import Verifier


class PythonKind(CodeTestsKind):
    language = "python"

    def find_verifier(self) -> type[Verifier]:
        from haloforge.judge.kinds.python.verifier import AutoTests

        return AutoTests

    def claims(self, task: Task) -> bool:
        if task.tests_kind == "files":
            return parse_language(task.language or "") == "python" or (task.code_path or "").endswith(".py")
        return super().claims(task)


KINDS = (PythonKind("python", Layout.APPENDED),)
