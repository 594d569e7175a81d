"""Every verifier by its name, and whether one can judge some tasks on this machine.

The verifiers that are named after a compiler or a language differ only in their language rows, and are defined here.
"""

from __future__ import annotations

import builtins
import difflib
import sys
from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext, redirect_stdout, suppress
from typing import Any

from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.core.former_names import accept_former_names
from haloforge.core.records import Case, Checker, Prompt, Task, VerifyResult
from haloforge.core.secrecy import note_secrets
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.languages import get_title
from haloforge.judge.languages.powershell.verifier import PowerShellVerifier
from haloforge.judge.languages.python.verifier import (
    AssertsVerifier,
    HumanEvalVerifier,
    MBPPVerifier,
    PytestVerifier,
    UnittestVerifier,
)
from haloforge.judge.languages.sql.verifier import SqlVerifier
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import KeepUnread
from haloforge.judge.verifiers import custom
from haloforge.judge.verifiers.arguments import convert_arguments, list_parameters
from haloforge.judge.verifiers.auto import MultiLanguageVerifier
from haloforge.judge.verifiers.base import Verifier, format_reasons, verdict
from haloforge.judge.verifiers.builds.rows import LANGUAGE_ROWS
from haloforge.judge.verifiers.chained import ChainedVerifier
from haloforge.judge.verifiers.commands import SubprocessVerifier
from haloforge.judge.verifiers.execution import ExecutionVerifier
from haloforge.judge.verifiers.functions import RewardVerifier
from haloforge.judge.verifiers.line_repair import LineRepairVerifier
from haloforge.judge.verifiers.mathematics import MathVerifier
from haloforge.judge.verifiers.msvc import RemoteMSVCVerifier
from haloforge.judge.verifiers.programs import ProgramVerifier
from haloforge.judge.verifiers.projects.verifier import ProjectVerifier
from haloforge.judge.verifiers.rewards import RewardLevel
from haloforge.judge.verifiers.vision import VisionVerifier


class GCCVerifier(ProgramVerifier):
    """`gcc`: C with gcc, C++ with g++; runs the task's checks where it has them, else only builds.

    `metadata` has `language`, `warnings`, and where a limit decided: `ended_by` (`wall_limit`: the verdict is
    no property of the program, so don't cache it) and `timeout_s` (seconds by the clock in runs that hit a time limit).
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
    """`dotnet`: C# by the .NET SDK where it is installed, else by mono; `metadata["compiler"]` says by which."""

    name = "dotnet"
    rows = LANGUAGE_ROWS["dotnet"]


class MinGWVerifier(ProgramVerifier):
    """`mingw`: C and C++ for Windows; runs what it built where there is wine, else only builds."""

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
# Python has the verifiers of its tests, and `execution`.
VERIFIERS |= {name: make_verifier(name) for name in LANGUAGE_ROWS if name not in (*VERIFIERS, "python")}


COMMON_ARGUMENTS = (
    "max_workers", "cpu_s", "compile_cpu_s", "memory_mb", "mounts", "allow_weak", "slot", "reference_multiple",
    "reference_floor_s", "call_timeout_s",
)  # fmt: skip
"""Arguments that every verifier of a run is given; a class that has no use for one need not take it."""
_DEFAULT_ARGUMENTS = {
    "run_after_compile": False, "check_only": False, "warnings": "ignore", "trust": "auto", "python_packages": [],
}  # fmt: skip
"""Run-wide arguments with their defaults. At its default, an argument is dropped for classes that do not take it."""


def get_verifier(type: str, **args: Any) -> Verifier:
    """The verifier called `type`, or the user's class "package.module:Class" or "file.py:Class", built with `args`.

    Raises:
        BadInput: there is none of that name, it does not take these arguments, or its constructor fails.
    """
    note_secrets({"verifier.args": args})
    kind = kind_of(type)
    taken = list_parameters(kind)

    def is_dropped(name: str) -> bool:
        return name not in taken and (name in COMMON_ARGUMENTS or args[name] == _DEFAULT_ARGUMENTS.get(name, ...))

    own = kind.__module__.startswith("haloforge.")
    is_chain = kind is ChainedVerifier  # a chain hands all to its stages
    args = {name: value for name, value in args.items() if is_chain or not is_dropped(name)}
    strange = [name for name in args if name not in taken] if own and not is_chain else []
    if strange:
        near = difflib.get_close_matches(strange[0], taken, 1)
        raise BadInput(
            f"verifier {type} does not take {', '.join(map(repr, strange))}"
            f"{f'; did you mean {near[0]!r}?' if near else ''}; it takes {', '.join(sorted(taken))}"
        )
    args = convert_arguments(type, kind, args)
    try:
        with nullcontext() if own else redirect_stdout(sys.stderr):  # standard output may be for verdicts
            verifier = kind(**args)
    except HaloforgeError:
        raise
    except Exception as e:
        if own:
            raise
        what = "does not take these arguments" if isinstance(e, TypeError) else "fails in its __init__"
        raise BadInput(f"verifier {type} {what}: {builtins.type(e).__name__}: {e} (arguments: {args})") from e
    if not hasattr(verifier, "max_workers"):
        raise BadInput(f"verifier {type}: its __init__ does not call super().__init__(); add the call")
    return verifier


def kind_of(type: str) -> builtins.type[Verifier]:
    """Return the class for a name. Raises BadInput where there is none, or it is no verifier."""
    if type in VERIFIERS:
        return VERIFIERS[type]
    if custom.is_custom(type):
        return custom.find_class(type)
    near = difflib.get_close_matches(type, VERIFIERS, 1)
    raise BadInput(
        f"there is no verifier {type!r}{f'; did you mean {near[0]!r}?' if near else ''}; choose one of "
        f"{', '.join(VERIFIERS)}, or name a class or a function as package.module:name or file.py:name"
    )


def is_users_own(verifier: Verifier) -> bool:
    """Whether the verifier, or a stage of a chain, is a class of the user's, which may read any field of a row."""
    if isinstance(verifier, ChainedVerifier):
        return any(map(is_users_own, verifier.stages))
    return type(verifier) not in VERIFIERS.values()


def choose_unread(type: str, args: Mapping[str, Any]) -> KeepUnread:
    """Decide how much of a row haloforge leaves to the verifier called `type`. Raises what `kind_of` does."""
    if not custom.names_users_own(type, args):
        return False
    return "all" if issubclass(kind_of(type), RewardVerifier) else True


@accept_former_names(prompts="tasks")
def check_ready(
    type: str, args: dict[str, Any], tasks: Sequence[Task], drop_untrusted: bool = False, bad: BadRows | None = None
) -> dict[str, str]:
    """Run `check_tasks` with the verifier called `type`. Also raises BadInput for a bad name or arguments."""
    return check_tasks(get_verifier(type, **args), tasks, drop_untrusted, bad=bad)


@accept_former_names(prompts="tasks")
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
        drop_untrusted: leave out, instead of refusing, those that cannot be judged with the trust that is wanted.
        languages: those whose tools are needed, if not all that the tasks may be answered in.
        bad: gets all tasks that the verifier refuses, unless it refuses every one, and may leave them out. It always
            leaves out mined tasks whose reference fails since their environment has changed.

    Returns:
        Id → reason of what is left out.

    Raises:
        BadInput: a language that it cannot judge, a task whose cases it needs.
        MissingTool: no sandbox holds here, or a compiler is absent.
    """
    if (unread := next((p for p in tasks if p.origin.unread_tests), None)) and not is_users_own(verifier):
        raise BadInput(format_reasons({unread.id: unread.origin.unread_tests}))
    reasons = {p.id: why for p, why in zip(tasks, verifier.untrusted(tasks), strict=True) if why}
    if reasons and not drop_untrusted:
        raise BadInput(
            f"with verifier.trust: split, answers to these cannot be judged: {format_reasons(reasons)}\n"
            "leave them out with --drop-untrusted (verifier.drop_untrusted: true), or use verifier.trust: auto"
        )
    tasks = [task for task in tasks if task.id not in reasons]
    try:
        verifier.check(tasks)
    except BadInput:
        if bad is None or len(refused := _find_refused(verifier, tasks, bad)) in (0, len(tasks)):
            raise
        bad.settle({f"task {id_}": reason for id_, reason in refused.items()})
        reasons |= refused
        tasks = [task for task in tasks if task.id not in refused]
    for language in languages_of(task for task in tasks if task.place):
        with suppress(MissingTool):  # a mined project brings its own tools, but the verifier must know its language
            verifier.required_tools(language)
    verifier.prepare(languages_of(task for task in tasks if not task.place) if languages is None else languages)
    return reasons if bad is None or is_users_own(verifier) else reasons | _drop_outdated(verifier, tasks, bad)


def _drop_outdated(verifier: Verifier, tasks: Sequence[Task], bad: BadRows) -> dict[str, str]:
    """Drop outdated mined tasks, and return id → reason. Raises MissingTool if no task is left."""
    with closing(ProjectVerifier(verifier)) as projects:
        outdated = projects.find_outdated(tasks)
    if outdated and len(outdated) == len(tasks):
        raise MissingTool(f"no task holds any more: {next(iter(outdated.values()))}")
    bad.leave_out({f"task {id_}": reason for id_, reason in outdated.items()})
    return outdated


def _find_refused(verifier: Verifier, tasks: Sequence[Task], bad: BadRows) -> dict[str, str]:
    """Return id → reason for each task that `verifier.check` refuses, found by halving."""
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
    "Prompt",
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
