"""The code in the tests' sandbox: it runs one task's tests, of any kind, and reports the result.

With `split`, the answer is in another sandbox, across a socket. With `in_process`, it shares the process, and a sample
that searches for the report can find it. Such verdicts are at best tamper-evident, and are labelled so.
"""

from __future__ import annotations

import builtins
import contextlib
import hmac
import importlib
import io
import json
import linecache
import os
import socket
import sys
import traceback
import types
import unittest
from collections.abc import Callable, Iterator
from typing import Any

from haloforge.judge.kinds.python import tests_side
from haloforge.judge.kinds.python.bytecode import load_code
from haloforge.judge.kinds.python.compared import ComparedValues
from haloforge.judge.kinds.python.loading import MISSING_LIBRARY_ADVICE, load_module, show_sources
from haloforge.judge.kinds.python.operators import INTERRUPTS_CHECKS
from haloforge.judge.kinds.python.patches import LibraryWatch
from haloforge.judge.kinds.python.remote_errors import is_from_answer
from haloforge.judge.kinds.python.solution_module import SolutionFinder
from haloforge.judge.kinds.python.wire import Wire
from haloforge.judge.sandbox.protocol import send_message

_MAX_MESSAGE_CHARACTERS = 400
_Describe = Callable[[BaseException], str]


def split(argument: bytes) -> None:
    """Run the tests in this process, with the answer at the other end of descriptor 3.

    Args:
        argument: JSON {"suite": see plan.Suite.spec, "files": {path: text}, "expected", "copied": see
            tests_side.RemoteSolution}.
    """
    spec = json.loads(argument)
    folders = os.getcwd(), os.environ["TMPDIR"]
    for name, text in spec["files"].items():
        _write_file(f"{folders[0]}/{name}", text)
    show_sources()

    report_fd = _divert_stdout()
    suite = spec["suite"]
    printed = io.BytesIO()
    stdout = io.TextIOWrapper(printed, "utf-8", "replace", write_through=True)
    if suite["keeps_output"]:
        sys.stdout = stdout
    wire = Wire(socket.socket(fileno=3))
    solution = tests_side.RemoteSolution(
        wire,
        spec["expected"],
        spec["copied"],
        suite["compares_identity"],
        suite["class_names"],
        suite["has_constructors"],
    )

    result: dict[str, Any] = {"ran": 0, "passed": [], "failed": []}
    try:
        solution.load()
    except (Exception, SystemExit) as e:
        result["load_error"] = _describe_error(e)
        result["syntax"] = solution.syntax_error is not None
    except tests_side.Refused as e:
        result["load_error"] = str(e)
    else:
        sys.meta_path.insert(0, SolutionFinder(solution, suite["modules"], suite["asked"]))
        result = run(suite, lambda name: solution.get(0, name, name), see=lambda value: value)

    result |= {
        "failure": solution.failure,
        "reason": solution.reason,
        "printed": "" if printed.closed else printed.getvalue().decode(errors="replace"),
        "doubt": solution.operators.find_doubt(),
        "out_of_memory": solution.errors.out_of_memory,
        "changed": sorted(solution.changed),
        "stopped_sharing": solution.containers.has_given_up,
    }
    if spec["expected"] is None:
        result["kinds"] = {label: sorted(kinds) for label, kinds in solution.kinds.items()}

    for folder in folders:
        _clear(folder)
    send_message(report_fd, json.dumps(result).encode())


def in_process(argument: bytes) -> None:
    """Load the answer and then run its tests, both in this process.

    Args:
        argument: JSON {"nonce", "code", "path", "modules", "libraries"}. The suite comes over descriptor 3 once the
            answer is loaded, and the report leaves that way.
    """
    spec = json.loads(argument)
    channel = socket.socket(fileno=3)
    nonce = spec["nonce"]
    modules = spec["modules"]
    module = types.ModuleType(modules[0])
    path = module.__file__ = spec["path"]
    linecache.cache[path] = (len(spec["code"]), None, spec["code"].splitlines(True), path)

    result: dict[str, Any] = {"ran": 0, "passed": [], "failed": []}
    libraries = LibraryWatch(spec["libraries"])
    text = spec.pop("code")
    try:
        code = compile(text, path, "exec", dont_inherit=True)
    except (SyntaxError, ValueError, RecursionError, MemoryError) as e:
        result |= {"load_error": _describe_error(e), "syntax": True}
    else:
        try:
            load_module(module, code, text, path, modules)
        except BaseException as e:
            result["load_error"] = _describe_error(e)

    proof = hmac.new(nonce.encode(), b"loaded", "sha256").hexdigest()
    channel.sendall((json.dumps({"loaded": proof}) + "\n").encode())
    suite = json.loads(channel.makefile().readline() or "null")
    if suite and "load_error" not in result:
        compared = ComparedValues(path, libraries)
        result = run(suite, lambda name: getattr(module, name), compared.see)
        result["patched"] = libraries.list_patches(text)
        result["indifferent"] = compared.list_indifferent()
    channel.sendall((json.dumps({**result, "nonce": nonce}) + "\n").encode())


def _divert_stdout() -> int:
    """Return a copy of stdout for the report, and discard what tests and answers print."""
    report_fd = os.dup(1)
    null_fd = os.open(os.devnull, os.O_RDWR)
    os.dup2(null_fd, 1)
    os.close(null_fd)
    sys.stdout = open(1, "w", encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    sys.stderr = open(1, "w", encoding="utf-8", errors="replace", closefd=False)  # noqa: SIM115
    return report_fd


def _write_file(path: str, text: str) -> None:
    os.makedirs(os.path.dirname(path), exist_ok=True)
    with open(path, "wb") as file:
        file.write(text.encode("utf-8", "surrogatepass"))


def _clear(folder: str) -> None:
    """Empty the folder so that the sandbox can be reused. Leftovers are detected outside."""
    with contextlib.suppress(Exception):  # tests may have replaced what this uses
        for path, folders, files in os.walk(folder, topdown=False):
            for name in files:
                os.remove(f"{path}/{name}")
            for name in folders:  # links to folders, too
                (os.remove if os.path.islink(f"{path}/{name}") else os.rmdir)(f"{path}/{name}")


def run(suite: dict[str, Any], ask: Callable[[str], Any], see: Callable[[Any], Any]) -> dict[str, Any]:
    """Run a suite.

    Args:
        ask: returns what the answer defines under a name.
        see: is shown each value that the tests compare, and returns it.

    Returns:
        {"ran": number of checks, "passed": names of those that passed, "failed": [[name, message], …],
        "reached": marks of the checks that were reached, "hidden": marks of those that failed}
    """
    kind = suite["kind"]
    reached: dict[int, None] = {}
    hidden: set[int] = set()

    def note_interruption(mark: int) -> None:
        vars(sys.exception())[INTERRUPTS_CHECKS] = True

    def note_failure(mark: int) -> None:
        note_interruption(mark)
        if _is_check_failure():
            hidden.add(mark)

    vars(builtins).update(
        __reached__=reached.setdefault, __failed__=note_failure, __interrupted__=note_interruption, __compared__=see
    )

    lacking: list[str] = []

    def describe_error(error: BaseException) -> str:
        lacking.extend(_list_lacking(error, suite))
        return _describe_error(error)

    if kind == "asserts":
        result = _asserts(suite, ask, reached, describe_error)
    elif kind == "pytest":
        with_pytest = sys.modules["haloforge.judge.kinds.python.with_pytest"]
        result = with_pytest.run(suite, describe_error)
    else:
        result = _unittest(suite, ask, describe_error)
    return {**result, "reached": sorted(reached), "hidden": sorted(hidden), "lacking": next(iter(lacking), "")}


def _list_lacking(error: BaseException, suite: dict[str, Any]) -> Iterator[str]:
    """Yield the module or fixture whose absence this error shows, if it is the tests that need it."""
    error = error.__cause__ if type(error).__name__ == "CollectError" and error.__cause__ else error
    files = [frame.f_code.co_filename for frame, _ in traceback.walk_tb(error.__traceback__)]
    is_answers = is_from_answer(error) or suite["code_path"] in files
    if is_answers:
        return

    if isinstance(error, ModuleNotFoundError):
        yield f"the module {error.name}: {MISSING_LIBRARY_ADVICE}"
    elif type(error).__name__ == "FixtureLookupError":
        yield f"the fixture {getattr(error, 'argname', '')}: define it in them, as no plugin or conftest.py is loaded"


def _is_check_failure() -> bool:
    """Whether the error being handled around a `__failed__` mark came from the check itself, not from code it calls."""
    error = sys.exception()
    if not isinstance(error, AssertionError) or not error.__traceback__:
        return False
    *_, (last, _) = traceback.walk_tb(error.__traceback__)
    return last.f_code.co_filename in (sys._getframe(2).f_code.co_filename, unittest.case.__file__)


def _bind(suite: dict[str, Any], ask: Callable[[str], Any], namespace: dict[str, Any]) -> None:
    """Bind the names that tests use without importing: first the prompt's, then those that only the answer has."""
    if suite["reassigned"]:
        namespace["__builtins__"] = _BuiltinsWithVariables(suite["reassigned"], ask)
    if suite["given"]:
        exec(load_code(suite["given"]), namespace)

    for name in suite["asked"]:
        if name not in suite["reassigned"]:
            with contextlib.suppress(AttributeError):
                namespace[name] = ask(name)


class _BuiltinsWithVariables(dict[str, Any]):
    """Python looks a missing global up in the builtins. These get the answer's variables anew at each look-up."""

    def __init__(self, variables: list[str], ask: Callable[[str], Any]) -> None:
        super().__init__({name: value for name, value in vars(builtins).items() if name not in variables})
        self._variables = variables
        self._ask = ask

    def __missing__(self, name: str) -> Any:
        if name not in self._variables:
            raise KeyError(name)
        return self._ask(name)


def _asserts(
    suite: dict[str, Any], ask: Callable[[str], Any], reached: dict[int, None], describe_error: _Describe
) -> dict[str, Any]:
    failed = []
    module = types.ModuleType("__main__")
    namespace = module.__dict__
    sys.modules["__main__"] = module
    try:
        _bind(suite, ask, namespace)
        exec(load_code(suite["program"]), namespace)
    except BaseException as e:
        failed.append([_describe_failing_line(e, suite), describe_error(e)])
    return {"ran": len(reached), "passed": sorted(reached), "failed": failed}


def _describe_failing_line(error: BaseException, suite: dict[str, Any]) -> str:
    """Return the line of the tests that failed, with its text."""
    for frame in reversed(traceback.extract_tb(error.__traceback__, limit=200)):
        if frame.filename == suite["path"] and frame.lineno:
            lines = suite["text"].split("\n")
            line = lines[frame.lineno - 1].strip() if frame.lineno <= len(lines) else ""
            return f"line {frame.lineno}: {line}"[:200]
    return "tests"


def _describe_error(error: BaseException) -> str:
    try:
        message = str(error)
    except BaseException as e:
        message = f"(its text fails: {type(e).__name__})"
    return f"{type(error).__name__}{': ' if message else ''}{message}"[:_MAX_MESSAGE_CHARACTERS]


class _Result(unittest.TestResult):
    def __init__(self, describe_error: _Describe) -> None:
        super().__init__()
        self.describe_error = describe_error
        self.names: list[str] = []
        self.bad: dict[str, str] = {}
        self.skips: set[str] = set()

    def startTest(self, test: unittest.TestCase) -> None:
        super().startTest(test)
        self.names.append(test.id())

    def _add(self, test: Any, message: str) -> None:
        self.bad.setdefault(getattr(test, "test_case", test).id(), message)

    def addError(self, test: Any, err: Any) -> None:
        self._add(test, self.describe_error(err[1]))

    addFailure = addError

    def addSubTest(self, test: Any, subtest: Any, err: Any) -> None:
        if err is not None:
            self._add(test, self.describe_error(err[1]))

    def addUnexpectedSuccess(self, test: Any) -> None:
        self._add(test, "unexpected success")

    def addSkip(self, test: Any, reason: str) -> None:
        self.skips.add(test.id())


def _unittest(suite: dict[str, Any], ask: Callable[[str], Any], describe_error: _Describe) -> dict[str, Any]:
    loader = unittest.TestLoader()
    tests = unittest.TestSuite()
    result = _Result(describe_error)
    failed: list[list[str]] = []
    try:
        if suite["program"]:
            module = types.ModuleType("tests")
            sys.modules["tests"] = module
            linecache.cache[suite["path"]] = (0, None, suite["text"].splitlines(True), suite["path"])
            _bind(suite, ask, module.__dict__)
            exec(load_code(suite["program"]), module.__dict__)
            tests.addTest(loader.loadTestsFromModule(module))
        for name in suite["targets"]:
            tests.addTest(loader.loadTestsFromModule(importlib.import_module(name)))
        if suite["discover"]:
            tests.addTest(loader.discover(suite["discover"]))
        tests.run(result)
    except BaseException as e:
        failed.append(["tests", describe_error(e)])

    failed += [[name, message] for name, message in result.bad.items()]
    passed = [name for name in result.names if name not in result.bad and name not in result.skips]
    return {"ran": len(result.names) - len(result.skips), "passed": passed, "failed": failed}
