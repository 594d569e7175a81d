"""The registry of verifiers by name, and the check whether a verifier can judge given tasks on this machine.

The verifiers that are named after a compiler or a language differ only in their language rows, and are defined here.
"""

from __future__ import annotations

import builtins
import difflib
import sys
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, redirect_stdout, suppress
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.core.records import Case, Checker, Task, VerifyResult
from haloforge.core.secrecy import note_secrets
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.importers.task_rows import KeepUnread
from haloforge.judge.kinds import get_kind, group_by_kind
from haloforge.judge.kinds.answer.mathematics.verifier import MathVerifier
from haloforge.judge.kinds.answer.vision import VisionVerifier
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier
from haloforge.judge.kinds.program.execution import ExecutionVerifier
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.python.verifier import (
    AssertsVerifier,
    HumanEvalVerifier,
    MBPPVerifier,
    PytestVerifier,
    UnittestVerifier,
)
from haloforge.judge.kinds.reward.verifier import RewardVerifier
from haloforge.judge.kinds.sql.verifier import SqlVerifier
from haloforge.judge.languages import get_title
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.arguments import convert_arguments, list_parameters
from haloforge.judge.verifiers.auto import MultiLanguageVerifier, make_delegate
from haloforge.judge.verifiers.base import Verifier, format_reasons, log, verdict
from haloforge.judge.verifiers.builds.rows import LANGUAGE_ROWS
from haloforge.judge.verifiers.chained import ChainedVerifier
from haloforge.judge.verifiers.commands import SubprocessVerifier
from haloforge.judge.verifiers.msvc import RemoteMSVCVerifier
from haloforge.judge.verifiers.rewards import RewardLevel


class GCCVerifier(ProgramVerifier):
    """`gcc`: C with gcc, C++ with g++; runs the task's checks where it has them, else only builds.

    `metadata` has `language` and `warnings`. If a limit was hit, it also has `ended_by` and `timeout_s` (the wall-clock
    seconds of the runs that timed out). A verdict with `ended_by: wall_limit` depends on load, and is not cached.
    """

    name = "gcc"
    rows = LANGUAGE_ROWS["gcc"]


class ClangVerifier(ProgramVerifier):
    """`clang`: as `gcc`, with clang and clang++."""

    name = "clang"
    rows = LANGUAGE_ROWS["clang"]


class RustVerifier(ProgramVerifier):
    """`rust`: one file, or a cargo project, with rustc."""

    name = "rust"
    rows = LANGUAGE_ROWS["rust"]


class GoVerifier(ProgramVerifier):
    """`go`: the go command's compiler and linker; tests are called as `go test` calls them."""

    name = "go"
    rows = LANGUAGE_ROWS["go"]


class DotNetVerifier(ProgramVerifier):
    """`dotnet`: C# with the .NET SDK if it is installed, else with mono. `metadata["compiler"]` says which."""

    name = "dotnet"
    rows = LANGUAGE_ROWS["dotnet"]


class MinGWVerifier(ProgramVerifier):
    """`mingw`: C and C++ for Windows. Programs are run with wine if it is installed, else only built."""

    name = "mingw"
    rows = LANGUAGE_ROWS["mingw"]


def make_verifier(toolchain: str) -> type[ProgramVerifier]:
    """Create the verifier class of a toolchain that has no class above."""
    rows = LANGUAGE_ROWS[toolchain]
    about = f"`{toolchain}`: {' and '.join(map(get_title, rows))}."
    members = {"name": toolchain, "rows": rows, "__doc__": about, "__module__": __name__}
    return type(f"{toolchain.title()}Verifier", (ProgramVerifier,), members)


VERIFIERS: dict[str, type[Verifier]] = {
    "gcc": GCCVerifier,
    "clang": ClangVerifier,
    "rust": RustVerifier,
    "go": GoVerifier,
    "dotnet": DotNetVerifier,
    "auto": MultiLanguageVerifier,
    "execution": ExecutionVerifier,
    "mingw": MinGWVerifier,
    "asserts": AssertsVerifier,
    "humaneval": HumanEvalVerifier,
    "mbpp": MBPPVerifier,
    "unittest": UnittestVerifier,
    "pytest": PytestVerifier,
    "msvc": RemoteMSVCVerifier,
    "powershell": PowerShellVerifier,
    "chain": ChainedVerifier,
    "subprocess": SubprocessVerifier,
    "math": MathVerifier,
    "sql": SqlVerifier,
    "line_repair": LineRepairVerifier,
    "vision": VisionVerifier,
}
# There is no verifier "python": Python is covered by asserts, unittest, pytest and `execution`.
VERIFIERS |= {name: make_verifier(name) for name in LANGUAGE_ROWS if name not in (*VERIFIERS, "python")}


COMMON_ARGUMENTS = (
    "max_workers", "cpu_s", "compile_cpu_s", "memory_mb", "mounts", "allow_weak", "reference_multiple",
    "reference_floor_s", "call_timeout_s", "languages",
)  # fmt: skip
"""Arguments that every verifier of a run is given; a class that has no use for one need not take it."""
_DEFAULT_ARGUMENTS = {
    "run_after_compile": False, "check_only": False, "warnings": "ignore", "trust": "auto", "python_packages": [],
    "python": None,
}  # fmt: skip
"""Run-wide arguments with their defaults. At its default, an argument is dropped for classes that do not take it."""


def get_verifier(type: str, **args: Any) -> Verifier:
    """The verifier called `type`, or the user's class "package.module:Class" or "file.py:Class", built with `args`.

    Raises:
        BadInput: there is none of that name, it does not take these arguments, or its constructor fails.
    """
    note_secrets({"verifier.args": args})
    kind = kind_of(type)
    parameters = list_parameters(kind)

    def is_dropped(name: str) -> bool:
        return name not in parameters and (name in COMMON_ARGUMENTS or args[name] == _DEFAULT_ARGUMENTS.get(name, ...))

    is_builtin = kind.__module__.startswith("haloforge.")
    is_chain = kind is ChainedVerifier  # a chain forwards all arguments to its stages
    if not is_chain:
        args = {name: value for name, value in args.items() if not is_dropped(name)}
        if is_builtin:
            _refuse_unknown_arguments(type, args, sorted(parameters))
    args = convert_arguments(type, kind, args)

    try:
        with nullcontext() if is_builtin else redirect_stdout(sys.stderr):  # standard output may be for verdicts
            verifier = kind(**args)
    except HaloforgeError:
        raise
    except Exception as e:
        if is_builtin:
            raise
        problem = "does not take these arguments" if isinstance(e, TypeError) else "fails in its __init__"
        raise BadInput(f"verifier {type} {problem}: {builtins.type(e).__name__}: {e} (arguments: {args})") from e
    if not hasattr(verifier, "max_workers"):
        raise BadInput(f"verifier {type}: its __init__ does not call super().__init__(); add the call")
    return verifier


def _refuse_unknown_arguments(type: str, args: Mapping[str, Any], parameters: Sequence[str]) -> None:
    unknown_names = [name for name in args if name not in parameters]
    if not unknown_names:
        return

    similar = difflib.get_close_matches(unknown_names[0], parameters, 1)
    hint = f"; did you mean {similar[0]!r}?" if similar else ""
    unknown = ", ".join(map(repr, unknown_names))
    raise BadInput(f"verifier {type} does not take {unknown}{hint}; it takes {', '.join(parameters)}")


def kind_of(type: str) -> builtins.type[Verifier]:
    """Return the class for a name. Raises BadInput where there is none, or it is no verifier."""
    if type in VERIFIERS:
        return VERIFIERS[type]
    if custom.is_custom(type):
        return custom.find_class(type)
    similar = difflib.get_close_matches(type, VERIFIERS, 1)
    raise BadInput(
        f"there is no verifier {type!r}{f'; did you mean {similar[0]!r}?' if similar else ''}; choose one of "
        f"{', '.join(VERIFIERS)}, or name a class or a function as package.module:name or file.py:name"
    )


def is_users_own(verifier: Verifier) -> bool:
    """Whether the verifier, or a stage of a chain, is a class of the user's, which may read any field of a row."""
    if isinstance(verifier, ChainedVerifier):
        return any(map(is_users_own, verifier.stages))
    return type(verifier) not in VERIFIERS.values()


def choose_unread(verifier: str | Verifier, args: Mapping[str, Any]) -> KeepUnread:
    """Decide which columns of a row go unparsed to a verifier, or to the one of that name, which is not built.

    Raises what `kind_of` does.
    """
    is_own = custom.names_users_own(verifier, args) if isinstance(verifier, str) else is_users_own(verifier)
    if not is_own:
        return False
    kind = kind_of(verifier) if isinstance(verifier, str) else type(verifier)
    return "all" if issubclass(kind, RewardVerifier) else True


def check_ready(
    type: str, args: dict[str, Any], tasks: Sequence[Task], drop_untrusted: bool = False, bad: BadRows | None = None
) -> dict[str, str]:
    """Run `check_tasks` with the verifier called `type`. Also raises BadInput for a bad name or arguments."""
    return check_tasks(get_verifier(type, **args), tasks, drop_untrusted, bad=bad)


def check_tasks(
    verifier: Verifier,
    tasks: Sequence[Task],
    drop_untrusted: bool = False,
    languages: Sequence[str] | None = None,
    bad: BadRows | None = None,
) -> dict[str, str]:
    """Check that this machine can judge answers to the tasks with this verifier, before anything is loaded.

    A task that names no language may be answered in C or C++, so it needs both compilers.

    Args:
        drop_untrusted: skip tasks that cannot be judged at the requested trust level, instead of raising.
        languages: the languages whose tools are needed. None: all in which the tasks may be answered.
        bad: is told about the tasks that the verifier refuses, and may skip them, unless every task is refused. With
            `bad`, mined tasks whose reference fails because their environment has changed are always skipped.

    Returns:
        Id → reason, for the skipped tasks.

    Raises:
        BadInput: the verifier cannot judge a task, for example because of its language or missing test cases.
        MissingTool: no sandbox works here, or a compiler is missing.
    """
    unparsed_task = next((task for task in tasks if task.origin.unread_tests), None)
    if unparsed_task and not is_users_own(verifier):
        raise BadInput(format_reasons({unparsed_task.id: unparsed_task.origin.unread_tests}))

    reasons = {task.id: reason for task, reason in zip(tasks, verifier.untrusted(tasks), strict=True) if reason}
    if reasons and not drop_untrusted:
        raise BadInput(
            f"with verifier.trust: split, answers to these cannot be judged: {format_reasons(reasons)}\n"
            "leave them out with --drop-untrusted (verifier.drop_untrusted: true), or use verifier.trust: auto"
        )
    tasks = [task for task in tasks if task.id not in reasons]

    try:
        verifier.check(tasks)
    except BadInput:
        if bad is None:
            raise
        refused = find_refused(verifier, tasks, bad)
        if not refused or len(refused) == len(tasks):
            raise
        bad.settle({f"task {id_}": reason for id_, reason in refused.items()})
        reasons |= refused
        tasks = [task for task in tasks if task.id not in refused]

    for language in languages_of(task for task in tasks if get_kind(task).has_environment):
        with suppress(MissingTool):  # a mined project brings its own tools, but the verifier must know its language
            verifier.required_tools(language)
    if languages is None:
        languages = languages_of(task for task in tasks if not get_kind(task).has_environment)
    verifier.prepare(languages)

    if bad is not None and not is_users_own(verifier):
        reasons |= _drop_outdated(verifier, tasks, bad)
    return reasons


def _drop_outdated(verifier: Verifier, tasks: Sequence[Task], bad: BadRows) -> dict[str, str]:
    """Drop outdated mined tasks, and return id → reason. Raises MissingTool if no task is left."""
    outdated: dict[str, str] = {}
    for kind, own_tasks in group_by_kind(tasks).items():
        outdated |= kind.find_outdated(own_tasks, verifier)
    if outdated and len(outdated) == len(tasks):
        raise MissingTool(f"no task holds any more: {next(iter(outdated.values()))}")
    bad.leave_out({f"task {id_}": reason for id_, reason in outdated.items()})
    return outdated


def find_unusable(tasks: Sequence[Task], **settings: Any) -> dict[str, str]:
    """Return id → reason for the tasks that teach nothing, as their kinds' verifiers find with these settings."""
    reasons: dict[str, str] = {}
    for kind, own_tasks in group_by_kind(tasks).items():
        if delegate := make_delegate(kind, settings):
            reasons |= delegate.find_unusable(own_tasks)
    return reasons


def drop_unusable(tasks: Sequence[Task], source: object, **settings: Any) -> list[Task]:
    """Return the tasks that can be trained on, and name the others in a warning. Raises BadInput if none can."""
    unusable = find_unusable(tasks, **settings)
    if unusable and len(unusable) == len(tasks):
        raise BadInput(f"no prompt of {source} can be trained on; {format_reasons(unusable)}")
    if unusable:
        log.warning("not trained on: %s", format_reasons(unusable))
    return [task for task in tasks if task.id not in unusable]


def find_refused(verifier: Verifier, tasks: Sequence[Task], bad: BadRows) -> dict[str, str]:
    """Return id → reason for each task that `verifier.check` refuses, found by bisection."""
    refused: dict[str, str] = {}
    parts = [tasks]
    while parts and not bad.is_enough(refused):
        part = parts.pop()
        try:
            verifier.check(part)
        except BadInput as e:
            if len(part) > 1:
                parts += [part[len(part) // 2 :], part[: len(part) // 2]]
            else:
                refused |= {task.id: str(e).replace("\n", "; ") for task in part}
    return refused


__all__ = [
    "VERIFIERS",
    "AssertsVerifier",
    "Case",
    "ChainedVerifier",
    "Checker",
    "ClangVerifier",
    "DotNetVerifier",
    "ExecutionVerifier",
    "GCCVerifier",
    "GoVerifier",
    "HumanEvalVerifier",
    "LineRepairVerifier",
    "MBPPVerifier",
    "MathVerifier",
    "MinGWVerifier",
    "MultiLanguageVerifier",
    "PowerShellVerifier",
    "PytestVerifier",
    "RemoteMSVCVerifier",
    "RewardLevel",
    "RustVerifier",
    "SubprocessVerifier",
    "Task",
    "UnittestVerifier",
    "Verifier",
    "VerifyResult",
    "VisionVerifier",
    "check_ready",
    "check_tasks",
    "get_verifier",
    "kind_of",
    "languages_of",
    "verdict",
]  # fmt: skip
