"""Sends a training's curves to the trackers of `watching.trackers`. A slow or failing tracker never stops training.

`<folder>/tracker_NAME.json` has the id of the tracker's run and the last point sent of each curve. So a resumed
training continues the same tracker run, and repeats no point.
"""

from __future__ import annotations

import json
import logging
import threading
from collections.abc import Mapping
from pathlib import Path
from queue import SimpleQueue
from typing import Any

from haloforge.config import RaftConfig, SftConfig, flatten
from haloforge.core.files import write_text
from haloforge.core.secrecy import select_shown_settings
from haloforge.hardware.packages import require_extra
from haloforge.progress.stages import ProgressListener
from haloforge.progress.terminal import summarise_error
from haloforge.run.reports.curves import select_cycle_scalars, select_step_scalars
from haloforge.run.reports.trackers import TRACKERS, Tracker

log = logging.getLogger("haloforge")

CLOSE_S = 60.0
"""How long the end of a training waits for a tracker."""


def require_trackers(config: RaftConfig | SftConfig) -> None:
    """Raise MissingTool if a tracker's package is not installed."""
    for name in config.watching.trackers:
        require_extra(name)


def start_trackers(config: RaftConfig | SftConfig, folder: Path) -> list[ProgressListener]:
    settings = select_shown_settings(flatten(config.model_dump(mode="json")))
    listeners: list[ProgressListener] = []
    for name in dict.fromkeys(config.watching.trackers):
        try:
            listeners.append(Tracking(name, TRACKERS[name](), folder, settings))
        except Exception as e:
            _warn_of_failure(name, e)
    return listeners


class Tracking(ProgressListener):
    """Feeds one tracker, from a thread of its own."""

    def __init__(self, name: str, tracker: Tracker, folder: Path, settings: Mapping[str, Any]) -> None:
        self._name = name
        self._tracker = tracker
        self._steps: dict[int, int] = {}
        """Optimizer steps of each complete cycle: a tracker's steps count through the whole run."""
        self._points: SimpleQueue[tuple[str, int, dict[str, float]] | None] = SimpleQueue()
        self._finished = False
        self._thread = threading.Thread(target=self._feed, args=(folder, settings), name=name, daemon=True)
        self._thread.start()

    def row(self, cycle: int, row: Mapping[str, float]) -> None:
        step = int(row["step"]) + sum(steps for earlier, steps in self._steps.items() if earlier < cycle)
        self._points.put(("step", step, {f"train/{name}": value for name, value in select_step_scalars(row).items()}))

    def trained(self, cycle: int, rows: list[dict[str, float]]) -> None:
        for row in rows:
            self.row(cycle, row)

    def cycle(self, entry: Mapping[str, Any]) -> None:
        self._steps[entry["cycle"]] = entry.get("optimizer_steps", 0)
        self._points.put(("cycle", entry["cycle"], select_cycle_scalars(entry)))

    def close(self, how: str) -> None:
        self._finished = how == "finished"
        self._points.put(None)
        self._thread.join(CLOSE_S)
        if self._thread.is_alive():
            log.warning("%s has not answered for %g s: it may lack the last figures", self._name, CLOSE_S)

    def _feed(self, folder: Path, settings: Mapping[str, Any]) -> None:
        file = folder / f"tracker_{self._name}.json"
        try:
            state = json.loads(file.read_text(encoding="utf-8")) if file.exists() else {"id": None, "sent": {}}
            state["id"] = self._tracker.open(folder, settings, state["id"])
            write_text(file, json.dumps(state))

            while point := self._points.get():
                axis, position, figures = point
                unsent = {name: value for name, value in figures.items() if position > state["sent"].get(name, -1)}
                if unsent:
                    self._tracker.log(axis, position, unsent)
                    state["sent"] |= dict.fromkeys(unsent, position)
                    write_text(file, json.dumps(state))
            self._tracker.close(self._finished)
        except Exception as e:
            _warn_of_failure(self._name, e)


def _warn_of_failure(name: str, error: Exception) -> None:
    log.warning("watching.trackers: the training goes on without %s: %s", name, summarise_error(error))
    log.debug("%s failed", name, exc_info=error)
