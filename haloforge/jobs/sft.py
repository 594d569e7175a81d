"""SFT as a job: checks the inputs, trains in a Ray actor with the same trainer as RAFT, and prints the result.

It writes checkpoints, `final_model`, `metrics.jsonl` and `logs/` into the output folder, and resumes from them.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator
from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

from haloforge import config as schema
from haloforge.config import ResolvedConfig, SftConfig
from haloforge.config.deadline import Deadline
from haloforge.config.idle import ON_A_CPU, list_training_rules, warn_of_idle_settings
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import stop_on_disk_error
from haloforge.core.launch import format_command, read_launch
from haloforge.data.history import HISTORY_FILE
from haloforge.hardware import devices, formats
from haloforge.hardware.formats import Device
from haloforge.hardware.sft_sizing import require_trainer_memory
from haloforge.jobs.onward import list_set_keys, suggest_going_on, warn_of_newer_rows
from haloforge.jobs.preparation.ancestors import name_trained_start
from haloforge.jobs.preparation.memory import require_sft_memory
from haloforge.jobs.preparation.sft import PreparedSft, prepare_sft
from haloforge.jobs.preparation.sft_rows import dump_rows
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.jobs.sft_replay import provide_own_answers, wants_own_answers
from haloforge.model.prompt_format import record_prompt_format
from haloforge.progress.listeners import log_to_file
from haloforge.progress.stages import Stage
from haloforge.progress.start_limit import CHECKING, LOADING, limit_start
from haloforge.progress.terminal import show
from haloforge.run.folders.output import METRICS_KEYS, list_named_paths
from haloforge.run.folders.sft import LOG_FILE, Beginning, SftFolder
from haloforge.run.reports.model_card import make_portable, mark_as_cut_short
from haloforge.run.reports.report import describe_start
from haloforge.run.reports.tracking import start_trackers
from haloforge.run.versions import collect_versions
from haloforge.trainer.checkpoints import require_complete
from haloforge.trainer.plan import plan_steps
from haloforge.trainer.settings import build_sft_update
from haloforge.trainer.sft import build_sft_job
from haloforge.trainer.targets import resolve_targets

if TYPE_CHECKING:
    from haloforge.actors.cluster import Cluster
    from haloforge.actors.sft import TrainingPlacement

log = logging.getLogger("haloforge")


def find_checkpoint(name: str, fresh: bool) -> Path:
    """Find the folder that --resume names: first where outputs go, then where inputs are."""
    if fresh:
        raise BadInput(
            "--fresh moves the output folder aside, with the checkpoint that --resume names: use only one of them"
        )
    as_output = paths.resolve_output(name)
    return as_output if as_output.exists() else paths.find_input(name, "checkpoint (--resume)")


def run_job(
    resolved: ResolvedConfig[SftConfig],
    fresh: bool = False,
    quiet: bool = False,
    deadline: Deadline | None = None,
    checkpoint: Path | None = None,
) -> SftFolder:
    """Run or resume an SFT, and return its folder. Every failure is raised.

    Args:
        fresh: move an earlier training in the folder aside.
        checkpoint: the one to resume from. None: the newest complete one, if there is any.
    """
    with limit_start(deadline, CHECKING):
        config, prepared, folder = _check_inputs(resolved, fresh, checkpoint, deadline)
        warn_of_idle_settings(config, (deadline is None, "training.deadline_decay", "without --hours"))
        prepared.fields.log_unread()
        prepared.start.fetch_weights()

    with folder.hold(fresh), stop_on_disk_error(folder.path), log_to_file(folder.path / LOG_FILE):
        log.info("output folder: %s", folder.path)
        with suggest_going_on(resolved, folder, deadline):
            _require_same_training(folder, config, prepared)
        if checkpoint is not None:
            require_complete(checkpoint)
        if folder.complete:
            log.info("%s is complete: nothing is left to train (--fresh starts again)", folder.path)
        else:
            prepared = replace(prepared, own_answers=provide_own_answers(prepared, folder, quiet, deadline))
            set_keys = list_set_keys(resolved, folder)
            attempt = partial(_train_on_ray, config, prepared, folder, set_keys, iter([checkpoint]), quiet, deadline)
            run_with_restarts(attempt, folder.path)
    _show_result(folder)
    return folder


def _check_inputs(
    resolved: ResolvedConfig[SftConfig], fresh: bool, checkpoint: Path | None, deadline: Deadline | None
) -> tuple[SftConfig, PreparedSft, SftFolder]:
    config = resolved.config
    folder = SftFolder(paths.resolve_output(config.output_dir))
    if checkpoint is not None and checkpoint.resolve().parent != folder.path.resolve():
        raise BadInput(
            f"--resume {checkpoint} is not in the output folder {folder.path}: leave --output out, or use "
            f"--output {checkpoint.parent}"
        )
    folder.require_own(fresh)
    if not fresh:
        folder.load()

    with suggest_going_on(resolved, folder, deadline):
        prepared = prepare_sft(config, folder)
    config = prepared.config
    if fresh:
        folder.require_inputs_stay([*list_named_paths(config), *prepared.start.folders])

    warn_of_newer_rows(resolved, config, folder, deadline)
    warn_of_idle_settings(
        config,
        *list_training_rules(config),
        (config.training.quantize, "lora.dropout", "with training.quantize"),
        (
            not (config.data.validation_split or config.data.validation_file),
            "early_stopping training.eval_steps",
            "with data.validation_split: 0",
        ),
        (config.data.validation_file, "data.validation_split", "beside data.validation_file"),
        (all(len(row.turns) == 2 for row in prepared.rows), "data.train_on", "on rows that have one answer each"),
    )
    require_sft_memory(config, prepared.start.base_dir, prepared.longest_row)
    return config, prepared, folder


def _require_same_training(folder: SftFolder, config: SftConfig, prepared: PreparedSft) -> None:
    """Raise BadInput, with the differing settings, if the folder holds another training."""
    if stored_identity := folder.statistics["run"].get("identity"):
        prepared.start.renew_digest(stored_identity)
        folder.require_same_identity(prepared.identity(config))


async def _train_on_ray(
    config: SftConfig,
    prepared: PreparedSft,
    folder: SftFolder,
    set_keys: list[str],
    requested_checkpoint: Iterator[Path | None],
    quiet: bool,
    deadline: Deadline | None,
    watch: RunWatch,
) -> None:
    """Start Ray, train in an actor, and write its log rows and checkpoints as they arrive. A signal ends it cleanly."""
    from haloforge.actors.cluster import detect_node_device, get_node_gpus
    from haloforge.actors.demo_base import ensure_trained
    from haloforge.actors.sft import train_in_actor

    async with AsyncExitStack() as stack:
        end_start = stack.enter_context(limit_start(deadline, LOADING))
        trackers = start_trackers(config, folder.path)
        session = start_job(folder.path.name, config.cluster, quiet, watch, *trackers)
        cluster, progress = await stack.enter_async_context(session)

        # Place the trainer, and resolve the settings that depend on its device.
        placement = place_training(cluster, config)
        ranks = config.training.ranks
        device = detect_node_device(cluster, placement.node, bool(placement.gpus))
        config = apply_device_format(config, device)
        placement = replace(placement, env={**device.variables, **placement.env})
        config = resolve_targets(config, prepared.start.base_dir)
        ram = devices.read_memory_bytes(Path("/"), "MemTotal") if placement.node is cluster.here else None
        gpu = get_node_gpus(placement.node)[0] if placement.gpus else None
        require_trainer_memory(config, prepared.start.base_dir, gpu, ram, prepared.longest_row)

        _begin(folder, config, prepared, set_keys)
        hidden = folder.statistics["run"].get("hidden_fields", ())
        dtype = "bfloat16" if config.hardware.bf16 else "float32"
        resources = "1 GPU" if placement.gpus else f"{placement.threads} CPUs"
        per_rank = f" for each of {ranks} ranks" if ranks > 1 else ""
        log.info("training on %s, %s%s, in %s", placement.node, resources, per_rank, dtype)

        # The iterator yields the --resume checkpoint only once, so a restart continues from the newest one.
        resumed, best = folder.find_resume_point(next(requested_checkpoint, None))
        if resumed:
            log.info("continuing from %s", resumed)

        def on_checkpoint(arrived: Path) -> None:
            record_prompt_format(arrived, config, prepared.has_texts_only, hidden)
            folder.on_checkpoint(arrived, config.training.save_total_limit)
            log.info("checkpoint: %s", arrived)

        def on_log(row: dict[str, float]) -> None:
            folder.on_log(row)
            stage.take_row(row)
            progress.row(0, row)
            figures = ", ".join(f"{name} {row[name]:.4g}" for name in METRICS_KEYS[1:] if name in row)
            log.info("step %d: %s", row["step"], figures)

        def on_work(count: int) -> None:
            watch.note_work(count)
            if count:  # the model computes, and from here on the trainer keeps the deadline
                end_start()

        start = await ensure_trained(prepared.start, cluster, replace(placement, ranks=1), progress)
        seconds_left = deadline.seconds_left if deadline else None
        train_rows, eval_rows = map(list, prepared.parts)  # they travel to the trainer's process
        job = replace(build_sft_job(config, start, train_rows, placement.threads, seconds_left), eval_rows=eval_rows)
        with progress.during(Stage("train", unit="steps")) as stage:
            report = await train_in_actor(
                cluster,
                placement,
                job,
                folder.final_model,
                on_log,
                resume=resumed,
                best=best,
                on_checkpoint=on_checkpoint,
                on_work=on_work,
                is_hung=watch.has_stalled,
            )

    record_prompt_format(folder.final_model, config, prepared.has_texts_only, hidden)
    make_portable(folder.final_model, Path(start.base_dir), folder.path.name)
    if report.cut_short:
        mark_as_cut_short(folder.final_model, report.update.optimizer_steps)
    folder.finish(report)

    if config.data.validation_split and not config.data.validation_file and not report.eval_rows:
        log.warning(
            "data.validation_split %g of %s is less than one prompt: there is no eval_loss and no early stopping, and "
            "the last weights are the final model",
            config.data.validation_split,
            "the prompts that are new to the model" if prepared.history else "these prompts",
        )
    for notice in (*report.notices, *report.update.notices):
        log.info("%s", notice)


def _begin(folder: SftFolder, config: SftConfig, prepared: PreparedSft, set_keys: list[str]) -> None:
    run: dict[str, Any] = {"identity": prepared.identity(config), "set_keys": set_keys, "split": prepared.split}
    run |= name_trained_start(prepared.start, prepared.history)
    if prepared.own_answers:
        run["own_answers"] = len(prepared.own_answers)

    has_history = "identity" in folder.statistics["run"] and (folder.path / HISTORY_FILE).exists()
    history = None if has_history else prepared.extend_history()
    rows = dump_rows(prepared.rows) if prepared.imported_from else None
    settings = config.model_dump(mode="json")
    folder.begin(Beginning(run, settings, collect_versions(), history, prepared.imported_from, rows))


def place_training(cluster: Cluster, config: SftConfig) -> TrainingPlacement:
    from haloforge.actors.sft import choose_placement

    settings = config.placement
    ranks = config.training.ranks
    place = choose_placement(cluster, settings.mode != "cpu", settings.trainer_node, config.hardware.env, ranks)
    if not place.gpus:
        warn_of_idle_settings(config, ON_A_CPU)
    return place


def apply_device_format(config: SftConfig, device: Device) -> SftConfig:
    """The config, with `auto` replaced by the number format of this device."""
    emulated = formats.list_emulated_formats({"hardware.bf16": config.hardware.bf16}, device)
    for notice in (*emulated, *formats.list_slow_quantisation(config, device)):
        log.warning("%s", notice)
    bf16 = formats.choose_trainer_bf16(config.hardware.bf16, device)
    return config.with_values({"hardware.bf16": bf16})


def dry_run(
    resolved: ResolvedConfig[SftConfig],
    fresh: bool = False,
    checkpoint: Path | None = None,
    deadline: Deadline | None = None,
) -> None:
    """Check everything but the cluster, and print what would be trained."""
    with limit_start(deadline, CHECKING):
        config, prepared, folder = _check_inputs(resolved, fresh, checkpoint, deadline)
    folder.require_place()
    if not fresh and prepared.start.has_weights:
        with suggest_going_on(resolved, folder, deadline):
            _require_same_training(folder, config, prepared)

    resumed_from = None
    if not fresh:
        resumed_from = require_complete(checkpoint) if checkpoint else folder.find_newest_checkpoint()
    state = f", from {resumed_from.name}" if resumed_from else ""
    if folder.complete:
        state = ", complete"

    train_rows, eval_rows = prepared.parts
    start = prepared.start
    steps = plan_steps(len(train_rows), build_sft_update(config)).steps if train_rows else 0
    show(
        "dry run: nothing was started, and everything but the cluster was checked",
        f"model: {start.base_name}" + (f", with adapter {start.adapter_dir}" if start.adapter_dir else ""),
        *prepared.fields.lines(),
        f"rows: {len(train_rows)} to train on, {len(eval_rows)} held out (rows that are too long are still counted)",
        *(["replay: the model's own answers to general tasks are added"] if wants_own_answers(prepared) else []),
        f"optimizer steps: {steps}, method {config.method}",
        f"output folder: {folder.path}{state}",
        "settings that are not defaults:",
        *(f"  {line}" for line in schema.format_config(resolved, defaults=False)),
    )
    if prepared.first_prompt:
        show(*prepared.first_prompt.lines())


def _show_result(folder: SftFolder) -> None:
    """Print the result, the folders, and the next command to type."""
    result = folder.statistics
    if result["eval_loss"] is not None:
        best = f"step {result['best_step']} of {result['optimizer_steps']}"
        early = ", stopped early" if result["stopped_early"] else ""
        show(f"eval_loss: {result['eval_loss_before']:.4f} before training → {result['eval_loss']:.4f} ({best}{early})")
        if start := describe_start(result["run"]):
            show(start)
        if result["eval_loss"] >= result["eval_loss_before"]:
            log.warning("the training did not lower eval_loss: check the data and training.learning_rate")
    if folder.is_cut_short:
        show(
            f"cut short: the deadline came after step {result['optimizer_steps']}; the same command resumes from there"
        )

    options = "--checkpoint", folder.final_model, "--output", "models/raft-sft", "--tasks", "FILE"
    show(
        f"model: {folder.final_model}",
        f"export: {format_command('haloforge', 'export', folder.path)}",
        f"metrics: {folder.path / 'metrics.jsonl'}; {format_command('tensorboard', '--logdir', folder.path / 'logs')}",
        f"next, with your task file as FILE: {read_launch().format_raft(*options)}",
    )
