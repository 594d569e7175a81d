"""Checkers: programs that decide whether an output is correct, for tasks with more than one correct output.

    explain_refusal(checker, open_sandbox)           # "" if it is ready; built once per process, then cached
    answer = run_checker(checker, case, output, flags, open_sandbox)

A checker is the user's code, and a sample's output is hostile input to it. So each check runs in a fresh sandbox that
holds the input, the expected answer, the output and the built checker. Of these, the sample's own sandbox sees only the
input. The checker is built in yet another sandbox, which never sees an output.

If a checker reports a fault of the test or of itself, `accepted` is None and the verdict is `unknown`. That also holds
if it crashes, hangs or breaks its protocol, unless it works on the expected output. In that case the sample's output is
to blame and is rejected, so that a sample cannot avoid its verdict by crashing the checker. The status is never
`infra_error`: another worker would fail in the same way, and samples that crash a checker could stop a run.
"""

from __future__ import annotations

import os
import re
import threading
from collections import OrderedDict
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from haloforge.core.errors import MissingTool, SandboxFault
from haloforge.core.escapes import quote_text
from haloforge.core.records import Case, Checker
from haloforge.judge import sandbox
from haloforge.judge.answers.assemble import SOURCE_FILES
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.sandbox import MIB, Limits, Outcome
from haloforge.judge.sandbox.zygotes import find_interpreter
from haloforge.judge.verifiers.base import classify_ending, make_printable
from haloforge.judge.verifiers.builds import Language, Unit, resolve_command, run_in_sandbox
from haloforge.judge.verifiers.builds.builder import OpenSandbox, check_toolchain, open_build_sandbox
from haloforge.judge.verifiers.builds.rows import EVERY_LANGUAGE
from haloforge.judge.verifiers.limits import retry_if_idle
from haloforge.judge.verifiers.toolchain import find_tool_path, list_tool_folders

BUILD_LIMITS = Limits(cpu_s=60, wall_s=62, memory_bytes=1536 * MIB, output_bytes=32 * MIB, disk_bytes=128 * MIB)
CHECK_LIMITS = Limits(cpu_s=20, wall_s=22, memory_bytes=1024 * MIB, output_bytes=MIB, processes=32)
"""Limits of one check. The sizes of its files are added to the disk limit."""
CHECKER_CACHE_BYTES = 256 * MIB
"""The size of this process's LRU cache of built checkers."""
MAX_MESSAGE_CHARACTERS = 200
"""How much of a checker's message is kept in a verdict."""


@dataclass(frozen=True, slots=True)
class CheckerAnswer:
    """A checker's verdict on one output."""

    accepted: bool | None
    """None: the checker gave no verdict."""
    message: str = ""
    """The checker's message, or the reason why it gave no verdict; printable."""
    score: float | None = None
    """The points that the checker gave, if it gives any."""
    cpu_s: float = 0.0
    is_broken: bool = False
    """Whether the checker itself failed: it crashed, ran into a limit, or broke its protocol."""


@dataclass(frozen=True, slots=True)
class Protocol:
    """How a checker is called and how it answers."""

    arguments: tuple[str, ...]
    """If the file with the program's output is not among them, the checker reads that from stdin."""
    read: Callable[[Outcome, float | None], CheckerAnswer]
    """(the checker's outcome, the full score) → its answer. Not called if it was killed by a signal or a limit."""
    flags: bool = False
    """Whether the task's validator_flags are further arguments."""
    feedback: str = ""
    """The file in the sandbox to which the checker writes why it rejected an output."""
    languages: tuple[str, ...] = ()
    """The languages allowed for checkers; empty: all. Those whose crash looks like a valid exit code are left out."""


_INPUT = "input.txt"
_ANSWER = "correct_output.txt"
_OUTPUT = "solution_output.txt"
_PARTIALLY_CORRECT = re.compile(rb"^partially correct \((\d{1,9})\)", re.M)
_POINTS = re.compile(rb"^points (\S+)", re.M)


def _testlib(outcome: Outcome, full_score: float | None) -> CheckerAnswer:
    """Interpret exit code and stderr as in testlib.h (InStream::quit and resultExitCode)."""
    message = _words(outcome.stderr)
    code = outcome.exit_code
    if partial := _PARTIALLY_CORRECT.search(outcome.stderr):  # this comes with any exit code, even 0
        return CheckerAnswer(False, message, float(partial[1]))
    if code == 7:  # testlib's exit code for "points"
        points = _POINTS.findall(outcome.stderr)
        score = _number(points[0]) if len(points) == 1 else None  # of two such lines, the sample may have injected one
        if full_score is not None and score is not None:
            return _make_scored_answer(score, full_score, message)
        problem = "the prompt's checker has no full_score to compare them with"
        return CheckerAnswer(None, f"gave points, but {problem}: {message}")
    if code == 0:
        return CheckerAnswer(True, message)
    if code in (1, 2, 4, 8):  # wrong answer, wrong format, trailing output, unexpected end of file
        return CheckerAnswer(False, message)
    if code == 3:
        return CheckerAnswer(None, f"reported a fault of the test or of the checker itself: {message}")
    return _make_broken_answer(outcome)


def _kattis(outcome: Outcome, full_score: float | None) -> CheckerAnswer:
    """Expect 42 or 43; "any other exit code (including 0!) indicates that the validator did not operate properly"."""
    if outcome.exit_code in (42, 43):
        return CheckerAnswer(outcome.exit_code == 42, _words(outcome.stderr))
    return _make_broken_answer(outcome)


def _open_r1(outcome: Outcome, full_score: float | None) -> CheckerAnswer:
    """Expect exit code 0 and a number from 0 to 1 on stdout, nothing else; 1 is right."""
    if outcome.exit_code != 0:
        return _make_broken_answer(outcome)
    score = _number(outcome.stdout.strip())
    if score is None:
        printed = make_printable(outcome.stdout, 60)
        return CheckerAnswer(None, f"printed {quote_text(printed)}; expected a number from 0 to 1", is_broken=True)
    return _make_scored_answer(score, 1.0, _words(outcome.stderr))


def _make_scored_answer(score: float, full_score: float, message: str) -> CheckerAnswer:
    if not 0 <= score <= full_score:
        return CheckerAnswer(None, f"gave {score:g} points, which is not between 0 and {full_score:g}")
    return CheckerAnswer(score == full_score, message, score)


def _make_broken_answer(outcome: Outcome) -> CheckerAnswer:
    stderr_tail = _words(outcome.stderr[-MAX_MESSAGE_CHARACTERS:])
    return CheckerAnswer(None, f"ended with exit code {outcome.exit_code}: {stderr_tail}", is_broken=True)


def _words(text: bytes) -> str:
    """Return a checker's output as one short, printable line."""
    return " ".join(make_printable(text, MAX_MESSAGE_CHARACTERS).split())


def _number(text: bytes) -> float | None:
    return float(text) if re.fullmatch(rb"[+-]?(?:\d{1,40}(?:\.\d*)?|\.\d+)(?:[eE][+-]?\d{1,4})?", text) else None


PROTOCOLS = {
    # MikeMirzayanov/testlib: checker INPUT OUTPUT ANSWER.
    # A crash exits with 1 in mono and with 2 in Go, which would read as a rejection.
    "testlib": Protocol((_INPUT, _OUTPUT, _ANSWER), _testlib, languages=("c", "cpp", "python", "rust")),
    # Kattis problem package format, "Output Validators": validator INPUT ANSWER FEEDBACK_DIR/ [FLAGS] < OUTPUT
    "kattis": Protocol((_INPUT, _ANSWER, "feedback/"), _kattis, flags=True, feedback="feedback/judgemessage.txt"),
    # open-r1/codeforces, generated_checker: checker.py INPUT ANSWER OUTPUT
    "open-r1": Protocol((_INPUT, _ANSWER, _OUTPUT), _open_r1),
}


# ---- building ----------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _BuiltChecker:
    name: str
    """The file in the sandbox that is run."""
    content: bytes
    command: tuple[str, ...]
    """The command that runs the checker, without its arguments."""
    row: Language | None = None
    """The language whose runtime the checker needs; None for Python."""
    mounts: tuple[str, ...] = ()
    """The host paths that the command needs in its sandbox."""


_Key = tuple[Checker, tuple[str, ...]]
_reasons: dict[_Key, str] = {}
"""Checker → the answer of `explain_refusal`, for every checker so far."""
_built_checkers: OrderedDict[_Key, _BuiltChecker] = OrderedDict()
_build_locks: dict[_Key, threading.Lock] = {}
_lock = threading.Lock()


def explain_refusal(checker: Checker, open_sandbox: OpenSandbox, mounts: Sequence[str] = ()) -> str:
    """Return why `checker` cannot be used, as a phrase that follows "a checker"; "" if it is ready.

    Args:
        open_sandbox: opens the sandbox for building it, unless this process has built it already.
        mounts: folders that sandboxes see; a checker in C or C++ finds headers there (testlib.h).

    Raises:
        MissingTool: its compiler is absent.
        SandboxFault: our side failed.
    """
    if (checker, tuple(mounts)) not in _reasons:
        _get_checker(checker, open_sandbox, tuple(mounts))
    return _reasons[checker, tuple(mounts)]


def _get_checker(checker: Checker, open_sandbox: OpenSandbox, mounts: tuple[str, ...]) -> _BuiltChecker | str:
    """Return the built checker, or why there is none."""
    key = (checker, mounts)
    with _lock:
        building = _build_locks.setdefault(key, threading.Lock())
    with building:  # two threads that meet a new checker build it once
        with _lock:
            if key in _built_checkers:
                _built_checkers.move_to_end(key)
                return _built_checkers[key]
        if _reasons.get(key):
            return _reasons[key]

        built = _build(checker, open_sandbox, mounts)
        with _lock:
            _reasons[key] = built if isinstance(built, str) else ""
            if isinstance(built, _BuiltChecker):
                _built_checkers[key] = built
                size = sum(len(cached.content) for cached in _built_checkers.values())
                while len(_built_checkers) > 1 and size > CHECKER_CACHE_BYTES:
                    _, oldest = _built_checkers.popitem(last=False)
                    size -= len(oldest.content)
    return built


def _build(checker: Checker, open_sandbox: OpenSandbox, mounts: tuple[str, ...]) -> _BuiltChecker | str:
    """Build the checker; returns the program, or the reason why there is none."""
    if checker.protocol not in PROTOCOLS:
        return f"whose protocol is {checker.protocol!r}; choose one of {', '.join(PROTOCOLS)}"
    language = parse_language(checker.language) or checker.language
    allowed = PROTOCOLS[checker.protocol].languages
    if allowed and language not in allowed:
        return f"in {language} of protocol {checker.protocol}; use {', '.join(allowed)}"
    # Python is built separately, because its crashes need a special exit code (see _RUN_PYTHON).
    rows = {name: row for name, row in EVERY_LANGUAGE.items() if name != "python" and row.builds_one_file}
    row = rows.get(language)
    if language != "python" and (row is None or row.run is None):
        runnable = [name for name in rows if rows[name].run]
        return f"in {language}; use python, {', '.join(runnable)}"

    def attempt() -> _BuiltChecker | str:
        if row:
            return _build_with_toolchain(row, checker, open_sandbox, mounts)
        return _build_python(checker, open_sandbox)

    built = attempt()
    if isinstance(built, str):  # the failure is cached, so first rule out a fault of the toolchain
        if row:
            check_toolchain(row, open_sandbox, BUILD_LIMITS)
        built = attempt()
    return built


def _build_with_toolchain(
    row: Language, checker: Checker, open_sandbox: OpenSandbox, mounts: tuple[str, ...]
) -> _BuiltChecker | str:
    assert row.run
    source = SOURCE_FILES[row.name]
    include_flags = []
    if row.name in ("c", "cpp"):
        include_flags = [f"-I{folder}" for folder in mounts if os.path.isdir(folder)]
    build = row.build(Unit(source, {source: checker.code}, cflags=tuple(include_flags)))
    name = row.run[-1].removeprefix("./")

    with open_build_sandbox(row, build, {source: checker.code, **build.files}, open_sandbox, BUILD_LIMITS) as opened:
        for argv in build.commands:
            outcome = run_in_sandbox(opened, argv)
            if not outcome.ok:
                return f"that does not compile: {_explain_failure(outcome)}"
        program = opened.run([find_tool_path("cat"), name])
        if not program.ok or not program.stdout:
            return f"in {row.name} whose build left no {name}: {_explain_failure(program)}"
    return _BuiltChecker(name, program.stdout, tuple(resolve_command(row.run)), row, list_tool_folders(row.tools))


# An uncaught exception exits with 99, which no protocol uses. Python's usual 1 would mean "wrong answer" in testlib.
_RUN_PYTHON = """
import os, sys, threading, traceback
def crash(kind, error, trace):
    traceback.print_exception(kind, error, trace)
    os._exit(99)
def crash_of_thread(found):
    if found.exc_type is not SystemExit:
        crash(found.exc_type, found.exc_value, found.exc_traceback)
sys.excepthook, threading.excepthook = crash, crash_of_thread
del sys.argv[0]
__file__ = sys.argv[0]
with open(__file__, "rb") as f:
    exec(compile(f.read(), __file__, "exec"))
"""
_PYTHON = ("-I", "-B", "-X", "int_max_str_digits=0", "-c")
# Prints a syntax error without the traceback, which from Python 3.13 on would start with this script's own code.
_COMPILE_PYTHON = """
import sys, traceback
try:
    compile(open(sys.argv[1], "rb").read(), sys.argv[1], "exec")
except Exception as e:
    sys.exit("".join(traceback.format_exception_only(type(e), e)))
"""


def _build_python(checker: Checker, open_sandbox: OpenSandbox) -> _BuiltChecker | str:
    name = SOURCE_FILES["python"]
    code = checker.code.encode("utf-8", "surrogatepass")
    with open_sandbox({name: code}, BUILD_LIMITS) as opened:
        working_pythons = (path for path in _pythons() if opened.run([path, "-I", "-S", "-c", ""]).ok)
        python = next(working_pythons, None)
        if python is None:
            raise MissingTool(
                f"a checker in python needs a Python that the sandbox can start; none of {', '.join(_pythons())} "
                "works; install python3 on that node"
            )

        outcome = opened.run([python, *_PYTHON, _COMPILE_PYTHON, name])
        if not outcome.ok:
            return f"that does not compile: {_explain_failure(outcome)}"
    return _BuiltChecker(name, code, (python, *_PYTHON, _RUN_PYTHON, name))


def _pythons() -> list[str]:
    """List the Pythons to try in a sandbox: ours, which it may not be allowed to start, then the system's."""
    return list(dict.fromkeys([find_interpreter()[0], "/usr/local/bin/python3", "/usr/bin/python3"]))


def _explain_failure(outcome: Outcome) -> str:
    if outcome.ended_by == sandbox.WALL_LIMIT:
        raise SandboxFault("building a checker took too long: the machine is too busy")
    if outcome.ended_by:
        return f"the compiler {classify_ending(outcome, BUILD_LIMITS)[1]}"
    message = _words(outcome.stderr or outcome.stdout)
    if re.search(r"\.h(?:pp)?'?:? (?:No such file|file not found)", message):  # gcc, clang
        remedy = "on every node put them into /usr/local/include, or name their folder in verifier.mounts"
        return f"{message} (haloforge does not ship headers such as testlib.h: {remedy})"
    return message


# ---- built-in checkers -------------------------------------------------------------------------------------

REGEX_CHECKER = Checker(
    "python",
    """
import re, sys
with open(sys.argv[2], "rb") as f:
    pattern = f.read().decode("utf-8", "surrogateescape")
output = sys.stdin.buffer.read().decode("utf-8", "surrogateescape")
sys.exit(42 if re.match(pattern, output) else 43)
""",
    "kattis",
)
"""`compare: regex`. The match runs as a sandboxed checker, because a sample's output may make it backtrack forever."""
REGEX_LIMITS = replace(CHECK_LIMITS, cpu_s=2, wall_s=4)


# ---- checking ----------------------------------------------------------------------------------------------


def run_checker(
    checker: Checker,
    case: Case,
    output: bytes,
    flags: str | None,
    open_sandbox: OpenSandbox,
    mounts: Sequence[str] = (),
) -> CheckerAnswer:
    """Return the verdict of `checker` on `output`. `explain_refusal` must have found the checker ready.

    If the checker breaks, it is run again on the expected output (the regex checker: on an empty output). If that
    works, the sample's output is to blame, and is rejected.

    Args:
        output: the whole stdout of a program that exited successfully; the checker gets every byte of it.
        flags: the task's validator_flags, for protocols that take them.
        open_sandbox: opens the sandbox in which it is checked.

    Raises:
        SandboxFault: our side failed.
    """
    built = _get_checker(checker, open_sandbox, tuple(mounts))
    if isinstance(built, str):
        return CheckerAnswer(None, built)

    answer = _run_in_sandbox(built, checker, case, output, flags, open_sandbox)
    if not answer.is_broken:
        return answer

    # Find out whether the checker or the output is at fault.
    is_regex = checker is REGEX_CHECKER
    control_output = b"" if is_regex else case.expected_stdout.encode("utf-8", "surrogateescape")
    control_answer = _run_in_sandbox(built, checker, case, control_output, flags, open_sandbox)
    answer = replace(answer, cpu_s=answer.cpu_s + control_answer.cpu_s)
    if control_answer.accepted or (is_regex and control_answer.accepted is not None):
        reason = "it fails on this output but not on the expected one"
        reason = "matching the pattern fails on this output" if is_regex else reason
        return replace(answer, accepted=False, message=f"{reason}: {answer.message}"[:MAX_MESSAGE_CHARACTERS])
    return answer


def _run_in_sandbox(
    built: _BuiltChecker, checker: Checker, case: Case, output: bytes, flags: str | None, open_sandbox: OpenSandbox
) -> CheckerAnswer:
    protocol = PROTOCOLS[checker.protocol]
    files = {
        built.name: built.content,
        _INPUT: case.stdin.encode("utf-8", "surrogateescape"),
        _ANSWER: case.expected_stdout.encode("utf-8", "surrogateescape"),
    }
    if _OUTPUT in protocol.arguments:
        files[_OUTPUT] = output
    if protocol.feedback:
        files[protocol.feedback] = b""  # creates the feedback folder

    limits = REGEX_LIMITS if checker is REGEX_CHECKER else CHECK_LIMITS
    if row := built.row:
        memory_bytes = max(limits.memory_bytes, row.least_memory_mb * MIB)
        limits = replace(limits, memory_bytes=memory_bytes, reserved_bytes=row.reserved_bytes, processes=row.processes)
    limits = replace(limits, disk_bytes=limits.disk_bytes + sum(map(len, files.values())))

    arguments = list(protocol.arguments)
    if protocol.flags and flags:
        arguments += flags.split()

    with open_sandbox(files, limits, built.mounts) as opened:
        if built.command[0].startswith("./"):
            opened.run([find_tool_path("chmod"), "+x", built.name])  # if denied, the sandbox sets the mode itself
        argv = [*built.command, *arguments]
        stdin = b"" if _OUTPUT in protocol.arguments else output
        outcome = retry_if_idle(lambda: opened.run(argv, stdin))
        if outcome.ended_by or outcome.signal:
            # A wall-clock timeout may be due to a busy machine, so it does not count as a broken checker.
            is_broken = outcome.ended_by != sandbox.WALL_LIMIT
            return CheckerAnswer(None, classify_ending(outcome, limits)[1], cpu_s=outcome.cpu_s, is_broken=is_broken)

        answer = protocol.read(outcome, checker.full_score)
        if protocol.feedback and answer.accepted is False:
            feedback = opened.run([find_tool_path("cat"), protocol.feedback])
            answer = replace(answer, message=_words(feedback.stdout) or answer.message)
    return replace(answer, cpu_s=outcome.cpu_s)
