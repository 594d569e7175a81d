"""Record which lines of the project run.

coverage.py is not used, because it would have to be installed in the owner's environment, which must stay unchanged.
"""

from __future__ import annotations

import dis
import os
import sys
import threading
from types import CodeType, FrameType
from typing import Any, Dict, Set

Lines = Dict[str, Set[int]]
MAX_EVENTS = 2000
"""If a function runs more lines than this in one test, all its lines count as run, and tracing it stops."""


class Tracer:
    def __init__(self, root: str) -> None:
        self._root = root + "/"
        self._paths: dict[str, str] = {}
        self._lines: Lines = {}
        self._tracers_by_code: dict[int, tuple[CodeType, Any]] = {}
        self._max_events = 0.0

    def locate(self, file: str) -> str:
        """Return the path of a file in the project; "" if it lies elsewhere."""
        if file not in self._paths:
            path = "" if file.startswith("<") else os.path.realpath(file)
            self._paths[file] = path[len(self._root) :] if path.startswith(self._root) else ""
        return self._paths[file]

    def start(self, exact: bool = False) -> None:
        self._max_events = float("inf") if exact else MAX_EVENTS
        threading.settrace(self._on_call)
        sys.settrace(self._on_call)

    def stop(self) -> None:
        threading.settrace(None)  # type: ignore[arg-type,unused-ignore]
        sys.settrace(None)

    def take(self) -> Lines:
        """Return the lines that ran since the last call."""
        taken = {path: set(lines) for path, lines in list(self._lines.items()) if lines}
        for lines in list(self._lines.values()):
            lines.clear()  # cleared in place: running frames, such as a fixture's, still hold these sets
        self._tracers_by_code = {}
        return taken

    def _on_call(self, frame: FrameType, event: str, argument: Any) -> Any:
        code = frame.f_code
        if self._paths.get(code.co_filename) == "":
            return None
        entry = self._tracers_by_code.get(id(code))
        if entry is None:
            entry = self._tracers_by_code[id(code)] = (code, self._make_line_tracer(code))
        return entry[1]

    def _make_line_tracer(self, code: CodeType) -> Any:
        path = self.locate(code.co_filename)
        if not path:
            return None
        lines = self._lines.setdefault(path, set())
        events_left = self._max_events

        def on_line(frame: FrameType, event: str, argument: Any) -> Any:
            nonlocal events_left
            lines.add(frame.f_lineno)
            events_left -= 1
            if events_left <= 0:
                frame.f_trace_lines = False
                if self._tracers_by_code.get(id(code), (code, None))[1] is on_line:
                    lines.update(line for _, line in dis.findlinestarts(code) if line)
                    self._tracers_by_code[id(code)] = (code, None)
            return on_line

        return on_line


def merge_lines(into: Lines, more: Lines) -> Lines:
    for path, lines in more.items():
        into.setdefault(path, set()).update(lines)
    return into
