"""RAFT as a job: checks the inputs, opens the run folder, runs the loop on Ray, and prints the result.

The algorithm is `run_raft` in haloforge/run/loop/raft.py. It is imported late, so that `--help` stays quick.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, ExitStack
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge import config as schema
from haloforge.config import RaftConfig, ResolvedConfig, recipe
from haloforge.config.deadline import Deadline
from haloforge.core import paths
from haloforge.core.files import stop_on_disk_error
from haloforge.core.launch import format_command, read_launch
from haloforge.jobs.onward import list_set_keys, suggest_going_on, warn_of_newer_rows
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.judge.api.provenance import Changes
from haloforge.progress.listeners import LOG_FILE, log_to_file
from haloforge.progress.start_limit import CHECKING, LOADING, limit_start
from haloforge.progress.terminal import render, show
from haloforge.progress.time_sheet import TimeSheet
from haloforge.run.folders import output as output_folder
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports import report
from haloforge.run.reports.overview import PinnedLine, format_rates

if TYPE_CHECKING:
    from haloforge.jobs.preparation.prepared_run import PreparedRun
    from haloforge.run.loop.run import RaftRun

log = logging.getLogger("haloforge")


def resolve_config(
    config_name: str | None, typed: Mapping[str, Any], fresh: bool = False
) -> ResolvedConfig[RaftConfig]:
    """Combine typed values, the config file, the run folder's settings (unless fresh) and defaults, in this order.

    A new control run inherits the real run's recipe, which may differ from today's defaults.
    """
    resolved = output_folder.resolve_config(RaftConfig, config_name, typed, fresh)
    config = resolved.config
    if not config.raft.control_of:
        return resolved
    if not fresh and RunFolder(paths.resolve_output(config.output_dir)).read_config():
        return resolved  # a resumed control run keeps its own recipe

    control_settings = schema.flatten(config.model_dump())
    stored = RunFolder(paths.resolve_output(config.raft.control_of)).read_config()
    run_settings = schema.flatten(stored or {})

    inherited = {}
    for key in recipe.KEYS:
        is_unset = key not in resolved.sources
        if is_unset and key in run_settings and run_settings[key] != control_settings[key]:
            inherited[key] = run_settings[key]
    if not inherited:
        return resolved
    return output_folder.resolve_config(RaftConfig, config_name, {**inherited, **typed}, fresh)


def run_job(
    resolved: ResolvedConfig[RaftConfig],
    fresh: bool = False,
    quiet: bool = False,
    deadline: Deadline | None = None,
    forecast_s: float | None = None,
    loop: Callable[[RaftRun], Awaitable[object]] | None = None,
) -> RunFolder:
    """Run or resume RAFT, and return its folder. Every failure is raised.

    Args:
        fresh: move an earlier run in the folder aside.
        forecast_s: instead of training, sample for this many seconds and print how the run will go.
        loop: what to do with the started run instead of `run_raft`. The caller reports the result.
    """
    pinned = PinnedLine()

    # These imports take seconds, which `--help` and a bad flag should not wait for.
    from haloforge.jobs.raft_setup import set_up_run
    from haloforge.run.loop.forecast import forecast
    from haloforge.run.loop.raft import run_raft
    from haloforge.run.loop.stopping import is_finished

    sheet = TimeSheet()
    with limit_start(deadline, CHECKING):
        config, prepared, folder = _check_inputs(resolved, fresh, deadline)
        prepared.fields.log_unread()
        prepared.start.fetch_weights()

    async def attempt(watch: RunWatch) -> None:
        async with AsyncExitStack() as stack:
            setup = set_up_run(config, prepared, folder, sheet, quiet, deadline, pinned, watch)
            with limit_start(deadline, LOADING):
                run = await stack.enter_async_context(setup)

            if forecast_s is None:
                await (loop or run_raft)(run)
            else:
                with sheet.spend("evaluate"):
                    show(*(await forecast(run, forecast_s)).lines())

    with (
        folder.hold(fresh),
        stop_on_disk_error(folder.path),
        log_to_file(folder.path / LOG_FILE),
        ExitStack() as exit_stack,
    ):
        exit_stack.callback(lambda: pinned.write(f"ended, see the last lines · {format_rates(folder)}"))
        log.info("run folder: %s", folder.path)
        log.info("live page: %s", format_command("haloforge", "ui", folder.path))
        with suggest_going_on(resolved, folder, deadline):
            changes = _compare_with_stored_run(folder, config, prepared)

        curriculum = prepared.make_curriculum(config, folder)
        num_cycles = curriculum.count_cycles(deadline)
        if forecast_s is not None or loop or changes or not is_finished(folder, config, curriculum, num_cycles):
            sheet.carry_over(folder.statistics["run"]["seconds"])
            run_with_restarts(attempt, folder.path)
            folder.save_seconds(sheet)
            log.debug("the run's figures:\n%s", render(*report.format_details(folder.statistics)))

    if forecast_s is None and loop is None:
        _show_result(folder, prepared.control_of)
    return folder


def _show_result(folder: RunFolder, control_of: Path | None) -> None:
    from haloforge.jobs.ending import format_ending

    if control_of:
        show(*report.compare_with_control(RunFolder.read(control_of).statistics, folder.statistics))
    show(*format_ending(folder, read_launch(), "stopped" if folder.is_unfinished else "finished"))


def dry_run(resolved: ResolvedConfig[RaftConfig], fresh: bool = False, deadline: Deadline | None = None) -> None:
    """Check everything but the cluster, and print the inputs, the settings that are not defaults, and a prompt."""
    from haloforge.run.loop.remeasuring import describe_remeasuring

    with limit_start(deadline, CHECKING):
        config, prepared, folder = _check_inputs(resolved, fresh, deadline)
    folder.require_place()
    with suggest_going_on(resolved, folder, deadline):
        can_compare = not fresh and prepared.start.has_weights
        if can_compare and (changes := _compare_with_stored_run(folder, config, prepared)):
            log.warning("in the real run: %s", describe_remeasuring(changes))

    cycles_done = len(folder.complete_cycles - {0})
    cycles = config.raft.num_cycles or f"{config.cycles_without_deadline}, or until a deadline"
    resumes = f", continues after cycle {cycles_done} of {cycles}" if folder.statistics["cycles"] else ""
    samples = len(prepared.training) * config.raft.samples_per_prompt
    held_out = ", ".join(f"{name} {len(tasks)}" for name, tasks in prepared.test_sets.items()) or "none"

    show(
        "dry run: nothing was started, and everything but the cluster was checked",
        f"starting model: {prepared.start.adapter_dir or prepared.start.base_name}",
        *(prepared.fields.lines() if prepared.imported_from else ["tasks: those that the run has stored"]),
        f"prompts: {len(prepared.training)} to train on; held out: {held_out}; to validate: {len(prepared.validation)}",
        f"reference solutions for SFT: {len(prepared.references.texts) if prepared.references else 'none'}",
        f"samples per cycle: {samples}; cycles: {cycles}; verifier: {config.verifier.type}",
        *_describe_tools(config),
        *_describe_recipe(config, len(prepared.training)),
        *_describe_schedule(config, prepared, folder),
        f"run folder: {prepared.output}{resumes}",
        "settings that are not defaults:",
        *(f"  {line}" for line in schema.format_config(replace(resolved, config=config), defaults=False)),
    )
    if prepared.first_prompt:
        show(*prepared.first_prompt.lines())


def _describe_tools(config: RaftConfig) -> list[str]:
    episodes = config.episodes
    names = ", ".join(filter(None, (*episodes.tools, episodes.environment)))
    limits = f"{episodes.max_calls} calls and {config.generation.max_new_tokens} tokens"
    return [f"tools: {names}; an episode has at most {limits}"] if episodes.has_tools else []


def _describe_recipe(config: RaftConfig, prompts: int) -> list[str]:
    training = config.training
    raft = config.raft
    step = training.batch_size * training.gradient_accumulation_steps
    steps = max(training.min_steps, math.ceil(raft.count_cycle_prompts(prompts) * training.epochs / step))

    if raft.objective != "raft":
        return [f"objective: {raft.objective}, on the samples of {step} prompts a step"]
    return [
        f"recipe: {step} samples a step ({config.method}), dropout {config.lora.dropout:g}, "
        f"{raft.keep_top_percent:.0%} of the distinct correct answers kept",
        f"optimizer steps per cycle: about {steps}, if one answer per prompt is kept on average",
    ]


def _describe_schedule(config: RaftConfig, prepared: PreparedRun, folder: RunFolder) -> list[str]:
    """Describe the rates and temperatures, as far as they are known without the cluster."""
    from haloforge.engine.settings import serves_adapters
    from haloforge.run.loop.update_planning import needs_whole_cycles

    if config.raft.prompts_per_update == "auto":
        takes_adapters = serves_adapters(config.method, prepared.start.base_dir, prepared.start.adapter_dir)
        sync_restarts = config.placement.mode == "restart" or not takes_adapters
        is_whole = needs_whole_cycles(config, len(prepared.training), sync_restarts)
        size = prepared.make_curriculum(config, folder).inherited_update_size or ("all" if is_whole else "auto")
        config = config.with_values({"raft.prompts_per_update": size})
    return prepared.make_curriculum(config, folder).describe_schedule(bool(prepared.start.adapter_dir))


def _check_inputs(
    resolved: ResolvedConfig[RaftConfig], fresh: bool, deadline: Deadline | None = None
) -> tuple[RaftConfig, PreparedRun, RunFolder]:
    """Read and check the inputs, and warn of what may surprise, without writing anything."""
    from haloforge.jobs.preparation.raft import check_run
    from haloforge.jobs.preparation.warnings import check_prospects, warn_of_missing_hints, warn_of_unused_settings

    folder = RunFolder(paths.resolve_output(resolved.config.output_dir))
    folder.require_own(fresh)
    if not fresh:
        folder.load()

    with suggest_going_on(resolved, folder, deadline):
        config, prepared = check_run(resolved.config, folder.statistics["run"]["identity"])
    prepared = replace(prepared, set_keys=list_set_keys(resolved, folder))
    if fresh:
        folder.require_inputs_stay([*output_folder.list_named_paths(config), *prepared.start.folders])

    warn_of_newer_rows(resolved, config, folder, deadline)
    warn_of_unused_settings(config, prepared)
    if not folder.statistics["cycles"]:
        check_prospects(config, prepared)
        warn_of_missing_hints(config, prepared)
    return config, prepared, folder


def _compare_with_stored_run(folder: RunFolder, config: RaftConfig, prepared: PreparedRun) -> Changes:
    """Return what has changed among the things that the stored run's measurements depend on.

    Raises:
        BadInput: the folder holds another run, or the changed code of the user's fails.
    """
    from haloforge.jobs.preparation.own_verifier import try_own_verifier

    if not folder.statistics["run"]["identity"]:
        return Changes()
    _require_same_run(folder, config, prepared)

    changes = prepared.find_changes(folder, prepared.describe(config))
    if "reward" in changes or "tools" in changes:
        try_own_verifier(config, next(iter(prepared.training.values())))
    return changes


def _require_same_run(folder: RunFolder, config: RaftConfig, prepared: PreparedRun) -> None:
    """Raises BadInput, with the differences, if the stored run has other settings, tasks or starting weights."""
    from haloforge.jobs.preparation.initial_tasks import InitialTasks
    from haloforge.jobs.preparation.tasks import SCHEMAS_KEY
    from haloforge.judge.api.provenance import is_same_python_object

    stored_identity = folder.statistics["run"]["identity"]
    prepared.start.renew_digest(stored_identity)
    identity = prepared.identity(config)
    before = schema.fill_defaults(stored_identity)

    # What follows may change, because the record of the measurements covers it.
    before[SCHEMAS_KEY] = identity.get(SCHEMAS_KEY)
    if InitialTasks(folder).are_versions_of(prepared.training, prepared.measured_tasks):
        before["prompts_digest"] = identity["prompts_digest"]
    if not prepared.imported_from:  # these sources have the same bytes, wherever they lie
        for block, key in (("generation", "few_shot"), ("replay", "file"), ("raft", "teacher_answers")):
            before[block][key] = identity[block][key]
    verifier = before["verifier"]
    verifier["python"] = config.verifier.python
    if is_same_python_object(verifier["type"], config.verifier.type):
        verifier["type"] = config.verifier.type

    folder.require_same(before, identity)
