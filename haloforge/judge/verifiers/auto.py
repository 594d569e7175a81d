"""`auto`: judges a task with the verifier of its kind, or else builds the answer in the language that it detects."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from haloforge.core.records import NO_CODE, UNKNOWN, Answer, Task, VerifyResult
from haloforge.judge.answers.detect import languages_of, parse_language, parse_other_language
from haloforge.judge.kinds import get_kind, list_kinds
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.record import Kind
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier, read_parser_versions
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.verifiers.arguments import list_parameters
from haloforge.judge.verifiers.base import Verifier
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE
from haloforge.judge.verifiers.trial import assemble_answer

_SHARED_SETTINGS = (
    "max_workers", "mounts", "allow_weak", "turns", "cpu_s", "compile_cpu_s", "memory_mb", "reference_multiple",
    "reference_floor_s", "trust",
)  # fmt: skip
"""The delegates share these with `auto`, and through `turns` also its sandbox slots."""


def make_delegate(kind: Kind, settings: Mapping[str, Any]) -> Verifier | None:
    """Create the kind's own verifier, with those of the settings that it takes. None if the kind has none."""
    verifier_class = kind.find_verifier()
    if verifier_class is None:
        return None
    taken = {*list_parameters(verifier_class), "turns"}
    return verifier_class(**{name: value for name, value in settings.items() if name in taken})


class MultiLanguageVerifier(ProgramVerifier):
    """`auto`: judges any language. It is taken from the row, else from the code fence, the tests or the code itself.

    Special tasks are delegated: Python tests to `asserts`, `unittest` or `pytest`, a task with an expected final answer
    to `math`, one with a database to `sql`, and one with a broken line to `line_repair`. PowerShell is only parsed.
    """

    name = "auto"
    rows = EVERY_LANGUAGE

    def __init__(
        self,
        max_workers: int = 8,
        *,
        trust: str = "auto",
        python_packages: Sequence[str] = (),
        python: str | None = None,
        languages: Mapping[str, Any] | None = None,
        **common: Any,
    ) -> None:
        """
        Args:
            trust, python_packages, python: see PythonTests.
            languages: the user's own languages, as in the setting of that name.
            common: see ProgramVerifier.
        """
        super().__init__(max_workers, **common)
        self.take_libraries(Libraries(tuple(python_packages), python))
        self.take_languages(languages)
        self.trust = trust

        settings = {name: getattr(self, name) for name in _SHARED_SETTINGS}
        settings |= {"python_packages": python_packages, "python": python}
        self._delegates = {
            kind: delegate for kind in list_kinds().values() if (delegate := make_delegate(kind, settings))
        }
        self._powershell = PowerShellVerifier(
            self.max_workers, mounts=self.mounts, allow_weak=self.allow_weak, turns=self.turns
        )

    def _find_delegate(self, task: Task) -> Verifier | None:
        if get_kind(task).is_code and parse_other_language(task.language) in self.own_languages:
            return None
        return next((delegate for kind, delegate in self._delegates.items() if kind.claims(task)), None)

    def judge(self, answer: Answer) -> VerifyResult:
        task = answer.task
        if delegate := self._find_delegate(task):
            return delegate.judge(answer)

        language = parse_language(task.language) if task.names_language else assemble_answer(answer).language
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

    def _group_by_delegate(self, tasks: Sequence[Task]) -> dict[Verifier | None, list[Task]]:
        groups: dict[Verifier | None, list[Task]] = {}
        for task in tasks:
            groups.setdefault(self._find_delegate(task), []).append(task)
        return groups

    def check(self, prompts: Sequence[Task]) -> None:
        groups = self._group_by_delegate(prompts)
        for delegate in self._delegates.values():
            if delegate in groups:
                delegate.check(groups[delegate])

        programs = groups.get(None, [])
        super().check(programs)
        self._powershell.check([task for task in programs if languages_of([task]) == ["powershell"]])

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        if self.trust != "split":
            return super().untrusted(prompts)

        reasons = {
            delegate: iter(delegate.untrusted(tasks) if delegate else [get_kind(task).why_not_split for task in tasks])
            for delegate, tasks in self._group_by_delegate(prompts).items()
        }
        return [next(reasons[self._find_delegate(task)]) for task in prompts]

    def prepare(self, languages: Sequence[str] = ()) -> str:
        parsed = {name: parse_language(name) for name in languages}
        for kind, delegate in self._delegates.items():
            if kind.language in parsed.values():
                delegate.prepare()

        powershell_names = [name for name in languages if parsed[name] == "powershell"]
        if powershell_names:
            self._powershell.prepare(powershell_names)
        return super().prepare([name for name in languages if name not in powershell_names and self._is_built(name)])

    def required_tools(self, language: str) -> tuple[str, ...]:
        if parse_language(language) == "powershell":
            return self._powershell.required_tools(language)
        return super().required_tools(language) if self._is_built(language) else ()

    def _is_built(self, language: str) -> bool:
        """Whether the language needs a toolchain. One that only a delegate runs needs none."""
        parsed = parse_language(language)
        return parsed in self.rows or all(kind.language != parsed for kind in self._delegates)

    def fingerprint(self) -> dict[str, Any] | None:
        own = super().fingerprint()
        if not own:
            return None
        delegates = {
            kind.language or delegate.name: delegate.fingerprint() for kind, delegate in self._delegates.items()
        }
        return {**own, "powershell": read_parser_versions(), **delegates}

    def cleanup(self) -> None:
        for verifier in (self._powershell, *self._delegates.values()):
            verifier.cleanup()
        super().cleanup()
