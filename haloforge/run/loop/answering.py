"""Runs a checkpoint on validation or test tasks, with the same generator and verifiers as in training."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import groupby
from typing import Literal

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, TimeIsUp, keep_deadline
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.evaluation.evaluate import evaluate
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.sampling import RolloutRunner
from haloforge.judge.api.tasks import get_form
from haloforge.progress.stages import Stage
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.weight_sync import WeightSync

StageName = Literal["validate", "evaluate", "replay", "general", "baseline"]


@dataclass(frozen=True)
class Answering:
    runner: RolloutRunner
    weights: WeightSync
    config: RaftConfig
    monitor: Monitor
    deadline: Deadline | None
    _seconds: dict[tuple[StageName, Checkpoint], float] = field(init=False, default_factory=lambda: defaultdict(float))

    def get_seconds(self, name: StageName, checkpoint: Checkpoint) -> float:
        """Return how long this command has been answering for a checkpoint's stage, in one call or several."""
        return self._seconds[name, checkpoint]

    def make_greedy_request(self, task: Task, cycle: int) -> SampleRequest:
        return SampleRequest(
            id=f"{cycle}/eval/{task.id}/0",
            task=task,
            cycle=cycle,
            index=0,
            seed=0,
            temperature=0.0,
            max_new_tokens=self.config.generation.max_new_tokens,
            form=get_form(task),
        )

    def make_test_request(self, task: Task, cycle: int, index: int = 0, temperature: float = 0.0) -> SampleRequest:
        """Return the request for one of a test task's answers. The first is greedy."""
        seed = derive_seed(self.config.seed, "evaluate", cycle, task.id, index)
        id_ = f"{cycle}/eval/{task.id}/{index}"
        return replace(self.make_greedy_request(task, cycle), id=id_, index=index, seed=seed, temperature=temperature)

    async def answer(
        self,
        name: StageName,
        checkpoint: Checkpoint,
        requests: Sequence[SampleRequest],
        files: Sequence[RowFile],
    ) -> list[VerifiedSample]:
        """Generate and verify the answers to these requests with the checkpoint's weights.

        At the deadline, only the tasks before the first unfinished one are returned. Later tasks that did finish tend
        to have short answers, so they would bias the rate. Their samples stay on disk for a resumed run.
        """
        tasks = {request.task.id: request.task for request in requests}
        stage = self.monitor.make_stage(name, checkpoint.cycle, total=len(requests))

        start_time = time.monotonic()
        try:
            async with keep_deadline(self.deadline), self.weights.pin_checkpoint(checkpoint):
                return await self._evaluate(tasks, requests, files, stage)
        except TimeIsUp:
            return _keep_finished_beginning(requests, files)
        finally:
            self._seconds[name, checkpoint] += time.monotonic() - start_time

    async def score_stored(
        self, name: StageName, checkpoint: Checkpoint, tasks: Mapping[str, Task], files: Sequence[RowFile]
    ) -> list[VerifiedSample]:
        """Verify a checkpoint's stored answers to these tasks. Its weights are not needed. Raises TimeIsUp."""
        samples = [sample for sample in RolloutRows(*files).samples.values() if sample.prompt_id in tasks]
        samples.sort(key=lambda sample: (sample.prompt_id, sample.index))
        requests = [
            replace(self.make_greedy_request(tasks[sample.prompt_id], checkpoint.cycle), id=sample.id)
            for sample in samples
        ]
        stage = self.monitor.make_stage(name, checkpoint.cycle, total=len(requests))

        # Each request has its sample already, so nothing is generated.
        async with keep_deadline(self.deadline):
            return await self._evaluate(tasks, requests, files, stage)

    async def _evaluate(
        self, tasks: Mapping[str, Task], requests: Sequence[SampleRequest], files: Sequence[RowFile], stage: Stage
    ) -> list[VerifiedSample]:
        with self.monitor.sheet.spend("evaluate"):
            rollout = await evaluate(
                self.runner.generator,
                self.runner.grader,
                tasks,
                requests,
                in_flight=self.config.in_flight,  # one engine answers all of them
                files=files,
                stage=stage,
                progress=self.monitor.progress,
            )
        return rollout.verified


def _keep_finished_beginning(requests: Sequence[SampleRequest], files: Sequence[RowFile]) -> list[VerifiedSample]:
    """Return the answers of the tasks before the first unfinished one.

    The other verdicts are removed from their file, so that every reader of the file counts the same tasks.
    """
    rows = RolloutRows(*files)
    finished_ids: set[str] = set()
    for _, task_requests in groupby(requests, key=lambda request: request.task.id):
        request_ids = {request.id for request in task_requests}
        if not request_ids <= rows.results.keys():
            break
        finished_ids |= request_ids

    _, verdicts = files
    write_text(verdicts.path, "".join(format_json_line(row) for row in verdicts.read() if row["id"] in finished_ids))
    return rows.select(finished_ids)
