"""Calls: run a preloaded function in a fork of a sandbox's process 1, as if Python had just started.

`preload_modules` runs in the zygote, `run_call` in the forked child. All of the sample's memory is then a copy of
process 1's, so nothing that a sample must not see may ever be in there: see `Init`.

Starting an interpreter costs more than all else that a sandbox does, hence the fork. What a new program would not have
inherited is reset by hand. Such a list can be incomplete unnoticed, so a test compares a call with a started
Python item by item. Memory cannot be reset: the zygote sees neither arguments nor files, or the next sandbox would
inherit them.
"""

from __future__ import annotations

import atexit
import gc
import os
import sys
from _signal import SIG_DFL, SIGINT, SIGXCPU, default_int_handler, signal

TYPE_CHECKING = False  # importing typing would make every clone larger
if TYPE_CHECKING:
    from collections.abc import Callable, Iterator
    from importlib.machinery import ModuleSpec
    from importlib.metadata import Distribution, DistributionFinder
    from typing import NoReturn

SCRIPT = "haloforge.judge.sandbox.script"
"""The module that every zygote with a flavour preloads."""
ONE_THREAD_VARIABLES = {"OPENBLAS_NUM_THREADS": "1", "OMP_NUM_THREADS": "1", "MKL_NUM_THREADS": "1"}
"""Set before modules are imported: a process that clones itself has one thread."""

# A sample may have set the public names to something else.
_exit = os._exit
_collect = gc.collect

_DEEPER = 1
"""Frames between `run_call` and the function that it calls."""
_OURS = "haloforge.judge.sandbox."
_INFO = ".dist-info"
_ModuleType = type(sys)


def preload_modules(modules: list[str], packages: list[str]) -> None:
    """Import `modules`, with `packages` (paths in a site-packages folder) importable, then and later.

    Raises OSError; its file name is the word import and the module.
    """
    import importlib
    import site

    # What `site` does for a Python that was started without -S; programs call exit().
    site.setquit()
    site.setcopyright()
    site.sethelper()
    compile("", "", "exec")  # the first one in a process makes the parser's types, which takes longer than a call
    if packages:
        sys.meta_path.append(ShownPackageFinder(packages))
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
    """Finds the packages that the sandbox shows, and nothing else of the folder that they lie in.

    That folder on sys.path would also offer what cannot be opened in the sandbox, or what should not be in it: pandas
    would find pyarrow and start its threads, and a process with threads cannot be cloned.
    """

    def __init__(self, paths: list[str]) -> None:
        self.paths = {_module_name(path): path for path in paths if not path.endswith(_INFO)}
        self.infos = [path for path in paths if path.endswith(_INFO)]

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        from importlib.machinery import ModuleSpec
        from importlib.util import spec_from_file_location

        if path is not None or name not in self.paths:
            return None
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
    for n in range(2, len(parts)):
        package = ".".join(parts[:n])
        if package not in sys.modules:
            module = sys.modules[package] = _ModuleType(package)
            module.__path__ = [f"{sys.modules['haloforge'].__path__[0]}/{'/'.join(parts[1:n])}"]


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
        # SIGPIPE and SIGXFSZ stay ignored, as Python has them.
        signal(SIGXCPU, SIG_DFL)
        signal(SIGINT, default_int_handler)
        if numpy_random := sys.modules.get("numpy.random"):
            numpy_random.seed()  # the module random does so by itself
        sys.setrecursionlimit(sys.getrecursionlimit() + _measure_depth() + _DEEPER)  # programs count on all of it
        sys.set_int_max_str_digits(0)  # a guard for servers; here the limit of CPU time is one
        gc.enable()
        code = _exit_code(function, argument)
    finally:
        _exit(code)


def _exit_code(function: Callable[[bytes], object], argument: bytes) -> int:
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
        traceback = e.__traceback__
        while traceback and str(traceback.tb_frame.f_globals.get("__name__")).startswith(_OURS):
            traceback = traceback.tb_next
        sys.excepthook(type(e), e.with_traceback(traceback), traceback)
        code = 1
    if threading := sys.modules.get("threading"):
        threading._shutdown()  # waits for non-daemon threads
    atexit._run_exitfuncs()
    code = _flush_streams(code)
    # What still lives ends now, and files are written out by that.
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
