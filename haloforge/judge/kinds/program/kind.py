"""The kinds whose answer is a program. They differ in where its tests are."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from haloforge.core.records import Case, Task
from haloforge.judge.kinds.record import Kind, Layout, Row
from haloforge.judge.tasks.strict import drop_missing, take, take_list


class CompileOnlyKind(Kind):
    name = "compile_only"
    layout = Layout.UNTESTED


class StdioKind(Kind):
    name = "stdio"
    keys = ("tests",)
    layout = Layout.OUTSIDE

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        cases = take_list(row, "tests", dict)
        return {"cases": tuple(Case(take(case, "input", str), take(case, "output", str)) for case in cases)}

    def write(self, task: Task) -> Row:
        cases = [{"input": case.stdin, "output": case.expected_stdout} for case in task.cases]
        return {"tests": cases} if cases else {}


class CodeTestsKind(Kind):
    """Tests that are code in the answer's language."""

    keys = ("tests", "expected_output", "files", "code_path", "cmd")
    why_not_split = "tests in its language share the answer's process"

    def __init__(self, name: str, layout: Layout) -> None:
        self.name = name
        self.layout = layout

    def read(self, row: Row, folder: Path) -> dict[str, Any]:
        return {
            "tests": take(row, "tests", str, ""),
            "tests_output": take(row, "expected_output", str, None),
            "files": take(row, "files", dict, {}),
            "code_path": take(row, "code_path", str, None),
            "cmd": take(row, "cmd", str, None),
        }

    def write(self, task: Task) -> Row:
        row = {
            "tests": task.tests or None,
            "expected_output": task.tests_output,
            "files": task.files or None,
            "code_path": task.code_path,
            "cmd": task.cmd,
        }
        return drop_missing(row)


KINDS = (
    StdioKind(),
    CompileOnlyKind(),
    CodeTestsKind("append_main", Layout.MAIN),
    CodeTestsKind("append_cfg_test", Layout.APPENDED),
    CodeTestsKind("go_test", Layout.TEST_FILE),
    CodeTestsKind("append_go_test", Layout.APPENDED),
    CodeTestsKind("files", Layout.PROJECT),
)
