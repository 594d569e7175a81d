"""A candidate's trial: the beginning of an ordinary run, which trains briefly and never sees the test tasks."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from haloforge.config.deadline import Deadline, TimeIsUp
from haloforge.jobs import raft
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, UpdateEntry, get_checkpoint
from haloforge.run.loop.forgetting import copy_general_answers
from haloforge.run.loop.raft import train_cycles
from haloforge.run.loop.rollback import RewardsCollapsed
from haloforge.run.loop.run import RaftRun
from haloforge.sweep.choosing import Trial
from haloforge.sweep.request import Request


@dataclass(frozen=True)
class TrialPlan:
    training_s: float
    leader: Path | None
    """The first candidate that was measured. All evaluate as many tasks as it does."""
    same_start: Path | None
    """A candidate that has measured the same starting model."""


def run_trial(request: Request, name: str, plan: TrialPlan, deadline: Deadline, quiet: bool) -> Trial | None:
    """Run or resume a trial. None: the deadline came first. Any other failure is raised."""
    results = []

    async def loop(run: RaftRun) -> None:
        run.folder.statistics["run"]["sweep_size"] = len(request.candidates)
        await run.resume()
        try:
            with suppress(TimeIsUp):
                await _measure_start(run, plan)
                await _train(run, plan.training_s)
                results.append(_read_result(run))
        except* RewardsCollapsed:
            await run.close()
            raise
        await run.close()

    raft.run_job(request.resolve(name), quiet=quiet, deadline=deadline, loop=loop)
    return results[-1] if results else None


async def _measure_start(run: RaftRun, plan: TrialPlan) -> None:
    if plan.same_start and not run.folder.statistics["checkpoints"]:
        _copy_start(RunFolder.read(plan.same_start), run.folder)

    await run.evaluated_tasks.fit_to_deadline(RunFolder.read(plan.leader) if plan.leader else run.folder)
    run.evaluated_tasks.sets.clear()  # from here on, the run has no test tasks
    await run.checkpoints.validate_start()
    await run.evaluator.complete_cycle(0)
    await run.forgetting.measure_start()


def _copy_start(source: RunFolder, target: RunFolder) -> None:
    """Copy the starting model's answers. Their verdicts come from the cache."""
    samples, _ = source.validation_rows(Checkpoint(0))
    samples.copy_to(target.validation_rows(Checkpoint(0))[0])
    if "general" in source.statistics["run"]:
        target.statistics["run"]["general"] = source.statistics["run"]["general"]
        copy_general_answers(source, target)


async def _train(run: RaftRun, seconds: float) -> None:
    """Train for what is left of `seconds`, and validate the newest weights. Raises TimeIsUp."""
    run.pause_at = Deadline.after(seconds - _sum_seconds(_read_updates(run.folder)))
    open_cycle = await train_cycles(run)
    await run.checkpoints.validate_newest(open_cycle)

    if open_cycle and run.get_update_deadline() is not run.pause_at:
        raise TimeIsUp  # it has had less time than the other candidates


def _read_result(run: RaftRun) -> Trial:
    statistics = run.folder.statistics
    start, *trained = statistics["checkpoints"]
    updates = _read_updates(run.folder)
    outcomes = run.checkpoints.read_outcomes(get_checkpoint(trained[-1])) if trained else {}

    trouble = ""
    if statistics["rollbacks"]:
        trouble = f"rolled back, because {statistics['rollbacks'][0]['reason']}"
    elif not outcomes:
        trouble = "no validation answer has a verdict" if trained else "no sample could be trained on"

    return Trial(
        scores={id_: outcome.score for id_, outcome in outcomes.items()},
        groups={id_: group for id_, group in run.checkpoints.groups.items() if id_ in outcomes},
        start_score=start.get("validation"),
        updates=len(updates),
        seconds=_sum_seconds(updates),
        trouble=trouble,
    )


def _read_updates(folder: RunFolder) -> list[UpdateEntry]:
    return folder.read_updates(range(1, len(folder.statistics["cycles"]) + 1))


def _sum_seconds(updates: list[UpdateEntry]) -> float:
    return sum(update["seconds"]["updates"] for update in updates)
