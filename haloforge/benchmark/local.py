"""Measures a model in haloforge's own engine, with a generator and verifiers as Ray actors."""

from __future__ import annotations

import datetime
import time
from collections.abc import Mapping
from contextlib import AsyncExitStack, closing
from dataclasses import replace
from functools import partial
from typing import Any

from haloforge import config as schema
from haloforge.benchmark.contamination import find_trained_tasks
from haloforge.benchmark.definition import Benchmark, Measurement
from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import Question, blank_images, build_question, end_on_token
from haloforge.benchmark.samples_folder import BLANK_PREFIX, SamplesFolder
from haloforge.core.records import VerifiedSample
from haloforge.evaluation.verifier_settings import load_trl_decoder, open_run_cache
from haloforge.generators.asking import CHAT_TOKENS
from haloforge.hardware.packages import require_packages
from haloforge.jobs.preparation.lengths import check_lengths, fit_to_context
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.preparation.tools import require_tool_format
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.judge.api.provenance import Changes, Provenance
from haloforge.judge.api.tasks import get_kind, name_function
from haloforge.model.checkpoint import StartPoint, find_model, resolve_start_point
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.metadata import read_context_length
from haloforge.model.project_form import apply_form, decide_form, set_form
from haloforge.model.prompt_format import inherit_prompt_format
from haloforge.progress.listeners import ProgressFile
from haloforge.progress.stages import Stage


def find_start_point(model: str, base: str | None = None) -> StartPoint:
    """Resolve a path, a hub id, or the folder of a RAFT or SFT run to its model or adapter."""
    return resolve_start_point(find_model(model), other_base=base).with_permanent_folders()


def measure_local_model(benchmark: Benchmark, model: str, fresh: bool, quiet: bool) -> tuple[Benchmark, Measurement]:
    """Generate and verify the missing samples. Also return the benchmark, with its settings fitted to the model.

    Raises BadInput or MissingTool before anything is started.
    """
    from haloforge.model.rendering import load_tokenizer

    require_packages("ray", "torch", "transformers", "vllm")
    benchmark.check(fresh)
    start = find_start_point(model, benchmark.config.model.base)
    require_usable_adapter(start, is_served=True)

    folder = benchmark.folder
    stored = None if fresh else _read_provenance(folder, start)
    is_resumed = stored is not None and "start" in stored.model
    if stored and is_resumed and start.has_weights:
        is_resumed = stored.model["start"] == start.digest
    stored_form = stored.prompt_form if stored and is_resumed else {}

    has_own_limit = "max_new_tokens" in benchmark.config.generation.model_fields_set
    benchmark = benchmark.with_tools()
    config = _fit_settings(benchmark.config, start, stored_form)
    has_project_tasks = any(get_kind(task).has_forms for task in benchmark.tasks.values())
    config = decide_form(config, start, has_project_tasks)
    benchmark = replace(benchmark, config=config, tasks=apply_form(benchmark.tasks, config))
    trained_on = find_trained_tasks(start, benchmark.tasks)

    # Build the prompts, and check that they fit the context.
    tokenizer = load_tokenizer(start.base_dir, config.model.trust_remote_code, config.model.template)
    chat = bool(tokenizer.chat_template)
    questions = {
        id_: build_question(benchmark.name, name_function(task), chat) for id_, task in benchmark.tasks.items()
    }
    if stored_form.get("ends_on_token", True):
        encode = partial(tokenizer.encode, add_special_tokens=False)
        questions = {id_: end_on_token(question, encode) for id_, question in questions.items()}
    prompts, forms = zip(*questions.values(), strict=True)
    require_tool_format(config, start.base_dir, prompts)
    first_prompt = check_lengths(config, start.base_dir, prompts, forms)
    if chat and not has_own_limit and not _keeps_short_limit(stored_form, config):
        config = _allow_chat_tokens(config, start, first_prompt.longest_tokens)
        benchmark = replace(benchmark, config=config)
    start.fetch_weights()

    provenance = benchmark.describe({"start": start.digest}, _describe_prompt_form(config, stored_form))
    with folder.hold(fresh):
        stored = _read_provenance(folder, start)  # now the weights are there, and no other command can write
        changes = benchmark.find_changes(stored, provenance) if stored else Changes()
        with benchmark.record(provenance, changes) as provenance:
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
    return benchmark, Measurement(verified, timing, reported, blank, trained_on, costs, provenance=provenance)


def _read_provenance(folder: SamplesFolder, start: StartPoint) -> Provenance | None:
    """Return the record of the folder's samples. A digest that stands for this model is replaced by `start.digest`."""
    stored = folder.read_provenance()
    if stored is None or "start" not in stored.model or not start.has_weights:
        return stored

    model = dict(stored.model)
    start.renew_digest(model, "start")
    return replace(stored, model=model)


def _fit_settings(requested: schema.RaftConfig, start: StartPoint, stored_form: Mapping[str, Any]) -> schema.RaftConfig:
    """Fit the settings to the model. A resumed benchmark keeps those that were chosen for its samples."""
    config = fit_to_context(requested, start.base_dir)
    if not stored_form:
        return inherit_prompt_format(config, start)

    if stored_form["inherits_format"]:
        config = inherit_prompt_format(config, start)
    if config.generation.project_form == "auto":
        config = set_form(config, stored_form["generation"]["project_form"])
    if "stop_repetition" not in requested.generation.model_fields_set:
        config = config.with_values({"generation.stop_repetition": stored_form["generation"]["stop_repetition"]})

    template_date = datetime.date.fromisoformat(stored_form["model"]["chat_template_date"])
    return config.with_values({"model.chat_template_date": template_date})


def _keeps_short_limit(stored_form: Mapping[str, Any], config: schema.RaftConfig) -> bool:
    """Whether the stored samples were limited by the default of `generation.max_new_tokens`."""
    return bool(stored_form) and stored_form["generation"]["max_new_tokens"] == config.generation.max_new_tokens


def _allow_chat_tokens(config: schema.RaftConfig, start: StartPoint, longest_prompt_tokens: int) -> schema.RaftConfig:
    """Give a chat model the token limit that it has behind a server, as far as its context has room."""
    limit = CHAT_TOKENS
    context = config.generation.max_model_len or read_context_length(start.base_dir)
    if context:
        # With half of the context, the limit seldom depends on which tasks are asked.
        limit = min(limit, context // 2, context - 1 - longest_prompt_tokens)
    return config.with_values({"generation.max_new_tokens": max(limit, config.generation.max_new_tokens)})


def _describe_prompt_form(config: schema.RaftConfig, stored_form: Mapping[str, Any]) -> dict[str, Any]:
    settings = schema.select_identity(config)
    del settings["generation"]["tell_language"]  # it shows in the digests of the prompts
    kept_choices = {key: stored_form.get(key, True) for key in ("ends_on_token", "inherits_format")}
    return {key: settings[key] for key in ("model", "seed", "generation")} | kept_choices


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
    from haloforge.evaluation.grading import Grader
    from haloforge.generators.token_episodes import EpisodeGenerator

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
            episodes = EpisodeGenerator(generator, tools, config, start.base_dir) if benchmark.has_episodes else None

        start_time = time.monotonic()
        cache = exit_stack.enter_context(closing(open_run_cache(plan.config, judge.fingerprints)))
        grader = Grader(judge, cache, config.verifiers.max_infra_errors, load_trl_decoder(config, start.base_dir))
        answer = partial(benchmark.evaluate, episodes or generator, grader, questions, progress, plan.config.in_flight)
        rollout = await answer()
        blank = await answer(prefix=BLANK_PREFIX)

        timing = {
            "generation_time": rollout.seconds["generate"],
            "verification_time": rollout.seconds["verify"],
            "total_time": time.monotonic() - start_time,
        }

    return rollout.verified, blank.verified, timing, plan.config.generation.dtype
