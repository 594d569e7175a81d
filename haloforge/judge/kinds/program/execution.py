"""`execution`: programs in any language, judged by what they print."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import PASSED, Answer, Case, Task, VerifyResult
from haloforge.judge import compare
from haloforge.judge.importers.guesses.checks import import_case
from haloforge.judge.kinds.program.running import ProgramTrial
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.sandbox import Sandbox
from haloforge.judge.verifiers import rewards
from haloforge.judge.verifiers.builds import Language
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE


class ExecutionVerifier(ProgramVerifier):
    """`execution`: runs stdin/stdout cases and gives partial credit. A task without cases is `unknown`."""

    name = "execution"
    rows = EVERY_LANGUAGE

    def __init__(
        self,
        max_workers: int = 8,
        *,
        test_cases: Sequence[Case | Mapping[str, str]] = (),
        mode: str | None = None,
        python_packages: Sequence[str] = (),
        python: str | None = None,
        languages: Mapping[str, Any] | None = None,
        **common: Any,
    ) -> None:
        """
        Args:
            test_cases: default cases for tasks that have none, as in a prompts file ({"input": …, "output": …}).
            mode: exact | contains | regex | numeric (docs/reference/tasks.md): how outputs are compared
                unless the task specifies it. None: word by word in each line.
            python_packages: the pip names of packages that Python programs may import besides the standard library.
            python: a virtual or conda environment, or a project with one, in which they run instead.
            languages: the user's own languages, as in the setting of that name.
            common: see Verifier.
        """
        super().__init__(max_workers, **common)
        self.take_libraries(Libraries(tuple(python_packages), python))
        self.take_languages(languages)

        if self.warn or self.run_after_compile or self.check_only:
            raise BadInput(
                "warnings, run_after_compile and check_only are for programs without test cases; the verifier "
                "execution always has test cases: leave them out"
            )
        if mode is not None and mode not in compare.COMPARE_MODES:
            raise BadInput(f"verifier execution: mode is {mode!r}; expected one of {', '.join(compare.COMPARE_MODES)}")

        self.compare = compare.COMPARE_MODES[mode] if mode else None
        self.test_cases = tuple(
            case if isinstance(case, Case) else Case(*import_case(case, index).values())
            for index, case in enumerate(test_cases, 1)
        )

    def rule(self, task: Task) -> compare.CompareRule:
        return compare.find_rule(task, self.compare)

    def cases(self, task: Task) -> Sequence[Case] | None:
        cases = task.cases or self.test_cases
        if cases:
            return cases
        return () if task.has_checks else None

    def reward(self, status: str, passed: int, total: int) -> float | None:
        return rewards.execution(status, passed, total)


class OutputRunner(ExecutionVerifier):
    """Runs programs in the sandbox, and collects their outputs instead of comparing them."""

    name = "runner"

    def outputs(self, program: str, language: str | None, inputs: Sequence[str], cpu_s: float) -> list[bytes]:
        """Return the program's output for each input; the list is shorter if it fails, hangs or does not compile."""
        task = Task("", "", language, tuple(Case(text, "") for text in inputs), time_limit_s=cpu_s)
        trial = self._tried(Answer(program, task, as_it_stands=True))
        outputs: list[bytes] = trial.metadata.get("outputs", [])
        return outputs if trial.status == PASSED else outputs[: trial.passed]

    def run_once(self, program: str, language: str | None, stdin: str) -> tuple[bytes, VerifyResult]:
        """Return what the program prints, also if it then fails, and a verdict that is `passed` if it does not."""
        task = Task("", "", language, (Case(stdin, ""),))
        result = self.judge_answer(Answer(program, task, as_it_stands=True))
        return result.metadata.get("printed", b""), result

    def _run(
        self, test_sandbox: Sandbox, language: Language, stdin: bytes, trial: ProgramTrial
    ) -> tuple[str, str, bytes]:
        status, details, stdout = super()._run(test_sandbox, language, stdin, trial)
        trial.metadata["printed"] = stdout
        return status, details, stdout

    def _compared(self, test_sandbox: Sandbox, case: Case, stdout: bytes, trial: ProgramTrial) -> tuple[str, str]:
        trial.metadata.setdefault("outputs", []).append(stdout)
        return "", ""
