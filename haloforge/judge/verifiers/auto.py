"""`auto`: whichever language an answer is in, judged by that language's own verifier."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from haloforge.core.records import NO_CODE, UNKNOWN, Answer, Task, VerifyResult
from haloforge.judge.answers import extract
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier, read_parser_versions
from haloforge.judge.languages.python.verifier import SPLIT, PythonTests, has_python_tests
from haloforge.judge.languages.sql.verifier import SqlVerifier, is_sql_task
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE
from haloforge.judge.verifiers.line_repair import LineRepairVerifier
from haloforge.judge.verifiers.mathematics import MathVerifier, has_final_answer
from haloforge.judge.verifiers.programs import ProgramVerifier
from haloforge.judge.verifiers.projects.verifier import NOT_SPLIT
from haloforge.judge.verifiers.trial import assemble_answer


class _PythonTests(PythonTests):
    name = "auto"  # shown in error messages


class MultiLanguageVerifier(ProgramVerifier):
    """`auto`: judges any language, taken from the row, else from the fence, the tests or the content.

    Python tests are judged as the verifiers `asserts`, `unittest` and `pytest` do, whichever the tests are. PowerShell
    is only parsed. A task with an expected answer in place of tests is judged as `math` does, a task with a
    database as `sql` does, and one with a broken line as `line_repair` does.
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
        shared = {name: getattr(self, name) for name in ("max_workers", "mounts", "allow_weak", "turns")}
        self._powershell = PowerShellVerifier(**shared)
        self._line_repair = LineRepairVerifier(compile_cpu_s=self.compile_cpu_s, **shared)
        shared |= {"cpu_s": self.cpu_s, "memory_mb": self.memory_mb}
        self._math = MathVerifier(**shared)
        shared |= {"reference_multiple": self.reference_multiple, "reference_floor_s": self.reference_floor_s}
        self._sql = SqlVerifier(**shared)
        self._python = _PythonTests(trust=trust, python_packages=python_packages, **shared)

    def judge(self, answer: Answer) -> VerifyResult:
        if answer.task.repair:
            return self._line_repair.judge(answer)
        if is_sql_task(answer.task):
            return self._sql.judge(answer)
        if has_final_answer(answer.task):
            return self._math.judge(answer)
        if has_python_tests(answer.task):
            return self._python.judge(answer)
        task = answer.task
        language = extract.parse_language(task.language) if task.names_language else assemble_answer(answer).language
        if language == "powershell":
            result = self._powershell.judge(answer)
            is_own_choice = result.status == UNKNOWN and not answer.task.names_language
            return replace(result, status=NO_CODE, reward=0.0) if is_own_choice else result
        return super().judge(answer)

    def check(self, prompts: Sequence[Task]) -> None:
        self._math.check([task for task in prompts if has_final_answer(task)])
        self._sql.check([task for task in prompts if is_sql_task(task)])
        prompts = [task for task in prompts if not (has_final_answer(task) or is_sql_task(task) or task.repair)]
        if python := [task for task in prompts if has_python_tests(task)]:
            self._python.check(python)
        super().check([task for task in prompts if not has_python_tests(task)])
        self._powershell.check([task for task in prompts if languages_of([task]) == ["powershell"]])

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        if self._python.trust != SPLIT:
            return super().untrusted(prompts)
        python = iter(self._python.untrusted([task for task in prompts if has_python_tests(task)]))
        return [
            next(python) if has_python_tests(task)
            else "" if task.tests_kind in ("stdio", "compile_only", "answers", "sql", "line_repair")
            else NOT_SPLIT if task.place
            else "tests in its language share the answer's process"
            for task in prompts
        ]  # fmt: skip

    def prepare(self, languages: Sequence[str] = ()) -> str:
        parsed = {name: extract.parse_language(name) for name in languages}
        if "python" in parsed.values():
            self._python.prepare()
        if known := [name for name in languages if parsed[name] == "powershell"]:
            self._powershell.prepare(known)
        return super().prepare([name for name in languages if parsed[name] not in ("powershell", "sql")])

    def required_tools(self, language: str) -> tuple[str, ...]:
        if extract.parse_language(language) == "powershell":
            return self._powershell.required_tools(language)
        return () if extract.parse_language(language) == "sql" else super().required_tools(language)

    def fingerprint(self) -> dict[str, Any] | None:
        found, python = super().fingerprint(), self._python.fingerprint()
        others = {"powershell": read_parser_versions(), "python": python, "math": self._math.fingerprint()}
        others["sql"] = self._sql.fingerprint()
        return found | others if found and python else None

    def cleanup(self) -> None:
        self._powershell.cleanup()
        self._python.cleanup()
        self._sql.cleanup()
        super().cleanup()
