"""Evaluates a generator on tasks. A run's validation and test, `benchmark` and the check of an export all do it here.

    with open_local_grader(config) as grader:
        requests = make_requests(tasks.values(), config.generation.max_new_tokens)
        rollout = await evaluate(generator, grader, tasks, requests, in_flight=32)
    outcomes = collect_outcomes(rollout.verified, tasks, groups)

To measure another prompt, make the requests of other wordings of the tasks. Answers are still verified against `tasks`.
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing

from haloforge.core.files import RowFile
from haloforge.core.records import Form, SampleRequest, Task
from haloforge.engine.seeds import derive_seed
from haloforge.evaluation.grading import Grader
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.sampling import Rollout, RolloutRunner
from haloforge.generators.base import Generator
from haloforge.judge.api.tasks import get_form
from haloforge.progress.stages import ListenerGroup, ProgressListener, Stage

log = logging.getLogger("haloforge")


async def evaluate(
    generator: Generator,
    grader: Grader,
    tasks: Mapping[str, Task],
    requests: Iterable[SampleRequest],
    *,
    in_flight: int,
    is_metered: bool = False,
    files: Sequence[RowFile] = (),
    stage: Stage | None = None,
    progress: ProgressListener | None = None,
) -> Rollout:
    """Return the answers to the requests with their verdicts, and the requests that got no answer.

    Args:
        tasks: what answers are verified against, by id.
        requests: those of one task follow each other.
        in_flight, is_metered: see `RolloutRunner`.
        files: one for samples, and one for verdicts. What they hold already is neither generated nor verified again.
            Without files, nothing is stored.
        stage: gets the counts, which `progress` shows.

    Raises:
        RunStopped: the generator or the verifiers have failed. With files, the same call continues.
    """
    stage = stage or Stage("evaluate")
    progress = progress or ListenerGroup()

    rows = RolloutRows(*files)
    if rows.samples:
        log.info("Loading cached samples... (%d generated, %d verified)", len(rows.samples), len(rows.results))
    # Requests that are made as time allows must not be made in advance, so all stored rows count for them.
    rows.count_into(stage, tasks, {request.id for request in requests} if isinstance(requests, Sequence) else None)

    with closing(rows), progress.during(stage):
        return await RolloutRunner(generator, grader, in_flight, is_metered).fill(rows, requests, tasks, stage)


def make_requests(
    tasks: Iterable[Task],
    max_new_tokens: int,
    *,
    forms: Mapping[str, Form] | None = None,
    samples: int = 0,
    temperature: float = 1.0,
    top_p: float = 1.0,
    seed: int = 0,
) -> Iterator[SampleRequest]:
    """Yield the requests for each task: index 0 is the greedy answer, and the others are the samples.

    Args:
        forms: how each task is presented, by id. None: in its own form.
    """
    for task in tasks:
        for index in range(1 + samples):
            yield SampleRequest(
                id=f"{task.id}/{index}",
                task=task,
                cycle=0,
                index=index,
                seed=derive_seed(seed, "benchmark", task.id, index),
                temperature=temperature if index else 0.0,
                max_new_tokens=max_new_tokens,
                top_p=top_p,
                form=forms[task.id] if forms else get_form(task),
            )
