"""RAFT: reward-ranked fine-tuning after Dong et al. 2023 (arXiv:2304.06767), with a verifier as the reward."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress

from haloforge.config.deadline import TimeIsUp
from haloforge.run.folders.statistics import Statistics, is_scoring_again
from haloforge.run.loop.baselines import measure_baselines
from haloforge.run.loop.cycle import Cycle
from haloforge.run.loop.cycle_statistics import describe_update
from haloforge.run.loop.diagnostics import warn_of_trouble
from haloforge.run.loop.resuming import is_cycle_trained
from haloforge.run.loop.rollback import RewardsCollapsed
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.stopping import schedule_cycles, schedule_updates, stop_if_nothing_kept


async def run_raft(run: RaftRun, before_training: Callable[[RaftRun], Awaitable[None]] | None = None) -> Statistics:
    """Train until the last cycle or the deadline, test the best checkpoint, and return the run's statistics.

    A cycle is one pass over the prompts, in updates of a few prompts each, with samples from one source (sources/).
    Every stage writes its results to the run folder at once and continues from what is there, so an interrupted run
    loses no sample and no verdict.

    Args:
        before_training: is called once the starting model is measured, and may stop the run by raising.
    """
    await run.resume()

    with suppress(TimeIsUp):  # the next command finishes an evaluation that the deadline interrupts
        await measure_start(run)
        if before_training:
            await before_training(run)

        try:
            open_cycle = await train_cycles(run)
        except* RewardsCollapsed:
            await close_after_collapse(run)
            raise

        await run.checkpoints.validate_newest(open_cycle)
        await measure_selected(run)

    await run.close()
    stop_if_nothing_kept(run.folder, run.config, run.curriculum)
    return run.folder.statistics


async def measure_start(run: RaftRun) -> None:
    await run.evaluated_tasks.fit_to_deadline(run.curriculum.leader)
    await score_again(run)
    await run.checkpoints.validate_start()
    await run.evaluator.complete_cycle(0)
    await run.forgetting.measure_start()
    await measure_baselines(run.baselines, run.evaluated_tasks.test_tasks, run.answering, run.folder)


async def measure_selected(run: RaftRun) -> None:
    await run.forgetting.check_selected(run.closing_seconds)
    await run.evaluator.evaluate_selected()


async def score_again(run: RaftRun) -> None:
    """If the reward, a tool or the like has changed, measure the held-out tasks again, and select by the new scores."""
    if is_scoring_again(run.folder.statistics):
        await run.evaluator.score_again()
        await run.checkpoints.score_again()
        del run.folder.statistics["run"]["to_score_again"]
        run.folder.save()


async def train_cycles(run: RaftRun) -> Cycle | None:
    """Train the remaining cycles. If the deadline interrupts one, return that cycle."""
    for number in schedule_cycles(run.folder, run.config, run.curriculum, run.num_cycles):
        if not is_cycle_trained(run.folder, number):
            cycle = await train_updates(run, number)
            if not cycle.is_finished:
                return cycle
            await run.training.save_final_adapter(cycle)
            await run.weights.sync_final_adapter(number)

        is_last = number == run.num_cycles
        await run.checkpoints.validate_cycle(number, is_last, is_required=run.curriculum.is_trial(number))
        await run.evaluator.complete_cycle(number)
        warn_of_trouble(run.folder, number)
    return None


async def train_updates(run: RaftRun, number: int) -> Cycle:
    """Generate, verify, select and train, for each of a cycle's updates that the time allows."""
    async with run.open_cycle(number) as (cycle, display, rollouts):
        for update in schedule_updates(cycle, run.folder, run.get_update_deadline):
            pending = await rollouts.generate(update)  # syncs the newest weights to the generator first
            rollout = await rollouts.verify(pending)  # verification began with the first sample
            selection = cycle.source.select(rollout.verified, update)

            entry = describe_update(cycle, update, rollout, selection)
            rollback = run.rollback_guard.decide(cycle, entry)
            if rollback:
                entry = await run.training.roll_back(cycle, entry, rollback)
            else:
                entry = await run.training.train(cycle, display, entry, selection)
            cycle.record(entry, rollout)
            display.show_update()

            await run.checkpoints.validate_update(cycle, display)  # only if the validation interval has passed
    return cycle


async def close_without_training(run: RaftRun) -> None:
    """Select and test the best checkpoint of a run that a crash has ended."""
    await run.resume()
    with suppress(TimeIsUp):
        await measure_start(run)
        if "broken_by" not in run.folder.statistics["run"]:
            await run.checkpoints.validate_newest(None)
        await measure_selected(run)
    await run.close()


async def close_after_collapse(run: RaftRun) -> None:
    """Test the best healthy checkpoint. The newest weights are broken, so they are not validated."""
    with suppress(TimeIsUp):  # the deadline must not hide why the run stopped
        await measure_selected(run)
    await run.close()
