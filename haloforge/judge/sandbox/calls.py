"""Calls: run a preloaded function in a fork of a sandbox's process 1, as if Python had just started.

`preload_modules` runs in the zygote, and `run_call` in the forked child. The sample's memory is a copy of process 1's,
so process 1 must never hold anything that a sample may not see (see init.py).

Forking avoids starting an interpreter, which costs more than everything else that a sandbox does. State that a new
program would not inherit is reset by hand. Since something could be missed, a test compares a call with a freshly
started Python, item by item. Memory cannot be reset, so the zygote never sees arguments or files: the next sandbox
would inherit them.
"""

from __future__ import annotations

import atexit
import gc
import os
import sys
from _signal import SIG_DFL, SIGINT, SIGXCPU, default_int_handler, signal

TYPE_CHECKING = False  # importing typing would make every clone larger
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from importlib.metadata import Distribution, DistributionFinder
    from typing import NoReturn

SCRIPT = "haloforge.judge.sandbox.script"
"""The module that every zygote with a flavour preloads."""
ONE_THREAD_VARIABLES = {"OPENBLAS_NUM_THREADS": "1", "OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1"}
"""Set before modules are imported, because a process must have only one thread to clone itself."""

# Saved now, because a sample may replace os._exit and gc.collect.
_exit = os._exit
_collect = gc.collect

_EXTRA_FRAMES = 1
"""Frames between `run_call` and the function that it calls."""
_SANDBOX_PACKAGE = "haloforge.judge.sandbox."
_DIST_INFO = ".dist-info"
_PYTEST_MODULES = ("pytest", "_pytest", "pluggy")
_ModuleType = type(sys)


def preload_modules(
    modules: Sequence[str], packages: list[str], sites: Sequence[str] = (), editable: Sequence[tuple[str, str]] = ()
) -> None:
    """Import `modules`. All else becomes and stays importable; see flavours.py.

    Raises OSError, with "import <module>" as its file name.
    """
    import importlib.machinery  # before the finders, which need these two
    import importlib.util
    import site

    # What `site` does for a Python that was started without -S; programs call exit().
    site.setquit()
    site.setcopyright()
    site.sethelper()
    compile("", "", "exec")  # warm up: the first compile creates the parser's types, which takes longer than a call

    sys.path += sites
    if packages or editable:
        sys.meta_path.append(ShownPackageFinder(packages, editable))
    if sites and packages:  # haloforge's runner needs its own version of pytest, whichever the environment has
        pytest_paths = [path for path in packages if _module_name(path) in _PYTEST_MODULES]
        sys.meta_path.insert(0, ShownPackageFinder(pytest_paths))
    for name in (SCRIPT, *modules):
        try:
            _stub_packages(name)
            importlib.import_module(name)
        except Exception as e:
            remedy = f"install it for {sys.executable}, name its package too, or leave it out"
            raise OSError(0, f"{type(e).__name__}: {e}; {remedy}", f"import {name}") from e
        if len(os.listdir("/proc/self/task")) > 1:
            raise OSError(0, "it starts threads, which would be missing in the sandbox; leave it out", f"import {name}")


class ShownPackageFinder:
    """An import finder for exactly the mounted packages, and nothing else in their site-packages folder.

    Putting that folder on sys.path would also offer packages that are unreadable or unwanted in the sandbox. For
    example, pandas would find pyarrow and start its threads, and a process with threads cannot be cloned.
    """

    def __init__(self, paths: list[str], editable: Sequence[tuple[str, str]] = ()) -> None:
        self.paths = {_module_name(path): path for path in paths if not path.endswith(_DIST_INFO)} | dict(editable)
        self.infos = [path for path in paths if path.endswith(_DIST_INFO)]

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        if name not in self.paths and not any(known.startswith(f"{name}.") for known in self.paths):
            return None

        # Only now, because these imports may ask this finder too.
        from importlib.machinery import ModuleSpec
        from importlib.util import spec_from_file_location

        if name not in self.paths:
            return ModuleSpec(name, None, is_package=True)  # a namespace
        file = self.paths[name]
        if not os.path.isdir(file):
            return spec_from_file_location(name, file)
        if os.path.exists(f"{file}/__init__.py"):
            return spec_from_file_location(name, f"{file}/__init__.py", submodule_search_locations=[file])
        spec = ModuleSpec(name, None, is_package=True)
        spec.submodule_search_locations = [file]
        return spec

    def find_distributions(self, context: DistributionFinder.Context) -> Iterator[Distribution]:
        from importlib.metadata import PathDistribution
        from pathlib import Path

        for path in self.infos:
            name = os.path.basename(path).partition("-")[0].replace(".", "_").lower()
            if (context.name or name).replace("-", "_").replace(".", "_").lower() == name:
                yield PathDistribution(Path(path))


def _module_name(path: str) -> str:
    name = os.path.basename(path)
    return name if os.path.isdir(path) else name.partition(".")[0]


def _stub_packages(name: str) -> None:
    """Stub the parent packages of a haloforge module, because their `__init__` would import half of haloforge."""
    parts = name.split(".")
    if parts[0] != "haloforge":
        return
    for depth in range(2, len(parts)):
        package = ".".join(parts[:depth])
        if package not in sys.modules:
            module = sys.modules[package] = _ModuleType(package)
            module.__path__ = [f"{sys.modules['haloforge'].__path__[0]}/{'/'.join(parts[1:depth])}"]


def find_function(entry: str) -> Callable[[bytes], object]:
    """Return the function named by "module:function". Raises LookupError or AttributeError."""
    module, _, name = entry.partition(":")
    return getattr(sys.modules[module], name)


def run_call(function: Callable[[bytes], object], argument: bytes, work: str) -> NoReturn:
    """Imitate a Python that has just started in `work`: call the function, then exit as Python does."""
    code = 1
    try:
        # Only now: process 1 itself must never import from the sample's folder.
        sys.path.insert(0, work)
        sys.dont_write_bytecode = True
        sys.argv[:] = [""]
        sys.orig_argv[:] = [sys.executable]
        sys.modules["__main__"] = _ModuleType("__main__")

        # SIGPIPE and SIGXFSZ stay ignored, as in any Python process.
        signal(SIGXCPU, SIG_DFL)
        signal(SIGINT, default_int_handler)

        if numpy_random := sys.modules.get("numpy.random"):
            numpy_random.seed()  # the `random` module reseeds itself after a fork, but numpy does not
        # Our own frames must not count against the program's recursion limit.
        sys.setrecursionlimit(sys.getrecursionlimit() + _measure_depth() + _EXTRA_FRAMES)
        sys.set_int_max_str_digits(0)  # this guard against slow conversions is not needed under a CPU limit
        gc.enable()
        code = _exit_code(function, argument)
    finally:
        _exit(code)


def _exit_code(function: Callable[[bytes], object], argument: bytes) -> int:
    """Call the function, shut down as the interpreter would, and return the exit code."""
    code = 0
    try:
        function(argument)
    except SystemExit as e:
        if e.code is not None and not isinstance(e.code, int):
            print(e.code, file=sys.stderr)
            code = 1
        else:
            code = (e.code or 0) & 0xFF
    except BaseException as e:
        # Print the traceback without the sandbox's own frames.
        traceback = e.__traceback__
        while traceback and str(traceback.tb_frame.f_globals.get("__name__")).startswith(_SANDBOX_PACKAGE):
            traceback = traceback.tb_next
        sys.excepthook(type(e), e.with_traceback(traceback), traceback)
        code = 1

    if threading := sys.modules.get("threading"):
        threading._shutdown()  # waits for non-daemon threads
    atexit._run_exitfuncs()
    code = _flush_streams(code)

    # Finalise the program's remaining objects, which flushes files that it left open.
    sys.stdout = sys.__stdout__
    sys.stderr = sys.__stderr__
    sys.modules.pop("__main__", None)
    _collect()
    return _flush_streams(code)


def _flush_streams(code: int) -> int:
    """Flush stdout and stderr. Return `code`, or Python's own 120 if that is 0 and a flush fails."""
    for stream in (getattr(sys, "stdout", None), getattr(sys, "stderr", None)):
        try:
            if stream is not None and not getattr(stream, "closed", False):
                stream.flush()
        except Exception:
            code = code or 120
    return code


def _measure_depth() -> int:
    depth = 0
    frame = sys._getframe()
    while frame := frame.f_back:  # type: ignore[assignment]
        depth += 1
    return depth
