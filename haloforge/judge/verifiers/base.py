"""The base class of verifiers: it takes code and a task, and returns a verdict.

A failure that is not the answer's fault (a missing compiler, a sandbox that does not start) gives the status
`infra_error`. On a machine where no sandbox works at all, MissingTool is raised before any code runs.
"""

from __future__ import annotations

import inspect
import json
import logging
import os
import re
import signal
import sysconfig
import threading
import time
import traceback
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, nullcontext, suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, Self

from haloforge.core import records as r
from haloforge.core.cpus import count_cpus
from haloforge.core.errors import BadInput, HaloforgeError, MissingTool, SandboxFault
from haloforge.core.escapes import CONTROL_CHARACTER, quote_text
from haloforge.core.records import INFRA_ERROR, Answer, Task, VerifyResult
from haloforge.core.secrecy import hide_secrets
from haloforge.judge import sandbox
from haloforge.judge.answers import extract
from haloforge.judge.kinds import get_kind
from haloforge.judge.kinds.reward.contracts import wait_for
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.tasks.values import convert_types
from haloforge.judge.verifiers.limits import compute_wall_limit_s

log = logging.getLogger("haloforge")

NO_TASK = Task(id="", text="")
"""The default task, under which an answer is only compiled."""
JUDGING_ATTEMPTS = 2
"""Attempts per sample if haloforge or the machine fails. Then it is `infra_error`, and a pool tries other workers."""
RETRY_PAUSE_S = 0.2
_NOT_USERS_CODE = ("<frozen", str(Path(__file__).parents[2]), sysconfig.get_path("stdlib") + os.sep)
_MAX_LISTED_TASKS = 5
"""How many tasks an error lists."""
_MAX_OUTPUT_CHARACTERS = 400
"""Characters of a compiler's or program's output that a verdict keeps."""
_TEMPORARY_FILE = re.compile(
    r"(?:/[\w./-]*haloforge-box-\w+)?/tmp/(?:(?:cc\w{6}|\w+-[0-9a-f]{6})\.(?:o|s|res)|cc\w{6}\.ltrans\d+\S*)"
)
"""The random names of gcc's and clang's temporary files; without namespaces they are in the sandbox's folder."""
_SANDBOX_FOLDER = re.compile(r"(?:/[\w.-]+){0,12}/haloforge-box-\w+")
"""The prefix of /work in the paths that a runtime prints, if there are no namespaces."""
_OUT_OF_MEMORY_PATTERNS = [language.out_of_memory for language in LANGUAGES.values() if language.out_of_memory]
_OUT_OF_MEMORY = re.compile("|".join(_OUT_OF_MEMORY_PATTERNS).encode(), re.M)
_TRACEBACK_PATTERNS = [language.traceback for language in LANGUAGES.values() if language.traceback]
_TRACEBACK = re.compile("|".join(_TRACEBACK_PATTERNS).encode())
_TERMINAL_ESCAPES = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]|\x1b.?")


class Verifier:
    """Base class. A subclass defines `judge`, or overrides `verify` if it needs no sandbox."""

    name = "custom"
    created_with: tuple[tuple[Any, ...], dict[str, Any]]
    """The constructor's arguments, from which a run creates an equal verifier in each of its actors."""

    def __new__(cls, *positional: Any, **named: Any) -> Self:
        verifier = super().__new__(cls)
        verifier.created_with = (positional, named)
        return verifier

    def __init__(
        self,
        max_workers: int = 8,
        *,
        cpu_s: float = r.CPU_S,
        compile_cpu_s: float = r.COMPILE_CPU_S,
        memory_mb: int = r.MEMORY_MB,
        mounts: Sequence[str] = (),
        timeout: float | None = None,
        allow_weak: bool = False,
        turns: threading.Semaphore | None = None,
    ) -> None:
        """
        Args:
            max_workers: how many samples `verify_batch` verifies at once; never more than there are cores.
            cpu_s: CPU seconds per case where the prompt has no `time_limit_s`.
            compile_cpu_s: CPU seconds of the compiler.
            memory_mb: per case, where the prompt has no `memory_mb`.
            mounts: folders or files of this machine that the sandbox also sees, read-only, by absolute path.
            timeout: halo-forge's name of `cpu_s`, which it overrides.
            allow_weak: fall back to a weaker sandbox if the full one does not work. Every verdict names the level.
            turns: another verifier's semaphore, so that both share one limit on the number of open sandboxes.
        """
        self.cpu_s = cpu_s = cpu_s if timeout is None else timeout
        self.compile_cpu_s = compile_cpu_s
        self.memory_mb = memory_mb
        self.mounts = tuple(mounts)
        self.allow_weak = allow_weak

        minimum = {"cpu_s": r.MIN_CPU_S, "compile_cpu_s": r.MIN_CPU_S, "memory_mb": 1, "max_workers": 1}
        values = {"cpu_s": cpu_s, "compile_cpu_s": compile_cpu_s, "memory_mb": memory_mb, "max_workers": max_workers}
        for name, value in values.items():
            if not isinstance(value, int | float) or not minimum[name] <= value < 1e9:
                label = "timeout" if name == "cpu_s" and timeout is not None else name
                raise BadInput(
                    f"verifier {self.name}: {label} is {value!r}; expected a number from {minimum[name]} to below 1e9"
                )
        for path in self.mounts:
            if not os.path.isabs(path):
                raise BadInput(f"verifier {self.name}: mounts has {path!r}; expected an absolute path")

        self.max_workers = max(1, min(max_workers, count_cpus()))
        self.turns = turns or threading.Semaphore(self.max_workers)
        """Limits how many samples are in sandboxes at the same time, however many threads ask for verdicts."""

    def check(self, prompts: Sequence[Task]) -> None:
        """Raise BadInput if answers to any of the tasks could not be judged. Called before a run."""

    def untrusted(self, prompts: Sequence[Task]) -> list[str]:
        """Return, for each task, why its answers cannot be judged with the requested trust, or "". Called before a run,
        which can leave such tasks out."""
        return [""] * len(prompts)

    def find_unusable(self, prompts: Sequence[Task]) -> dict[str, str]:
        """Return id → reason for the tasks that can be judged, but teach nothing. A run does not train on them."""
        return {}

    def prepare(self, languages: Sequence[str] = ()) -> str:
        """Check this machine before the first verdict, and return the sandbox's isolation level.

        Raises:
            MissingTool: no sandbox works here, or a compiler for one of `languages` is missing.
        """
        for path in self.mounts:
            if not os.path.exists(path):
                raise MissingTool(
                    f"verifier {self.name}: {path} of verifier.mounts does not exist on this node; create it there, "
                    "or leave it out"
                )
        for language in languages:
            self.required_tools(language)
        return self.level

    def fingerprint(self) -> dict[str, Any] | None:
        """Return the properties of this machine that affect verdicts, as JSON. None means unknown, so no verdict is
        cached for later commands. Raises MissingTool as `prepare` does."""
        return None

    @property
    def level(self) -> str:
        """The sandbox's isolation level on this machine. Raises MissingTool as `prepare` does."""
        return sandbox.level(self.allow_weak)

    def required_tools(self, language: str) -> tuple[str, ...]:
        """Check that the tools for `language` are installed, and return their paths."""
        return ()

    def verify(self, code: str, task: Task | None = None, *, as_it_stands: bool = False) -> VerifyResult:
        """Verify `code` (a program, or raw model text) as an answer to `task`.

        Args:
            as_it_stands: `code` is the program already: nothing is extracted, completed or dropped.

        Raises:
            MissingTool: this machine cannot hold a sandbox; the message has the remedy.
        """
        return self.judge_answer(Answer(code, task or NO_TASK, as_it_stands))

    def judge_answer(self, answer: Answer) -> VerifyResult:
        """Judge an answer, and retry if haloforge or the machine fails. Raises MissingTool."""
        _ = self.level  # raises MissingTool if this machine has no sandbox
        start = time.monotonic()
        for retries_left in reversed(range(JUDGING_ATTEMPTS)):
            try:
                result = self.judge(answer)
                break
            except (MissingTool, SandboxFault) as e:
                details = "not judged: haloforge or this machine failed, not the answer"
                result = VerifyResult(False, None, details, str(e), status=INFRA_ERROR)
                if retries_left:
                    time.sleep(RETRY_PAUSE_S)
        return replace(result, wall_s=time.monotonic() - start)

    def judge(self, answer: Answer) -> VerifyResult:
        """Return the verdict on an answer. May raise SandboxFault and MissingTool."""
        raise NotImplementedError(f"{type(self).__name__} must define judge(answer) or verify(code, task)")

    def verify_batch(
        self, codes: Sequence[str], tasks: Sequence[Task | None] | Task | None = None
    ) -> list[VerifyResult]:
        """Verify many; results are in the order of `codes`. One task counts for all of them."""
        task_per_code = [tasks] * len(codes) if tasks is None or isinstance(tasks, Task) else list(tasks)
        if len(task_per_code) != len(codes):
            raise ValueError(
                f"{len(codes)} codes but {len(task_per_code)} tasks; give one task per code, or one for all"
            )

        answers = [Answer(code, task or NO_TASK) for code, task in zip(codes, task_per_code, strict=True)]
        if self.max_workers == 1 or len(codes) < 2:
            return [verdict(self, answer) for answer in answers]
        with ThreadPoolExecutor(self.max_workers) as pool:
            return list(pool.map(verdict, [self] * len(codes), answers))

    def extract_code(self, text: str, language: str | None = None) -> str:
        """Return the program in a model's answer, "" where there is none."""
        return extract.extract_code(text, language).code

    def cleanup(self) -> None:
        """Give back what the verifier holds between verdicts; the next verdict takes it again."""
        sandbox.close()

    def shown(self) -> tuple[str, ...]:
        """Return the host paths that every sandbox mounts read-only, besides the toolchains."""
        return self.mounts

    @contextmanager
    def box(
        self,
        files: Mapping[str, str | bytes],
        limits: sandbox.Limits,
        mounts: Sequence[str] = (),
        *,
        beside: sandbox.Sandbox | None = None,
        flavour: sandbox.Flavour | None = None,
    ) -> Iterator[sandbox.Sandbox]:
        """Wait for a free slot (`turns`), then open a fresh sandbox that contains `files`.

        Args:
            mounts: host paths to mount read-only, in addition to the verifier's own.
            beside: a sandbox that this thread already holds, and that is idle meanwhile. The new one shares its slot,
                because waiting for a second slot could deadlock.
            flavour: the Python interpreter that is preloaded for `Sandbox.call`.
        """
        level = sandbox.level(self.allow_weak)
        all_mounts = (*self.shown(), *mounts)
        with (
            nullcontext() if beside else self.turns,
            sandbox.box(files, limits, level=level, mounts=all_mounts, flavour=flavour) as new_sandbox,
        ):
            yield new_sandbox

    def run(
        self,
        argv: Sequence[str],
        files: Mapping[str, str | bytes] | None = None,
        stdin: bytes = b"",
        limits: sandbox.Limits | None = None,
    ) -> sandbox.Outcome:
        """One command in a sandbox of its own, for custom verifiers."""
        limits = limits or sandbox.Limits(cpu_s=self.cpu_s, wall_s=compute_wall_limit_s(self.cpu_s))
        with self.box(files or {}, limits) as opened:
            return opened.run(argv, stdin)


def verdict(verifier: Verifier, answer: Answer) -> VerifyResult:
    """Return the verdict of a built-in or custom verifier.

    A custom class may take only `code`, and may raise: its exceptions become `infra_error`. Its verdicts get the trust
    `custom`, and the level `custom` unless they name one.
    """
    if type(verifier).__module__.startswith("haloforge."):
        return verifier.judge_answer(answer)

    start = time.monotonic()
    try:
        result = wait_for(_call_verify(verifier, answer))
        if not isinstance(result, VerifyResult):
            raise TypeError(f"verify returned {type(result).__name__}; expected a VerifyResult")
        if result.reward is None and result.status not in r.UNDECIDED:
            raise TypeError(f"verify returned {result.status} with reward None; expected a number")
    except HaloforgeError:
        raise
    except (Exception, SystemExit) as e:
        result = make_lost_verdict(f"verifier {type(verifier).__name__} failed", answer.task, explain_error(e))

    wall_s = result.wall_s or time.monotonic() - start
    level = result.level or "custom"
    code = result.code or answer.text
    messages = hide_secrets({"details": result.details, "error": result.error})
    return replace(result, level=level, trust="custom", code=code, wall_s=wall_s, **messages)


def make_lost_verdict(what: str, task: Task, error: str) -> VerifyResult:
    """Return the `infra_error` for a fault of the user's own code. It names the row, which is often the cause."""
    messages = hide_secrets({"details": f"{what} on task {quote_text(task.id)}" if task.id else what, "error": error})
    return VerifyResult(False, None, status=INFRA_ERROR, level="custom", trust="custom", **messages)


def explain_error(error: BaseException) -> str:
    """Format an exception with the file and line of the innermost frame that is in the user's code."""
    where = ""
    for frame in traceback.extract_tb(error.__traceback__):
        if not frame.filename.startswith(_NOT_USERS_CODE):
            where = f" ({frame.filename}, line {frame.lineno})"
    return f"{type(error).__name__}: {error}{where}"


def make_json_values(metadata: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a verdict's metadata to what JSON can hold. Any other value becomes its repr."""
    converted = {}
    for key, value in metadata.items():
        try:
            converted[str(key)] = json.loads(json.dumps(convert_types(value), allow_nan=False))
        except (TypeError, ValueError):
            converted[str(key)] = repr(value)
    return converted


def _call_verify(verifier: Verifier, answer: Answer) -> VerifyResult:
    """Call `verify` with those arguments that it takes."""
    code = answer.text
    task = None if answer.task == NO_TASK else answer.task
    takes_task, takes_as_it_stands = _inspect_parameters(type(verifier).verify)
    if takes_task and takes_as_it_stands:
        return verifier.verify(code, task, as_it_stands=answer.as_it_stands)
    return verifier.verify(code, task) if takes_task else verifier.verify(code)


@cache
def _inspect_parameters(verify: Callable[..., Any]) -> tuple[bool, bool]:
    """Return whether `verify` accepts a task, and whether it accepts `as_it_stands`."""
    parameters = list(inspect.signature(verify).parameters.values())[1:]
    positional = [p for p in parameters if p.kind in (p.POSITIONAL_ONLY, p.POSITIONAL_OR_KEYWORD)]
    takes_task = len(positional) > 1 or any(p.kind == p.VAR_POSITIONAL for p in parameters)
    return takes_task, any(p.name == "as_it_stands" or p.kind == p.VAR_KEYWORD for p in parameters)


class IdleSandboxes(list[tuple[sandbox.Sandbox, object]]):
    """A stack of open, empty sandboxes for reuse. Each is stored with its kind: (level, mounts, flavour)."""

    @contextmanager
    def borrow(
        self, level: str, mounts: tuple[str, ...], flavour: sandbox.Flavour, once: bool = False
    ) -> Iterator[sandbox.Sandbox]:
        """Yield an idle sandbox or a new one. If it ends up empty, it is kept for the next call, unless `once`."""
        kind = (level, mounts, flavour)
        opened = self._take(kind) or sandbox.box({}, level=level, mounts=mounts, flavour=flavour).__enter__()
        with ExitStack() as stack:
            stack.callback(opened.close)
            yield opened
            if opened.empty and not once:
                stack.pop_all()
                self.append((opened, kind))

    def _take(self, kind: object) -> sandbox.Sandbox | None:
        """Pop a sandbox of this kind, or return None. One of another kind is closed, so idle ones never pile up."""
        with suppress(IndexError):
            opened, idle_kind = self.pop()
            if idle_kind == kind and opened.lives:
                return opened
            opened.close()
        return None

    def close(self) -> None:
        with suppress(IndexError):
            while True:
                self.pop()[0].close()


def format_reasons(reasons: Mapping[str, str]) -> str:
    """Format the first few tasks with their reasons, and log the rest."""
    if len(reasons) == 1:
        ((name, reason),) = reasons.items()
        return f"prompt {quote_text(name)}: {reason}"
    lines = [f"  {name}: {reason}" for name, reason in reasons.items()]
    for line in lines[_MAX_LISTED_TASKS:]:
        log.debug("also%s", line)
    more = (
        [f"  and {len(lines) - _MAX_LISTED_TASKS} more (--debug lists all)"] if len(lines) > _MAX_LISTED_TASKS else []
    )
    return "\n".join([f"{len(lines)} prompts:", *lines[:_MAX_LISTED_TASKS], *more])


def refuse_answers(verifier: str, tasks: Sequence[Task]) -> None:
    """Raise BadInput if any task has an expected final answer instead of tests, which `verifier` cannot judge."""
    refused = [task for task in tasks if not get_kind(task).is_code]
    if refused:
        reasons = {task.id: "has right answers, and no tests" for task in refused}
        suitable_verifier = "auto" if any(get_kind(task).claims(task) for task in refused) else "vision"
        raise BadInput(
            f"verifier {verifier} judges programs, and not final answers; use verifier {suitable_verifier} for "
            f"{format_reasons(reasons)}"
        )


def make_printable(text: str | bytes, most: int = _MAX_OUTPUT_CHARACTERS) -> str:
    """Shorten a text for `details` and `error`, removing escapes, control characters and random file names."""
    if isinstance(text, bytes):
        text = text[: 8 * most].decode("utf-8", "replace")
    text = _TEMPORARY_FILE.sub("main.o", text)
    text = _TERMINAL_ESCAPES.sub("", _SANDBOX_FOLDER.sub("", text))
    text = CONTROL_CHARACTER.sub(" ", text).replace("\t", " ").strip()
    return text if len(text) <= most else text[: most - 1] + "…"


def classify_ending(outcome: sandbox.Outcome, limits: sandbox.Limits) -> tuple[str, str]:
    """Return a run's failure status and its `details` message; both are "" on success."""
    if outcome.ended_by:
        idle = f"did not end, idle for {limits.wall_s:g} s ({outcome.cpu_s:.2f} s of CPU time)"
        memory_mb = limits.memory_bytes // sandbox.MIB
        output_mb = limits.output_bytes // sandbox.MIB
        return {
            sandbox.CPU_LIMIT: (r.TIMEOUT, f"used more than {limits.cpu_s:g} s of CPU time"),
            sandbox.WALL_LIMIT: (r.TIMEOUT, idle),
            sandbox.MEMORY_LIMIT: (r.MEMORY_LIMIT, f"used more than {memory_mb} MB of memory"),
            sandbox.OUTPUT_LIMIT: (r.OUTPUT_LIMIT, f"wrote more than {output_mb} MB of output"),
            sandbox.VIOLATION: (r.VIOLATION, "did something that the sandbox forbids"),
        }[outcome.ended_by]

    if outcome.ok:
        return "", ""

    stderr = make_printable(_TRACEBACK.split(outcome.stderr)[-1], 100)
    stderr = f": {stderr}" if stderr else ""
    if _OUT_OF_MEMORY.search(outcome.stderr):
        return r.MEMORY_LIMIT, f"asked for more than {limits.memory_bytes // sandbox.MIB} MB of memory{stderr}"
    if outcome.signal is not None:
        return r.RUNTIME_ERROR, f"killed by {_signal_name(outcome.signal)}{stderr}"
    return r.RUNTIME_ERROR, f"ended with exit code {outcome.exit_code}{stderr}"


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
