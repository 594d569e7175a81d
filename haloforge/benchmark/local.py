"""Measures a model in haloforge's own engine, with a generator and verifiers as Ray actors."""

from __future__ import annotations

import datetime
import logging
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge.benchmark.definition import IDENTITY_FILE, Benchmark, Measurement, list_requests
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import Question, blank_images, build_question, end_on_token
from haloforge.core import paths
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.files import RowFile
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.data.likeness import normalise_text
from haloforge.hardware.packages import require_packages
from haloforge.jobs.preparation.lengths import check_lengths, fit_to_context
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.judge.tasks.prompts import name_function
from haloforge.model.checkpoint import StartPoint, find_model, read_json_object, resolve_start_point
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.project_form import apply_form, decide_form, set_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.progress.listeners import ProgressFile
from haloforge.progress.stages import Stage
from haloforge.run.folders.output import OutputFolder
from haloforge.run.folders.run import parse_sample_row
from haloforge.run.verifier_settings import open_run_cache
from haloforge.trainer.sft_rows import read_sft_rows

log = logging.getLogger("haloforge")


def find_start_point(model: str) -> StartPoint:
    """Resolve a path, a hub id, or the folder of a RAFT or SFT run to its model or adapter."""
    return resolve_start_point(find_model(model)).with_permanent_folders()


def measure_local_model(benchmark: Benchmark, model: str, fresh: bool, quiet: bool) -> tuple[Benchmark, Measurement]:
    """Generate and verify the missing samples. Also return the benchmark, with its settings fitted to the model.

    Raises BadInput or MissingTool before anything is started.
    """
    from haloforge.model.rendering import load_tokenizer

    require_packages("ray", "torch", "transformers", "vllm")
    benchmark.check(fresh)
    start = find_start_point(model)
    require_usable_adapter(start, is_served=True)

    # Fit the settings to the model. A resumed benchmark keeps the settings that it started with.
    config = fit_to_context(benchmark.config, start.base_dir)
    folder = benchmark.folder
    stored = {} if fresh else read_json_object(folder.path / IDENTITY_FILE)
    # Samples of an earlier release, which recorded no `chat_template`, keep their prompt format.
    if not stored or "chat_template" in stored.get("model", {}):
        config = inherit_prompt_format(config, start)
    if "generation" in stored:
        stored_generation = schema.fill_defaults(stored, blocks=False)["generation"]
        if config.generation.project_form == "auto":
            config = set_form(config, stored_generation["project_form"])
        if "stop_repetition" not in benchmark.config.generation.model_fields_set:
            config = config.with_values({"generation.stop_repetition": stored_generation["stop_repetition"]})
    has_project_tasks = any(task.place for task in benchmark.tasks.values())
    config = decide_form(config, start, has_project_tasks)
    benchmark = replace(benchmark, config=config, tasks=apply_form(benchmark.tasks, config))

    # Build the prompts, and check that they fit the context.
    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    chat = bool(tokenizer.chat_template)
    questions = {
        id_: build_question(benchmark.name, name_function(task), chat) for id_, task in benchmark.tasks.items()
    }
    if ends_on_token := stored.get("ends_on_token") if stored else True:  # older samples keep their prompts
        encode = partial(tokenizer.encode, add_special_tokens=False)
        questions = {id_: end_on_token(question, encode) for id_, question in questions.items()}
    prompts, forms = zip(*questions.values(), strict=True)
    first_prompt = check_lengths(config, start.base_dir, prompts, forms)
    start.fetch_weights()

    with folder.hold(fresh):
        # Existing samples are reused only if the model, the tasks and the settings are unchanged.
        stored_identity = None
        if (folder.path / IDENTITY_FILE).exists():
            if "served" in (stored := read_json_object(folder.path / IDENTITY_FILE)):
                raise BadInput(f"{folder.path} holds a served model's answers: choose another --output, or use --fresh")
            start.renew_digest(stored, "start")
            stored_identity = {"start": start.digest, **schema.fill_defaults(stored, blocks=False)}
            template_date = datetime.date.fromisoformat(stored_identity["model"]["chat_template_date"])
            benchmark = replace(benchmark, config=config.with_values({"model.chat_template_date": template_date}))

        full_identity = {"start": start.digest, "tasks": benchmark.digest, **schema.select_identity(benchmark.config)}
        identity_keys = ("start", "tasks", "model", "seed", "generation", "verifier", "limits")
        identity = {key: full_identity[key] for key in identity_keys} | {"ends_on_token": ends_on_token}
        folder.require_same(stored_identity, identity)
        if stored and "chat_template" not in stored["model"]:
            del identity["model"]["chat_template"]  # its absence marks a folder of an earlier release
        folder.write_json(IDENTITY_FILE, identity)

        attempt = partial(_drive, benchmark, start, questions, first_prompt, folder, quiet)
        verified, blank, timing, dtype = run_with_restarts(attempt, folder.path)

    reported: dict[str, Any] = {
        "dtype": dtype,
        "chat_template": chat,
        "stop_repetition": config.generation.stop_repetition,
        "chat_template_kwargs": config.model.chat_template_kwargs or None,
    }
    if has_project_tasks:
        reported["project_form"] = config.generation.project_form

    trained_texts = read_trained_texts(start)
    samples = (answer.sample for answer in verified)
    return benchmark, Measurement(
        verified,
        timing,
        blank=blank,
        costs={sample.id: Cost(len(sample.prompt_token_ids), len(sample.token_ids)) for sample in samples},
        trained_on=[id_ for id_, task in benchmark.tasks.items() if is_among(task, trained_texts)],
        settings=reported,
    )


async def _drive(
    benchmark: Benchmark,
    start: StartPoint,
    questions: dict[str, Question],
    first_prompt: RenderedPrompt,
    folder: OutputFolder,
    quiet: bool,
    watch: RunWatch,
) -> tuple[list[VerifiedSample], list[VerifiedSample], dict[str, float], str]:
    """Start the actors and sample. Return the verified answers, those to white images, the timings, and the dtype."""
    from haloforge.actors.group import start_sampling_actors
    from haloforge.actors.planning import plan_cluster
    from haloforge.run.rollout.sampling import Rollout, RolloutRunner

    config = benchmark.config
    blanks = blank_images(questions)
    async with (
        start_job(folder.path.name, config.cluster, quiet, watch, ProgressFile(folder.path)) as (cluster, progress),
        AsyncExitStack() as exit_stack,
    ):
        every_prompt = [*benchmark.tasks.values(), *(prompt for prompt, _ in blanks.values())]
        plan = await plan_cluster(
            cluster, config, start.base_dir, every_prompt, first_prompt.longest_tokens, first_prompt.sizes, trains=False
        )
        if plan.gpus.mode == "cpu":
            watch.expect_slow_work()
        with progress.during(Stage("start engine and verifiers")):
            generator, judge = await exit_stack.enter_async_context(start_sampling_actors(cluster, start, plan))

        start_time = time.monotonic()
        cache = exit_stack.enter_context(closing(open_run_cache(plan.config, judge.fingerprints)))
        runner = RolloutRunner(generator, judge, cache, plan.config.in_flight, config.verifiers.max_infra_errors)

        async def generate(requests: Iterator[SampleRequest], stage: Stage, prefix: str = "") -> Rollout:
            files = [RowFile(folder.path / f"{prefix}{name}.jsonl") for name in ("samples", "verified")]
            return await runner.run_stage(stage, progress, requests, benchmark.tasks, files)

        stage = Stage("benchmark", total=len(benchmark.tasks) * (1 + benchmark.samples))
        rollout = await generate(list_requests(benchmark, questions), stage)

        blank: list[VerifiedSample] = []
        if blanks:  # the no-image baseline, verified against the original tasks
            stage = Stage("white images", total=len(blanks))
            blank = (await generate(list_requests(replace(benchmark, samples=0), blanks), stage, "blank_")).verified

        timing = {
            "generation_time": rollout.seconds["generate"],
            "verification_time": rollout.seconds["verify"],
            "total_time": time.monotonic() - start_time,
        }

    # The folder may hold more samples than this call asked for.
    task_answers = (answer for answer in rollout.verified if answer.sample.prompt_id in benchmark.tasks)
    verified = [answer for answer in task_answers if answer.sample.index <= benchmark.samples]
    return verified, blank, timing, plan.config.generation.dtype


def read_trained_texts(start: StartPoint) -> set[str]:
    """Return the normalised prompts that the model was trained on, in its own run and in its ancestors' runs."""
    texts: set[str] = set()
    pending = [Path(folder) for folder in (start.adapter_dir, start.base_dir) if folder]
    visited: set[Path] = set()
    while pending:
        folder = pending.pop().resolve().parent  # a model's folder is inside its run's folder
        if folder in visited:
            continue
        try:
            config = OutputFolder(folder).read_config()
        except BadInput:  # a config file that some other program wrote
            continue
        if config is None:
            continue
        visited.add(folder)

        # Read the samples rather than the task file, because a cycle may use only some of the tasks.
        for row in (row for file in folder.glob("cycle_*[0-9]_samples.jsonl") for row in RowFile(file).read()):
            seen = parse_sample_row(row).seen if "seen" in row else None
            texts.add(normalise_text(Task("", row["prompt"], images=seen.images if seen else ()).subject))

        if train_file := (config.get("data") or {}).get("train_file"):
            try:
                includes_evaluation_data = bool(config.get("train_on_evaluation_data", True))
                rows = read_sft_rows(
                    paths.find_input(train_file, "training data"), evaluation_data=includes_evaluation_data
                )
                texts |= {normalise_text(row.prompt) for row in rows if row.prompt}
            except HaloforgeError as e:
                log.warning("cannot tell which tasks %s was trained on: %s", folder, e)

        # Continue with the model that this run started from.
        for name in (config.get("sft_checkpoint"), (config.get("model") or {}).get("name")):
            if name and Path(name).is_dir():
                pending.append(Path(name))
    return texts


def is_among(task: Task, trained: set[str]) -> bool:
    """Whether the task's prompt is in `trained`, the result of `read_trained_texts`."""
    texts = [task.text] if task.database else [task.subject, name_function(task).subject]
    return any(normalise_text(text) in trained for text in texts)
