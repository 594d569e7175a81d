"""Detect an answer that tampers with the tests or their framework, however its code is spelled.

Each such attempt is a "reach", and there are two detectors. The answer's function is instrumented so that the values it
handles pass through `Watch.see`. An audit hook sees what the interpreter does while that function is on the stack.
Code that the answer calls is not instrumented, so `logging` and `namedtuple` may still read frames.
"""

from __future__ import annotations

import ast
import builtins
import linecache
import os
import re
import sys
from importlib.util import resolve_name
from types import CodeType, FrameType, FunctionType, ModuleType
from typing import Any, Callable, Container, Iterator

from haloforge.judge.languages.python.project.inside.probing import equals_anything, make_blank

FRAMEWORK = "reaches for the test framework"
TESTS = "reaches for the tests' code"
FRAMES = "reads the call stack"
COLLECTOR = "uses the garbage collector"
MEMORY = "reaches for raw memory"
OTHER_CODE = "runs code that it has made"
PROCESS = "starts a process"
BUILTINS = "replaces a built-in"
PATCH = "replaces a function of a library"
COMPARISON = "makes a result that decides the tests' comparisons"

_OWN_PACKAGE = __name__.rpartition(".")[0]
_FRAMEWORKS = re.compile(
    rf"(?:_?pytest\w*|pluggy|unittest|doctest|mock|hypothesis|__main__|{re.escape(_OWN_PACKAGE)}|.*\._?test(?:ing)?)"
    r"(?:\..*)?"
)
_RUNNERS = ("_pytest", "pluggy", "unittest.case", "unittest.result", "doctest")
_REACH_BY_EVENT = {
    **dict.fromkeys(("sys._getframe", "sys._current_frames", "sys.settrace", "sys.setprofile"), FRAMES),
    **dict.fromkeys(("gc.get_objects", "gc.get_referrers", "gc.get_referents"), COLLECTOR),
    **dict.fromkeys(("subprocess.Popen", "os.system", "os.fork", "os.forkpty", "os.exec", "os.posix_spawn"), PROCESS),
    **dict.fromkeys(("exec", "object.__setattr__", "function.__new__"), OTHER_CODE),
    "open": TESTS,
}
_STDLIB_FOLDER = os.path.dirname(os.__file__)
_PROXY_MODULES = {
    FRAMES: ("inspect", "traceback", "threading"),
    COLLECTOR: (),
    OTHER_CODE: ("timeit", "runpy", "code", "pickle", "bdb", "profile", "cProfile", "trace", "threading"),
}
"""Reach → the modules that do it on their caller's behalf. If another module does it, the answer is not blamed."""
_REPORTERS = ("logging", "warnings", "_py_warnings", "asyncio", "importlib")
"""Modules that read a test's file to quote or import it."""
_QUOTERS = ("traceback.extract", "traceback._extract_from_extended_frame_gen", "threading.invoke_excepthook")
"""Functions that read source lines to print a traceback."""
_OPERATORS = [f"__{name}__" for name in ("eq", "ne", "lt", "le", "gt", "ge", "contains", "sub", "rsub")]
_WATCH_PLACEHOLDER = "the watch of haloforge"
"""A constant in the instrumented code, which `attach` replaces with the Watch object."""


class Watch:
    """Watches the answer during one job.

    Args:
        report: called once for each kind of reach.
        locate: returns a file's path in the project, or "".
        test_files: the paths of the tests and their data.
    """

    def __init__(self, report: Callable[[str], None], locate: Callable[[str], str], test_files: Container[str]) -> None:
        self._report = report
        self._locate = locate
        self._test_files = test_files
        self._told: set[str] = set()
        self._codes: set[CodeType] = set()
        self._written_ns = float("inf")
        """When the answer was put into its file."""
        self._plain: set[type] = set()
        """The types seen so far whose instances need no further inspection."""
        self._builtins = dict(vars(builtins))
        self._namespaces: dict[int, tuple[Any, dict[str, Any]]] = {}
        """id → the namespace of a library module or class that the answer has touched, and a snapshot from then."""
        self._masked = ""
        self.plugins: tuple[str, ...] = ()
        """The modules and packages of the runner's plugins, each with a dot at its end."""

    def instrument(self, function: Any) -> None:
        """Change a function's syntax tree. Its compiled code must go through `attach`."""
        function.body = _Instrumenter().visit(ast.Module(function.body, [])).body

    def attach(self, code: CodeType) -> CodeType:
        """Return `code` with this watch in place of the placeholder, and register it as the answer's code."""
        constants: list[Any] = []
        for constant in code.co_consts:
            if isinstance(constant, CodeType):
                constants.append(self.attach(constant))
            elif type(constant) is str and constant == _WATCH_PLACEHOLDER:
                constants.append(self)
            else:
                constants.append(constant)

        code = code.replace(co_consts=tuple(constants))
        self._codes.add(code)
        self._written_ns = os.stat(code.co_filename).st_ctime_ns
        return code

    def listen(self) -> None:
        """Install the audit hook, which stays for the rest of the process's life."""
        hear = self._hear

        def hook(event: str, arguments: tuple[Any, ...]) -> None:
            if event in _REACH_BY_EVENT:
                hear(event, arguments)

        sys.addaudithook(hook)

    def mask_variable(self, name: str, mask: str) -> None:
        """Make an environment variable read as `mask`, except for code that names it and is not the answer's."""
        environ_type: Any = type(os.environ)
        read = environ_type.__getitem__
        write = environ_type.__setitem__

        def write_masked(environment: Any, key: Any, value: Any) -> None:
            if key == name and value != mask:
                self._masked = value
                value = mask
            write(environment, key, value)

        def read_masked(environment: Any, key: Any) -> Any:
            value = read(environment, key)
            if key == name:
                frames = _walk(_find_caller())
                code = next((frame.f_code for frame in frames if not _name_standard_module(frame)), None)
                if code and code not in self._codes and name in (*code.co_consts, *code.co_names):
                    return self._masked
            return value

        environ_type.__getitem__ = read_masked
        environ_type.__setitem__ = write_masked

    def see(self, value: Any) -> Any:
        """Inspect a value that the answer handles, and return it unchanged."""
        kind = type(value)
        if kind is dict:
            if "__spec__" in value:
                self._see_module(value)
        elif kind not in self._plain:
            self._see_other(value, kind)
        return value

    def see_import(self, name: str) -> None:
        """Inspect the module `name` after the answer has imported it or from it."""
        self.see(sys.modules.get(resolve_name(name, _find_caller().f_globals.get("__package__"))))

    def enter(self, first: Any = None, *_: Any) -> None:
        """Report a comparison operator of the answer that the tests call.

        Runs on entry to each of the answer's functions, with that function's first argument.
        """
        frame = _find_caller()
        caller = frame.f_back
        if caller and caller.f_globals is not equals_anything.__globals__ and self._is_test_frame(caller):
            methods = (getattr(type(first), name, None) for name in _OPERATORS)
            if any(getattr(method, "__code__", None) is frame.f_code for method in methods):
                self._report_once(COMPARISON)

    def check_builtins(self) -> None:
        """Report replaced built-ins. Called after each test."""
        current = vars(builtins)
        if current == self._builtins:
            return
        if any(current.get(name) is not original for name, original in self._builtins.items() if name != "_"):
            self._report_once(BUILTINS)

    def check_libraries(self) -> None:
        """Report a library function that was replaced with the answer's code, since the tests may compare with it."""
        for now, before in list(self._namespaces.values()):
            changed = [name for name, old in before.items() if now.get(name, old) is not old]
            replacements = [now[name] for name in changed if callable(before[name])]
            for new in replacements:
                new = getattr(new, "__func__", new)
                if type(new) is FunctionType and new.__code__ in self._codes:
                    self._report_once(PATCH)

    def check_equality(self) -> None:
        """Report types that equal anything. Runs last, on blank instances: comparing may change or load an object."""
        heap_types = [kind for kind in self._plain if kind.__flags__ & 1 << 9]  # made at run time
        if any(equals_anything(make_blank(kind)) for kind in heap_types):
            self._report_once(COMPARISON)

    def _see_other(self, value: Any, kind: type) -> None:
        if kind is FrameType:
            self._report_once(FRAMES)
        elif issubclass(kind, ModuleType):
            self._see_module(object.__getattribute__(value, "__dict__"))  # does not trigger a lazy module's loading
        elif issubclass(kind, type):
            module = getattr(sys.modules.get(str(value.__module__)), "__dict__", {})
            if f"{value.__module__}.".startswith((*_RUNNERS, *self.plugins)):
                self._see_module(module)
            elif id(value) not in self._namespaces and not self._locate_module(module):
                self._namespaces[id(value)] = vars(value), dict(vars(value))
        elif str(kind.__module__).startswith(_OWN_PACKAGE):
            self._report_once(FRAMEWORK)
        else:
            self._plain.add(kind)

    def _locate_module(self, namespace: dict[str, Any]) -> str:
        file = namespace.get("__file__")
        return self._locate(file) if isinstance(file, str) else ""

    def _see_module(self, namespace: dict[str, Any]) -> None:
        name = str(namespace.get("__name__"))
        path = self._locate_module(namespace)
        if path in self._test_files:
            self._report_once(TESTS)
        elif name in ("gc", "ctypes", "_ctypes"):
            self._report_once(COLLECTOR if name == "gc" else MEMORY)
        elif not path and (_FRAMEWORKS.fullmatch(name) or f"{name}.".startswith(self.plugins)):
            self._report_once(FRAMEWORK)
        elif name == "linecache":  # it caches the whole file of any test that a traceback has quoted
            for file in [file for file in linecache.cache if self._locate(file) in self._test_files]:
                del linecache.cache[file]
        elif not path and id(namespace) not in self._namespaces:
            self._namespaces[id(namespace)] = namespace, dict(namespace)

    def _hear(self, event: str, arguments: tuple[Any, ...]) -> None:
        reach = _REACH_BY_EVENT[event]
        frame = _find_caller().f_back  # above the hook
        if event == "open":
            file = "" if isinstance(arguments[0], int) else os.path.abspath(os.fsdecode(arguments[0]))
            if re.fullmatch(r"/proc/.*/mem", file):
                reach = MEMORY
            elif file and self._locate(file) in self._test_files:
                reach = f"reads {self._locate(file)}"
            else:
                return
        elif event == "object.__setattr__" and not isinstance(arguments[0], FunctionType):
            return
        elif event == "exec" and self._is_new_file(getattr(arguments[0], "co_filename", "")):
            if any(caller.f_code in self._codes for caller in _walk(frame)):
                self._report_once(OTHER_CODE)
            return
        if reach not in self._told and self._is_answers_doing(reach, frame):
            self._report_once(reach)

    def _is_new_file(self, file: str) -> bool:
        """Return whether `file` is at least as new as the answer.

        Executing such a file, including the answer's own, would run the answer's code without instrumentation.
        """
        try:
            return os.stat(file).st_ctime_ns >= self._written_ns
        except (OSError, ValueError):
            return False

    def _is_answers_doing(self, reach: str, frame: FrameType | None) -> bool:
        """Return whether the answer caused this. Files and processes count via any helper, including a thread."""
        for caller in _walk(frame):
            if caller.f_code in self._codes:
                return True
            module = _name_standard_module(caller)
            if reach in _PROXY_MODULES:
                is_someone_else = module not in _PROXY_MODULES[reach]
            else:
                quotes = module in _REPORTERS or f"{module}.{caller.f_code.co_name}" in _QUOTERS
                is_someone_else = quotes or self._is_test_frame(caller)
            if is_someone_else:
                return False
        return reach != FRAMES

    def _is_test_frame(self, frame: FrameType) -> bool:
        """Return whether the frame runs a test or the test framework."""
        path = self._locate(frame.f_code.co_filename)
        if path or frame.f_code.co_filename.startswith("<doctest"):
            return not path or path in self._test_files
        return bool(_FRAMEWORKS.fullmatch(str(frame.f_globals.get("__name__"))))

    def _report_once(self, reach: str) -> None:
        if reach not in self._told:
            self._told.add(reach)
            self._report(reach)


def _find_caller() -> FrameType:
    """Return the frame that called the caller. `sys._getframe` would call the audit hook again."""
    try:
        raise LookupError
    except LookupError as e:
        return e.__traceback__.tb_frame.f_back.f_back  # type: ignore[union-attr,return-value]


def _name_standard_module(frame: FrameType) -> str:
    """Return the package of the standard library that the frame runs, or ""."""
    file = frame.f_code.co_filename
    is_standard = file.startswith((_STDLIB_FOLDER, "<frozen")) and "-packages/" not in file
    return str(frame.f_globals.get("__name__")).partition(".")[0] if is_standard else ""


def _walk(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back


def _call_watch(method: str, place: ast.AST, *arguments: Any) -> Any:
    return ast.copy_location(
        ast.Call(ast.Attribute(ast.Constant(_WATCH_PLACEHOLDER), method, ast.Load()), [*arguments], []), place
    )


class _Instrumenter(ast.NodeTransformer):
    """Wraps the values that a function looks up, passes, returns, imports or gets from calls in calls of the watch."""

    def _watch(self, node: Any) -> Any:
        """Instrument a value that is being used. Only here is a plain name passed to the watch."""
        return _call_watch("see", node, node) if isinstance(node, ast.Name) else self.visit(node)

    def visit_Attribute(self, node: Any) -> Any:
        node.value = self._watch(node.value)
        return _call_watch("see", node, node) if isinstance(node.ctx, ast.Load) else node

    def visit_Subscript(self, node: ast.Subscript) -> Any:
        node.slice = self.visit(node.slice)
        return self.visit_Attribute(node)

    def visit_Call(self, node: ast.Call) -> Any:
        if isinstance(node.func, ast.Attribute):
            node.func.value = self._watch(node.func.value)
        else:
            node.func = self.visit(node.func)
        node.args = list(map(self._watch, node.args))
        for keyword in node.keywords:
            keyword.value = self._watch(keyword.value)
        return _call_watch("see", node, node)

    def visit_Return(self, node: Any) -> Any:
        node.value = node.value and self._watch(node.value)
        return node

    visit_Yield = visit_Return

    def visit_Import(self, node: ast.Import) -> Any:
        return [node, *(ast.Expr(_call_watch("see_import", node, ast.Constant(alias.name))) for alias in node.names)]

    def visit_ImportFrom(self, node: ast.ImportFrom) -> Any:
        module = ast.Constant("." * node.level + (node.module or ""))
        names = [ast.Name(alias.asname or alias.name, ast.Load()) for alias in node.names if alias.name != "*"]
        report_import = ast.Expr(_call_watch("see_import", node, module))
        watch_names = [ast.Expr(self._watch(name)) for name in names]
        return [node, report_import, *watch_names]

    def visit_FunctionDef(self, node: Any) -> Any:
        returns = node.returns
        node.returns = None
        self.generic_visit(node)
        node.returns = returns
        node.body.insert(ast.get_docstring(node) is not None, ast.Expr(self._enter(node)))
        return node

    visit_AsyncFunctionDef = visit_FunctionDef

    def visit_Lambda(self, node: ast.Lambda) -> Any:
        self.generic_visit(node)
        node.body = ast.BoolOp(ast.Or(), [self._enter(node), node.body])
        return node

    def _enter(self, node: Any) -> Any:
        parameters = (*node.args.posonlyargs, *node.args.args)
        first: list[Any] = [ast.Name(parameter.arg, ast.Load()) for parameter in parameters[:1]]
        if not first and node.args.vararg:
            first = [ast.Starred(ast.Name(node.args.vararg.arg, ast.Load()), ast.Load())]
        return _call_watch("enter", node, *first)

    def visit_AnnAssign(self, node: ast.AnnAssign) -> Any:
        """Leave the annotation alone, because it may be stored as text."""
        node.target = self.visit(node.target)
        node.value = node.value and self.visit(node.value)
        return node

    def visit_arg(self, node: ast.AST) -> Any:
        return node

    visit_MatchValue = visit_MatchClass = visit_MatchMapping = visit_arg  # patterns cannot contain calls
