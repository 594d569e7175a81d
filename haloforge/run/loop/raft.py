"""RAFT: reward-ranked fine-tuning after Dong et al. 2023 (arXiv:2304.06767), with a verifier as the reward."""

from __future__ import annotations

from haloforge.run.folders.run import Statistics
from haloforge.run.loop.diagnostics import warn_of_trouble
from haloforge.run.loop.resuming import is_cycle_trained
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.selection import select_samples
from haloforge.run.loop.stopping import schedule_cycles, schedule_updates, stop_if_nothing_kept


async def run_raft(run: RaftRun) -> Statistics:
    """Run the cycles that the run folder still lacks, and return the run's statistics.

    A cycle is one pass over the prompts, in updates of a few prompts each. In the first cycles, the tasks' references
    may take the place of samples. Every stage writes its results to the run folder at once and continues from what is
    there, so an interrupted run loses no sample and no verdict.
    """
    await run.resume()
    if not await run.evaluator.evaluate(cycle=0):
        return run.folder.statistics

    for number in schedule_cycles(run.folder, run.config):
        if not is_cycle_trained(run.folder, number):
            async with run.open_cycle(number) as (cycle, rollouts):
                for update in schedule_updates(cycle, run.evaluator, run.deadline):
                    pending = await rollouts.generate(update)  # syncs the newest weights to the generator first
                    rollout = await rollouts.verify(pending)  # verification began with the first sample
                    selection = select_samples(rollout.verified, run.prompts, run.config, update)
                    entry = cycle.describe(update, rollout, selection)
                    if harm := await run.collapse_guard.find_harm(cycle, entry):
                        cycle.record(await run.training.undo(cycle, entry, harm), rollout)
                    else:
                        cycle.record(await run.training.train(cycle, entry, selection), rollout)
                    await run.evaluator.evaluate_within(cycle)  # about once an hour

            if not cycle.is_finished:  # the deadline is near
                await run.evaluator.evaluate_last(cycle)
                break
            await run.training.save_final_adapter(cycle)
            await run.weights.sync_final_adapter(number)

        if not await run.evaluator.evaluate(number):  # the deadline has come
            break
        warn_of_trouble(run.folder, number)
        stop_if_nothing_kept(run.folder, run.config, number)

    return run.folder.statistics
