"""Measures a model in haloforge's own engine, with a generator and verifiers as Ray actors."""

from __future__ import annotations

import datetime
import time
from collections.abc import Iterator
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial
from typing import Any

from haloforge import config as schema
from haloforge.benchmark.contamination import find_trained_tasks
from haloforge.benchmark.definition import IDENTITY_FILE, Benchmark, Measurement, SamplesFolder, list_requests
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import Question, blank_images, build_question, end_on_token
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import SampleRequest, VerifiedSample
from haloforge.hardware.packages import require_packages
from haloforge.jobs.preparation.lengths import check_lengths, fit_to_context
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.preparation.tools import require_tool_format
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.judge.tasks.prompts import name_function
from haloforge.model.checkpoint import StartPoint, find_model, resolve_start_point
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.metadata import read_json_object
from haloforge.model.project_form import apply_form, decide_form, set_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.progress.listeners import ProgressFile
from haloforge.progress.stages import Stage
from haloforge.run.verifier_settings import load_trl_decoder, open_run_cache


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

    folder = benchmark.folder
    stored = {} if fresh else read_json_object(folder.path / IDENTITY_FILE)
    benchmark = benchmark.with_tools(stored)
    config = _fit_settings(benchmark.config, start, stored)
    has_project_tasks = any(task.place for task in benchmark.tasks.values())
    config = decide_form(config, start, has_project_tasks)
    benchmark = replace(benchmark, config=config, tasks=apply_form(benchmark.tasks, config))
    trained_on = find_trained_tasks(start, benchmark.tasks)

    # Build the prompts, and check that they fit the context.
    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    chat = bool(tokenizer.chat_template)
    questions = {
        id_: build_question(benchmark.name, name_function(task), chat) for id_, task in benchmark.tasks.items()
    }
    ends_on_token = stored.get("ends_on_token") if stored else True  # older samples keep their prompts
    if ends_on_token:
        encode = partial(tokenizer.encode, add_special_tokens=False)
        questions = {id_: end_on_token(question, encode) for id_, question in questions.items()}
    prompts, forms = zip(*questions.values(), strict=True)
    require_tool_format(config, start.base_dir, prompts[0])
    first_prompt = check_lengths(config, start.base_dir, prompts, forms)
    start.fetch_weights()

    with folder.hold(fresh):
        benchmark = _record_identity(benchmark, start, folder, ends_on_token)
        attempt = partial(_sample_and_verify, benchmark, start, questions, first_prompt, folder, quiet)
        verified, blank, timing, dtype = run_with_restarts(attempt, folder.path)

    reported: dict[str, Any] = {
        "dtype": dtype,
        "chat_template": chat,
        "stop_repetition": config.generation.stop_repetition,
        "chat_template_kwargs": config.model.chat_template_kwargs or None,
    }
    if has_project_tasks:
        reported["project_form"] = config.generation.project_form

    samples = (answer.sample for answer in verified)
    costs = {sample.id: Cost(len(sample.prompt_token_ids), len(sample.token_ids)) for sample in samples}
    return benchmark, Measurement(verified, timing, settings=reported, blank=blank, trained_on=trained_on, costs=costs)


def _fit_settings(requested: schema.RaftConfig, start: StartPoint, stored: dict[str, Any]) -> schema.RaftConfig:
    """Fit the settings to the model. A resumed benchmark keeps those of its `stored` identity."""
    config = fit_to_context(requested, start.base_dir)
    # Samples of an earlier release, which recorded no `chat_template`, keep their prompt format.
    if not stored or "chat_template" in stored.get("model", {}):
        config = inherit_prompt_format(config, start)

    if "generation" in stored:
        stored_generation = schema.fill_defaults(stored, blocks=False)["generation"]
        if config.generation.project_form == "auto":
            config = set_form(config, stored_generation["project_form"])
        if "stop_repetition" not in requested.generation.model_fields_set:
            config = config.with_values({"generation.stop_repetition": stored_generation["stop_repetition"]})
    return config


def _record_identity(
    benchmark: Benchmark, start: StartPoint, folder: SamplesFolder, ends_on_token: bool | None
) -> Benchmark:
    """Record the model, tasks and settings of the samples. Return the benchmark, with a resumed one's template date.

    Raises BadInput if the folder has samples of another model, other tasks or other settings.
    """
    stored: dict[str, Any] = {}
    stored_identity = None
    if (folder.path / IDENTITY_FILE).exists():
        stored = read_json_object(folder.path / IDENTITY_FILE)
        if "served" in stored:
            raise BadInput(f"{folder.path} holds a served model's answers: choose another --output, or use --fresh")
        start.renew_digest(stored, "start")
        stored_identity = {"start": start.digest, **schema.fill_defaults(stored, blocks=False)}
        template_date = datetime.date.fromisoformat(stored_identity["model"]["chat_template_date"])
        config = benchmark.config.with_values({"model.chat_template_date": template_date})
        benchmark = replace(benchmark, config=config)

    full_identity = {"start": start.digest, "tasks": benchmark.digest, **schema.select_identity(benchmark.config)}
    identity_keys = ("start", "tasks", "model", "seed", "generation", "verifier", "limits")
    identity = {key: full_identity[key] for key in identity_keys} | {"ends_on_token": ends_on_token}
    identity |= benchmark.tools_identity
    folder.require_same(stored_identity, identity)

    if stored and "chat_template" not in stored["model"]:
        del identity["model"]["chat_template"]  # its absence marks a folder of an earlier release
    folder.store_identity(identity, benchmark.reward_digest)
    return benchmark


async def _sample_and_verify(
    benchmark: Benchmark,
    start: StartPoint,
    questions: dict[str, Question],
    first_prompt: RenderedPrompt,
    folder: SamplesFolder,
    quiet: bool,
    watch: RunWatch,
) -> tuple[list[VerifiedSample], list[VerifiedSample], dict[str, float], str]:
    """Start the actors and sample. Return the verified answers, those to white images, the timings, and the dtype."""
    from haloforge.actors.group import start_sampling_actors
    from haloforge.actors.planning import plan_cluster
    from haloforge.actors.tools import start_tools
    from haloforge.run.rollout.sampling import Rollout, RolloutRunner
    from haloforge.run.rollout.token_episodes import EpisodeGenerator

    config = benchmark.config
    blanks = blank_images(questions)
    async with (
        start_job(folder.path.name, config.cluster, quiet, watch, ProgressFile(folder.path)) as (cluster, progress),
        AsyncExitStack() as exit_stack,
    ):
        every_task = [*benchmark.tasks.values(), *(prompt for prompt, _ in blanks.values())]
        plan = await plan_cluster(
            cluster, config, start.base_dir, every_task, first_prompt.longest_tokens, first_prompt.sizes, trains=False
        )
        if plan.gpus.mode == "cpu":
            watch.expect_slow_work()
        with progress.during(Stage("start engine and verifiers")):
            tools = await exit_stack.enter_async_context(start_tools(plan))
            generator, judge = await exit_stack.enter_async_context(start_sampling_actors(cluster, start, plan))
            episodes = EpisodeGenerator(generator, tools, config, start.base_dir) if tools else None

        start_time = time.monotonic()
        cache = exit_stack.enter_context(closing(open_run_cache(plan.config, judge.fingerprints)))
        decoder = load_trl_decoder(config, start.base_dir)
        max_faults = config.verifiers.max_infra_errors
        runner = RolloutRunner(generator, judge, cache, plan.config.in_flight, max_faults, decoder, episodes)

        async def generate(requests: Iterator[SampleRequest], stage: Stage, prefix: str = "") -> Rollout:
            files = [RowFile(folder.path / f"{prefix}{name}.jsonl") for name in ("samples", "verified")]
            return await runner.run_stage(stage, progress, requests, benchmark.tasks, files)

        stage = Stage("benchmark", total=len(benchmark.tasks) * (1 + benchmark.samples))
        rollout = await generate(list_requests(benchmark, questions), stage)

        blank: list[VerifiedSample] = []
        if blanks:  # the no-image baseline, verified against the original tasks
            stage = Stage("white images", total=len(blanks))
            greedy_requests = list_requests(replace(benchmark, samples=0), blanks)
            blank_rollout = await generate(greedy_requests, stage, prefix="blank_")
            blank = blank_rollout.verified

        timing = {
            "generation_time": rollout.seconds["generate"],
            "verification_time": rollout.seconds["verify"],
            "total_time": time.monotonic() - start_time,
        }

    # The folder may hold more samples than this call asked for.
    task_answers = (answer for answer in rollout.verified if answer.sample.prompt_id in benchmark.tasks)
    verified = [answer for answer in task_answers if answer.sample.index <= benchmark.samples]
    return verified, blank, timing, plan.config.generation.dtype
