"""Run a Python file of the sandbox as `python FILE WORDS…` would.

opened.call("haloforge.judge.sandbox.script:main", b"main.py")
"""

from __future__ import annotations

import os
import sys

_DEFAULT_RECURSION_LIMIT = 1000
_HUGE_RECURSION_LIMIT = 1 << 30
"""Programs set limits near the largest C int, to which nothing can be added."""


def check(argument: bytes) -> None:
    """Only compile the file `argument`; where that fails, end as `main` would."""
    path = os.path.abspath(os.fsdecode(argument))
    compile(_source(path), path, "exec", dont_inherit=True)


def main(argument: bytes) -> None:
    """Run a script. `argument` holds its file name and command-line arguments, separated by zero bytes."""
    sys.argv[:] = [os.fsdecode(word) for word in argument.split(b"\0")]
    path = os.path.abspath(sys.argv[0])
    source = _source(path)
    sys.path[0] = os.path.dirname(path)
    sys.orig_argv[1:] = sys.argv
    namespace = sys.modules["__main__"].__dict__
    namespace.update(__file__=path, __builtins__=sys.modules["builtins"])
    if sys.version_info < (3, 15):
        namespace["__cached__"] = None
    if sys.version_info < (3, 14):
        namespace["__annotations__"] = {}
    own_frames = 2 if sys.version_info < (3, 12) else 1  # this function, and before 3.12 also the call of exec
    sys.setrecursionlimit(sys.getrecursionlimit() + own_frames)
    _add_to_recursion_limits(sys.getrecursionlimit() - _DEFAULT_RECURSION_LIMIT)
    exec(compile(source, path, "exec", dont_inherit=True), namespace)


def _add_to_recursion_limits(frames: int) -> None:
    """Keep the frames below the script from counting against a limit that it sets itself, such as `n + 10`."""
    set_limit = sys.setrecursionlimit

    def setrecursionlimit(limit: int, /) -> None:
        set_limit(limit + frames if 0 < limit < _HUGE_RECURSION_LIMIT else limit)

    sys.setrecursionlimit = setrecursionlimit


def _source(path: str) -> bytes:
    try:
        with open(path, "rb") as f:
            return f.read()
    except OSError as e:
        print(f"{sys.executable}: can't open file {path!r}: [Errno {e.errno}] {e.strerror}", file=sys.stderr)
        sys.exit(2)
