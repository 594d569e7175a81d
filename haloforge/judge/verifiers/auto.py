"""`auto`: detects an answer's language, and judges it with that language's verifier."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from haloforge.core.records import NO_CODE, UNKNOWN, Answer, Task, VerifyResult
from haloforge.judge.answers import extract
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.kinds.answer.mathematics import MathVerifier, has_final_answer
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.project.verifier import NOT_SPLIT
from haloforge.judge.kinds.python.verifier import SPLIT, PythonTests, has_python_tests
from haloforge.judge.kinds.sql.verifier import SqlVerifier, is_sql_task
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier, read_parser_versions
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE
from haloforge.judge.verifiers.trial import assemble_answer

_ALWAYS_SPLIT_KINDS = ("stdio", "compile_only", "answers", "sql", "line_repair")
"""The kinds of tests that never run in the answer's process."""


class _PythonTests(PythonTests):
    name = "auto"  # shown in error messages


class MultiLanguageVerifier(ProgramVerifier):
    """`auto`: judges any language. It is taken from the row, else from the code fence, the tests or the code itself.

    Special tasks are delegated: Python tests to `asserts`, `unittest` or `pytest`, a task with an expected final answer
    to `math`, one with a database to `sql`, and one with a broken line to `line_repair`. PowerShell is only parsed.
    """

    name = "auto"
    rows = EVERY_LANGUAGE

    def __init__(
        self, max_workers: int = 8, *, trust: str = "auto", python_packages: Sequence[str] = (), **common: Any
    ) -> None:
        """
        Args:
            trust, python_packages: see PythonTests.
            common: see ProgramVerifier.
        """
        super().__init__(max_workers, **common)
        self.take_packages(python_packages)

        # The delegates share this verifier's sandbox slots and limits.
        sandbox_settings = {name: getattr(self, name) for name in ("max_workers", "mounts", "allow_weak", "turns")}
        limits: dict[str, Any] = {"cpu_s": self.cpu_s, "memory_mb": self.memory_mb}
        reference_limits: dict[str, Any] = {
            "reference_multiple": self.reference_multiple,
            "reference_floor_s": self.reference_floor_s,
        }

        self._powershell = PowerShellVerifier(**sandbox_settings)
        self._line_repair = LineRepairVerifier(compile_cpu_s=self.compile_cpu_s, **sandbox_settings)
        self._math = MathVerifier(**sandbox_settings, **limits)
        self._sql = SqlVerifier(**sandbox_settings, **limits, **reference_limits)
        self._python = _PythonTests(
            trust=trust, python_packages=python_packages, **sandbox_settings, **limits, **reference_limits
        )

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        if task.repair:
            return self._line_repair.judge(answer)
        if is_sql_task(task):
            return self._sql.judge(answer)
        if has_final_answer(task):
            return self._math.judge(answer)
        if has_python_tests(task):
            return self._python.judge(answer)

        language = extract.parse_language(task.language) if task.names_language else assemble_answer(answer).language
        if language == "powershell":
            return self._judge_powershell(answer)
        return super().judge(answer)

    def _judge_powershell(self, answer: Answer) -> VerifyResult:
        result = self._powershell.judge(answer)

        # An answer must not escape its verdict by choosing a language that cannot be judged here.
        answer_chose_language = not answer.task.names_language
        if result.status == UNKNOWN and answer_chose_language:
            return replace(result, status=NO_CODE, reward=0.0)
        return result

    def check(self, prompts: Sequence[Task]) -> None:
        self._math.check([task for task in prompts if has_final_answer(task)])
        self._sql.check([task for task in prompts if is_sql_task(task)])

        programs = [task for task in prompts if not (has_final_answer(task) or is_sql_task(task) or task.repair)]
        with_python_tests = [task for task in programs if has_python_tests(task)]
        if with_python_tests:
            self._python.check(with_python_tests)
        super().check([task for task in programs if not has_python_tests(task)])
        self._powershell.check([task for task in programs if languages_of([task]) == ["powershell"]])

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        if self._python.trust != SPLIT:
            return super().untrusted(prompts)

        python_reasons = iter(self._python.untrusted([task for task in prompts if has_python_tests(task)]))
        reasons = []
        for task in prompts:
            if has_python_tests(task):
                reasons.append(next(python_reasons))
            elif task.tests_kind in _ALWAYS_SPLIT_KINDS:
                reasons.append("")
            elif task.place:
                reasons.append(NOT_SPLIT)
            else:
                reasons.append("tests in its language share the answer's process")
        return reasons

    def prepare(self, languages: Sequence[str] = ()) -> str:
        parsed = {name: extract.parse_language(name) for name in languages}
        if "python" in parsed.values():
            self._python.prepare()

        powershell_names = [name for name in languages if parsed[name] == "powershell"]
        if powershell_names:
            self._powershell.prepare(powershell_names)
        return super().prepare([name for name in languages if parsed[name] not in ("powershell", "sql")])

    def required_tools(self, language: str) -> tuple[str, ...]:
        parsed = extract.parse_language(language)
        if parsed == "powershell":
            return self._powershell.required_tools(language)
        if parsed == "sql":
            return ()
        return super().required_tools(language)

    def fingerprint(self) -> dict[str, Any] | None:
        base_fingerprint = super().fingerprint()
        python = self._python.fingerprint()
        if not base_fingerprint or not python:
            return None
        return {
            **base_fingerprint,
            "powershell": read_parser_versions(),
            "python": python,
            "math": self._math.fingerprint(),
            "sql": self._sql.fingerprint(),
        }

    def cleanup(self) -> None:
        self._powershell.cleanup()
        self._python.cleanup()
        self._sql.cleanup()
        super().cleanup()
