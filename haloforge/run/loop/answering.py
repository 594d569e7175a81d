"""Has a checkpoint answer validation or test tasks, through the same generator and verifiers as training tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Literal

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, TimeIsUp, keep_deadline
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout.rows import RolloutRows
from haloforge.run.rollout.sampling import RolloutRunner


@dataclass(frozen=True)
class Answering:
    runner: RolloutRunner
    weights: WeightSync
    config: RaftConfig
    monitor: Monitor
    deadline: Deadline | None

    def make_greedy_request(self, task: Task, cycle: int) -> SampleRequest:
        return SampleRequest(
            id=f"{cycle}/eval/{task.id}/0",
            prompt=task,
            cycle=cycle,
            index=0,
            seed=0,
            temperature=0.0,
            max_new_tokens=self.config.generation.max_new_tokens,
            form=task.form,
        )

    async def answer(
        self,
        name: Literal["validate", "evaluate"],
        checkpoint: Checkpoint,
        requests: Sequence[SampleRequest],
        files: Sequence[RowFile],
    ) -> list[VerifiedSample]:
        """Return the requests' verified answers; at the deadline, those of the tasks before the first unfinished one.

        Later tasks that are finished have the short answers, so they would distort the rate. Their samples stay.
        """
        tasks = {request.prompt.id: request.prompt for request in requests}
        stage = self.monitor.make_stage(name, checkpoint.cycle, total=len(requests))
        runner = replace(self.runner, in_flight=self.config.in_flight)  # one engine answers all of them

        try:
            async with keep_deadline(self.deadline), self.weights.pin_checkpoint(checkpoint):
                with self.monitor.sheet.spend("evaluate"):
                    rollout = await runner.run_stage(stage, self.monitor.progress, requests, tasks, files)
        except TimeIsUp:
            return _keep_finished_beginning(requests, files)
        return rollout.verified


def _keep_finished_beginning(requests: Sequence[SampleRequest], files: Sequence[RowFile]) -> list[VerifiedSample]:
    """Keep only the verdicts of the tasks before the first unfinished one, so that all readers count the same."""
    rows = RolloutRows(*files)
    finished: set[str] = set()
    for _, of_task in groupby(requests, key=lambda request: request.prompt.id):
        wanted = {request.id for request in of_task}
        if not wanted <= rows.results.keys():
            break
        finished |= wanted

    _, verdicts = files
    write_text(verdicts.path, "".join(format_json_line(row) for row in verdicts.read() if row["id"] in finished))
    return rows.select(finished)
