"""Sets up one attempt at a RAFT run: starts Ray and the actors, and stops them afterwards."""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from dataclasses import asdict
from pathlib import Path
from typing import Any

from haloforge.actors.demo_base import ensure_trained
from haloforge.actors.group import start_actors, sync_restarts_engine, takes_adapters
from haloforge.actors.metrics import RayMetrics, watch_gpus
from haloforge.actors.planning import plan_cluster
from haloforge.actors.progress_bar import show_progress_bar
from haloforge.actors.sft import TrainingPlacement
from haloforge.actors.tools import start_tools
from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.launch import read_launch
from haloforge.data.grouping import write_question
from haloforge.evaluation.grading import open_local_grader
from haloforge.evaluation.verifier_settings import open_run_cache
from haloforge.generators.episodes import has_episodes
from haloforge.generators.token_episodes import EpisodeGenerator
from haloforge.jobs.preparation.general import are_mostly_code, choose_general_tasks, with_builtin_verifier
from haloforge.jobs.preparation.prepared_run import PreparedRun
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch
from haloforge.progress.listeners import ProgressFile
from haloforge.progress.stages import Stage
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders.run import RunFolder
from haloforge.run.loop.forgetting import GeneralTasks
from haloforge.run.loop.remeasuring import keep_provenance
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.update_planning import decide_update_size, keep_update_size
from haloforge.run.reports.curves import Curves
from haloforge.run.reports.overview import Overview, PinnedLine
from haloforge.run.reports.tracking import start_trackers
from haloforge.run.versions import collect_versions

log = logging.getLogger("haloforge")


@asynccontextmanager
async def set_up_run(
    config: RaftConfig,
    prepared: PreparedRun,
    folder: RunFolder,
    sheet: TimeSheet,
    quiet: bool,
    deadline: Deadline | None,
    pinned: PinnedLine,
    watch: RunWatch,
) -> AsyncIterator[RaftRun]:
    """Place and start generator, verifiers and trainer, and yield the run that they make up."""
    sheet.book_remainder("start")
    folder.load()  # after a restart, discard any state that was not saved
    config = keep_update_size(config, folder)
    progress_file = ProgressFile(folder.path)
    progress_file.facts["launch"] = asdict(read_launch())
    listeners = (progress_file, Curves(folder.path), *start_trackers(config, folder.path))

    async with (
        start_job(folder.path.name, config.cluster, quiet, watch, *listeners) as (cluster, progress),
        AsyncExitStack() as stack,
    ):
        # Set up the progress displays.
        progress_file.facts |= {
            "dashboard": cluster.dashboard,
            "ray_address": cluster.address,
            "namespace": cluster.namespace,
        }
        curriculum = prepared.make_curriculum(config, folder)
        num_cycles = curriculum.count_cycles(deadline)
        move_bar = stack.enter_context(show_progress_bar(cluster, num_cycles))

        def publish(share: float, line: str) -> None:
            progress_file.facts["overview"] = line
            move_bar(share)
            pinned.write(line)

        samples = config.raft.count_cycle_prompts(len(prepared.training)) * config.raft.samples_per_prompt
        progress.add(Overview(folder, samples, deadline, publish))
        metrics = RayMetrics(folder.path.name)
        progress.add(metrics)

        # Plan the cluster, and resolve the settings that depend on the plan.
        assert prepared.first_prompt is not None
        general = _choose_general_tasks(config, prepared)
        general_prompt_tokens = general.longest_tokens - config.generation.max_new_tokens
        longest_prompt_tokens = max(prepared.first_prompt.longest_tokens, general_prompt_tokens)
        if prepared.baselines:
            longest_prompt_tokens = max(longest_prompt_tokens, prepared.baselines.longest_tokens)
        sizes = prepared.first_prompt.sizes
        plan = await plan_cluster(
            cluster, config, prepared.start.base_dir, prepared.every_task, longest_prompt_tokens, sizes
        )
        placement = TrainingPlacement(plan.trainer, 1 if plan.gpus.trainer_gpus else 0)
        with sheet.spend("base_model"):
            start = await ensure_trained(prepared.start, cluster, placement, progress)
        folder.statistics["run"]["base"] = start.base_dir
        adapter = Path(start.adapter_dir) if start.adapter_dir else None

        gpu_engines = 0 if plan.gpus.mode == "cpu" else len(plan.engines)
        config = decide_update_size(
            plan.config,
            len(prepared.training),
            sync_restarts_engine(start, plan),
            curriculum.inherited_update_size,
            gpu_engines,
            plan.overlaps,
        )
        if deadline and not (config.raft.update_size or config.raft.prompts_per_cycle):
            log.warning("here a cycle is one update, which the deadline cannot end: raft.prompts_per_cycle shortens it")

        # Start the actors. They get the reward's code first, and the user may edit it while the engine loads.
        identity = prepared.identity(config)
        provenance = prepared.describe(config)
        with progress.during(Stage("start engine, trainer and verifiers")):
            tools = await stack.enter_async_context(start_tools(plan))
            actors = await stack.enter_async_context(start_actors(cluster, start, plan))
        machines = {"nodes": plan.nodes, "gpu_plan": asdict(plan.gpus)}
        _record_identity(folder, identity, config, prepared, machines)
        stack.enter_context(keep_provenance(folder, provenance, prepared.find_changes(folder, provenance)))
        # a live view, so machines that join later appear too
        progress_file.facts["machines"] = actors.verifier.fingerprints.keys()
        status_by_actor = {engine.name: engine.status for engine in actors.generator.engines}
        status_by_actor["trainer-0"] = actors.trainer.status
        await stack.enter_async_context(watch_gpus(metrics, status_by_actor))

        general_grader = None
        if general.replay or general.check:
            general_grader = stack.enter_context(open_local_grader(with_builtin_verifier(config)))

        episodes = None
        if has_episodes(config, prepared.every_task):
            episodes = EpisodeGenerator(actors.generator, tools, config, start.base_dir)

        run = RaftRun(
            config,
            folder,
            prepared.training,
            prepared.held_out,
            actors.generator,
            actors.verifier,
            actors.trainer,
            start_adapter=adapter,
            merged=not takes_adapters(start, plan),
            overlaps=plan.overlaps,
            restarts_engine=plan.gpus.sleep_mode == "restart",
            deadline=deadline,
            control_of=prepared.control_of,
            cache=stack.enter_context(closing(open_run_cache(config, actors.verifier.fingerprints))),
            progress=progress,
            sheet=sheet,
            engines=actors.generator.engines,
            replay=prepared.replay,
            references=prepared.references,
            validation=prepared.validation,
            episodes=episodes,
            general=general,
            general_grader=general_grader,
            baselines=prepared.baselines,
        )
        sheet.book_remainder(None)
        yield run
        sheet.book_remainder("stop")


def _choose_general_tasks(config: RaftConfig, prepared: PreparedRun) -> GeneralTasks:
    reference_ids = prepared.references.texts if prepared.references else ()
    is_code = are_mostly_code(prepared.training[id_] for id_ in reference_ids)
    return choose_general_tasks(config, prepared.start.base_dir, map(write_question, prepared.every_task), is_code)


def _record_identity(
    folder: RunFolder, identity: dict[str, Any], config: RaftConfig, prepared: PreparedRun, machines: dict[str, Any]
) -> None:
    """Store the run's identity and settings. Call it after the actors start, so that no refused setting is stored."""
    prepared.record_tasks(folder, config)
    run = folder.statistics["run"]
    run["name"] = folder.path.name
    run["set_keys"] = list(prepared.set_keys)
    folder.write_config(config.model_dump(mode="json"))
    folder.write_json("versions.json", collect_versions() | machines)
    curriculum = prepared.make_curriculum(config, folder)
    curriculum.store_schedule()
    run["trainers_form"] = curriculum.leader.statistics["run"]["trainers_form"]
    run["identity"] = identity
    folder.save()
