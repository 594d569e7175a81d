"""What all steps of one `haloforge improve` share: the request, the folder with its settings, and the time."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput
from haloforge.improve.folder import ImproveFolder, Measurement
from haloforge.improve.request import Request
from haloforge.improve.steps import Steps

MIN_DURATION_S = 300.0
RESERVED_SHARE = 0.08
"""The final evaluations and the export get at least this share of the total time, because llama.cpp uses the CPU."""
LATE_SHARE = 0.02
"""A step that overruns by this share of the total time is stopped. Only an export without evaluation may follow."""


@dataclass
class Job:
    request: Request
    folder: ImproveFolder
    config: RaftConfig
    """The settings of the run."""
    steps: Steps
    deadline: Deadline
    duration_s: float

    def change_settings(self, values: Mapping[str, Any]) -> None:
        self.config = self.config.with_values(values)
        self.folder.write_settings(self.config)

    @property
    def training_deadline(self) -> Deadline:
        """When the run must end, so that the other measurements and the export still fit."""
        # Those are the few-shot baseline, and about one exported file.
        reserved_s = 2 * self.steps.get_seconds(Measurement.START.step)  # unknown if the run tests by itself
        return Deadline(self.deadline.at - max(reserved_s, RESERVED_SHARE * self.duration_s))

    def add_slack(self, deadline: Deadline | None = None) -> Deadline:
        """Return when a step is stopped that should have ended at this deadline, or else at the command's."""
        return Deadline((deadline or self.deadline).at + LATE_SHARE * self.duration_s)


def open_job(request: Request, folder: ImproveFolder, deadline: Deadline) -> Job:
    """Resume the folder, or begin it. Raises BadInput."""
    duration_s = deadline.seconds_left
    config = folder.resume(request.describe())
    if config is None:
        if duration_s < MIN_DURATION_S:
            raise BadInput(f"nothing can be learned in less than {MIN_DURATION_S / 60:.0f} minutes: give it some hours")
        config = folder.create(request.describe(), request.overrides)
    return Job(request, folder, config, Steps(folder.steps), deadline, duration_s)
