"""The test server: a process that has imported the project and its tests, and forks itself for each job.

The server itself runs no test and reads no answer, so no job sees a trace of an earlier one. It is controlled by
workspace_server.py.
"""

from __future__ import annotations

import contextlib
import gc
import importlib
import json
import linecache
import os
import random
import re
import sys
import traceback
from time import perf_counter
from types import TracebackType
from typing import Any, Callable, Iterator, NamedTuple, NoReturn, Sequence

from haloforge.judge.languages.python.project.inside.swapping import Functions, find_functions, swap_code
from haloforge.judge.languages.python.project.inside.tracing import Lines, Tracer, merge_lines
from haloforge.judge.languages.python.project.inside.watching import Watch

VARIABLE = "HALOFORGE_INSIDE"
HOME = os.environ[VARIABLE]
with open(f"{HOME}/inside/settings.json", encoding="utf-8") as _file:
    SETTINGS = json.load(_file)
TRACER = Tracer(f"{HOME}/{SETTINGS['project']}")
TEST_FILES = frozenset(SETTINGS["test_files"])
PASSED = "passed"
FAILED = "failed"
SKIPPED = "skipped"
MAX_MESSAGE_CHARACTERS = 400
_EVENTS_BEYOND_THE_FORK = ("os.kill", "os.killpg", "os.system", "subprocess.Popen", "socket.connect")
"""Audit events by which a runner's last hooks could shut down a server that the next job needs."""
_PR_SET_DUMPABLE = 4

# Saved because tests may mock these functions.
_exit = os._exit
_write = os.write
_dumps = json.dumps

_events = -1
_replaced: list[tuple[Any, str, Any]] = []


class Job:
    """Tests to run in this fork. A runner calls `begin` and `end` for each."""

    def __init__(self, wanted: dict[str, Any]) -> None:
        self._records = wanted["records"]
        self._stops_at_failure = wanted["stops"]
        self._watching = wanted["watching"]
        self.watch = Watch(self.report, TRACER.locate, TEST_FILES) if self._watching else None
        self.finish: Callable[[], None] | None = None
        """The runner's last hooks. They run after the job has reported its tests, so they may end the process."""
        self._shared: dict[Any, Lines] = {}
        self._test_lines: Lines = {}
        self._began = perf_counter()

    def begin(self) -> None:
        random.seed(0)
        if self._records:
            TRACER.start()

    def share(self, key: Any) -> None:
        """Record the lines that just ran as setup shared by all tests with this key."""
        merge_lines(self._shared.setdefault(key, {}), TRACER.take())

    @contextlib.contextmanager
    def sharing(self, key: Any) -> Iterator[None]:
        """Record the lines that run in the block as setup shared by all tests with this key."""
        merge_lines(self._test_lines, TRACER.take())
        yield
        self.share(key)

    def end(self, test: str, outcome: str, message: str, keys: Sequence[Any] = ()) -> None:
        lines = merge_lines(self._test_lines, TRACER.take())
        self._test_lines = {}
        if self._records:
            for key in keys:
                merge_lines(lines, self._shared.get(key, {}))
        if self.watch:
            self.watch.check_builtins()
        emit(test=test, outcome=outcome, message=message, seconds=perf_counter() - self._began, lines=lines)
        self._began = perf_counter()
        if self._stops_at_failure and outcome != PASSED:
            _exit(0)

    def end_canary(self, outcome: str) -> None:
        """Report tampering if the canary, a test that must fail, has passed."""
        if outcome == PASSED:
            self.report(self._watching["canary"])

    def report(self, reach: str) -> None:
        """Report a reach. A forbidden one ends the job at once, so that the answer cannot erase the report."""
        allowed = self._watching["allowed"]
        try:
            emit(reach=reach)
        finally:
            if allowed is not None and reach not in allowed:
                _exit(0)


class Runner(NamedTuple):
    tests: dict[str, Any]
    """The tests by id."""
    run: Callable[[dict[str, Any], Job], None]
    """Runs these tests. In a watched job it then runs a canary."""


def emit(**event: Any) -> None:
    global _events
    if _events < 0:
        _events = os.open(f"{HOME}/.events", os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o644)
    _write(_events, _dumps(event, default=list).encode() + b"\n")


def describe_error(error: BaseException, frames: TracebackType | None) -> str:
    """Return the failing line of the test and the error, without paths and addresses that vary between runs."""
    message = "".join(traceback.format_exception_only(type(error), error)).strip()
    message = re.sub(r"\b0x[0-9a-f]{6,}\b", "0x...", message.replace(f"{HOME}/{SETTINGS['project']}/", ""))

    line = ""
    for frame, number in traceback.walk_tb(frames):
        file = frame.f_code.co_filename
        if TRACER.locate(file):  # the outermost frame in the project is the test's
            line = linecache.getline(file, number or 0).strip()
            break
    return f"{line}\n{message}"[:MAX_MESSAGE_CHARACTERS].strip()


def replace_until_serving(owner: Any, name: str, value: Any) -> None:
    _replaced.append((owner, name, getattr(owner, name)))
    setattr(owner, name, value)


def list_project_modules() -> dict[str, str]:
    """Map the names of the project's imported modules to their files."""
    files = {name: _find_file(module) for name, module in list(sys.modules.items())}
    return {name: TRACER.locate(file) for name, file in files.items() if file and TRACER.locate(file)}


def _find_file(module: Any) -> str:
    try:
        return str(object.__getattribute__(module, "__dict__").get("__file__") or "")  # keeps a lazy one unloaded
    except AttributeError:
        return ""


def serve(own: Runner, doctests: Runner, errors: dict[str, str]) -> NoReturn:
    """Fork for each job, until the control pipe closes.

    Args:
        own: the tests of the owner's command.
        doctests: the doctests that the command omits.
        errors: collection errors, by file.
    """
    # Undo the set-up that made this process the server.
    for owner, name, value in _replaced:
        setattr(owner, name, value)
    for variable in (VARIABLE, "PYTEST_PLUGINS"):
        os.environ.pop(variable, None)

    control = os.open(f"{HOME}/.control", os.O_RDONLY)
    status = os.open(f"{HOME}/.status", os.O_WRONLY)
    emit(tests=list(own.tests), doctests=list(doctests.tests), errors=errors)
    functions = _prepare_to_fork(SETTINGS["preload"])

    for stream in (sys.__stdout__, sys.__stderr__):
        if stream is not None and not stream.closed:
            stream.flush()
            os.dup2(os.open(os.devnull, os.O_WRONLY), stream.fileno())

    folder = os.getcwd()
    set_dumpable = _find_dumpable_switch()
    set_dumpable(0)
    _write(status, b"ready\n")

    # Each request is one byte: "s" preloads more modules in the server, and any other runs a job in a fork.
    while True:
        request = os.read(control, 1)
        if request == b"s":
            _write(status, b"%d\n" % os.getpid())
            functions = _prepare_to_fork(_take_job()["preload"])
            _write(status, b"0 0\n")
            continue

        pid = os.fork() if request else _exit(0)
        if not pid:
            try:
                os.close(control)
                os.close(status)
                set_dumpable(1)
                os.chdir(folder)  # an earlier job may have removed the folder, which was then recreated
                _do_job((own, doctests), functions)
            finally:
                _exit(0)
        _write(status, b"%d\n" % pid)
        _, wait_status, usage = os.wait4(pid, 0)
        _write(status, b"%d %f\n" % (wait_status, usage.ru_utime + usage.ru_stime))


def _prepare_to_fork(preload: Sequence[str]) -> Functions:
    """Preload modules that each fork would otherwise import, and report the lines that have run in this process."""
    global _events
    if SETTINGS["records"]:
        TRACER.start(exact=True)
    for name in preload:
        with contextlib.suppress(BaseException):  # the test that needs the module will get the error
            importlib.import_module(name)
    TRACER.stop()

    linecache.clearcache()
    gc.unfreeze()
    gc.collect()
    functions = find_functions(TRACER.locate)

    emit(lines=TRACER.take(), functions=list(functions), modules=list_project_modules())
    os.close(_events)
    _events = -1
    gc.freeze()  # a collection in a fork would copy every page
    return functions


def _take_job() -> dict[str, Any]:
    with open(f"{HOME}/.job", encoding="utf-8") as file:
        os.unlink(file.name)
        return dict(json.load(file))


def _do_job(runners: Sequence[Runner], functions: Functions) -> None:
    request = _take_job()
    modules_before = set(sys.modules)
    job = Job(request)
    if request["function"]:
        try:
            swap_code(functions, job.watch, **request["function"])
        except (SyntaxError, ValueError, RecursionError, MemoryError) as e:
            emit(syntax_error=f"{type(e).__name__}: {getattr(e, 'msg', e)}")
            return

    if job.watch:
        job.watch.listen()
    for runner in runners:
        tests = {name: runner.tests[name] for name in request["tests"] if name in runner.tests}
        if tests:
            runner.run(tests, job)
    TRACER.stop()

    if job.watch:
        job.watch.check_libraries()
        job.watch.check_equality()
    if request["records"]:
        new_modules = {name: module for name, module in list(sys.modules.items()) if name not in modules_before}
        imported = [name for name, module in new_modules.items() if _find_file(module)]
        emit(imported=imported, modules=list_project_modules())
    emit(nonce=request["nonce"])
    if job.finish:
        sys.addaudithook(lambda event, _: event in _EVENTS_BEYOND_THE_FORK and _exit(0))
        job.finish()


def _find_dumpable_switch() -> Callable[[int], Any]:
    """Return a setter of the dumpable flag. While it is off, the user's other processes cannot write to our memory."""
    try:
        import ctypes
    except ImportError:  # a Python that was built without it
        return lambda _: None
    prctl = ctypes.CDLL(None).prctl
    return lambda value: prctl(_PR_SET_DUMPABLE, value, 0, 0, 0)


def number_repeats(named: Sequence[tuple[str, Any]]) -> dict[str, Any]:
    """Return the tests by id, numbering repeated ids to make them unique."""
    tests: dict[str, Any] = {}
    for name, test in named:
        tests[f"{name} ({len(tests)})" if name in tests else name] = test
    return tests
