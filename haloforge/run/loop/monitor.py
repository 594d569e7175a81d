"""Bundles the progress listener and the time sheet that the loop's stages report to."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from haloforge.progress.stages import ProgressListener, Stage
from haloforge.progress.time_sheet import TimeSheet


@dataclass(frozen=True)
class Monitor:
    progress: ProgressListener
    sheet: TimeSheet
    num_cycles: int | None

    def make_stage(self, name: str, cycle: int, **counts: Any) -> Stage:
        return Stage(name, cycle, self.num_cycles, **counts)
