"""Evaluates an exported model in its target runtime (vLLM, llama.cpp or onnxruntime), with the run's verifier."""

from __future__ import annotations

import asyncio
import importlib.util
import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, chdir, closing, nullcontext
from pathlib import Path

from haloforge.core.errors import MissingTool
from haloforge.core.records import VerifiedSample
from haloforge.engine.settings import EngineSettings
from haloforge.evaluation.abstention import settle_abstentions
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import open_local_grader
from haloforge.evaluation.verified import collect_outcomes
from haloforge.evaluation.verifier_settings import load_trl_decoder
from haloforge.export import llama_cpp
from haloforge.export.full_model import read_dtype
from haloforge.export.source import ExportSource
from haloforge.generators.base import Generator
from haloforge.generators.episodes import is_episode, open_local_tools
from haloforge.generators.runtimes import LlamaCppGenerator, OnnxGenerator
from haloforge.generators.token_episodes import EpisodeGenerator
from haloforge.jobs.preparation.lengths import check_lengths
from haloforge.judge.api.tasks import get_form
from haloforge.model.rendering import load_tokenizer, render_task
from haloforge.model.vision import count_max_images
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage
from haloforge.stats.outcomes import Outcome

log = logging.getLogger("haloforge")

ENGINE_REQUESTS = 32


def require_llama_cpp() -> None:
    if importlib.util.find_spec("xllamacpp") is None:
        raise MissingTool(
            f"the file cannot be measured, because this Python lacks a package: pip install {llama_cpp.PACKAGE}, or "
            "leave it out with --no-check"
        )


def measure_export(source: ExportSource, form: str, written: Path, model: Path) -> dict[str, Outcome]:
    """Return the outcome of each of the source's tasks whose greedy answer could be verified.

    Args:
        written: the exported file or folder.
        model: the folder with its tokenizer.
    """
    if not source.tasks:
        return {}
    log.info("%s answers %d tasks", written.name, len(source.tasks))
    verified = asyncio.run(answer_tasks(source, form, written.absolute(), model.absolute()))

    if source.floor is not None:
        verified = settle_abstentions(verified, source.tasks, source.floor)
    return collect_outcomes(verified, source.tasks, source.groups)


async def answer_tasks(source: ExportSource, form: str, written: Path, model: Path) -> list[VerifiedSample]:
    config = source.config
    requests = list(make_requests(source.tasks.values(), config.generation.max_new_tokens))
    stage = Stage("check", unit="answers", total=len(requests))

    decoder = None
    if source.run is None or source.run.statistics["run"]["trainers_form"]:
        decoder = load_trl_decoder(config, source.start.base_dir)

    with (
        chdir(source.working_folder),
        open_local_grader(config, decoder) as grader,
        open_local_tools(config) if source.has_tools else nullcontext() as tools,
    ):
        async with _open_generator(source, form, written, model) as (generator, at_once), show_progress(False, stage):
            if any(is_episode(task, tools) for task in source.tasks.values()):
                generator = EpisodeGenerator(generator, tools, config, str(model))
            rollout = await evaluate(
                generator, grader, source.tasks, requests, in_flight=at_once, is_metered=True, stage=stage
            )
    return rollout.verified


@asynccontextmanager
async def _open_generator(
    source: ExportSource, form: str, written: Path, model: Path
) -> AsyncIterator[tuple[Generator, int]]:
    """Yield the format's generator, and how many requests it takes at once."""
    config = source.config
    if form == "onnx":
        with closing(OnnxGenerator(written, config)) as onnx:
            yield onnx, onnx.at_once
        return

    tasks = list(source.tasks.values())
    generation = config.generation
    if form == "gguf":
        tokenizer = load_tokenizer(model, template=config.model.template)
        longest_prompt = max(
            len(render_task(tokenizer, task, generation.system_prompt, get_form(task))) for task in tasks
        )
        with closing(LlamaCppGenerator(written, model, config, longest_prompt + generation.max_new_tokens)) as llama:
            yield llama, llama.at_once
        return

    from haloforge.engine.local import make_local_engine

    longest_prompt = check_lengths(config, str(model), tasks, [get_form(task) for task in tasks]).longest_tokens
    settings = EngineSettings(
        model_dir=str(written),
        max_model_len=longest_prompt + generation.max_new_tokens + 1,
        max_num_seqs=ENGINE_REQUESTS,
        trust_remote_code=config.model.trust_remote_code,
        system_prompt=generation.system_prompt,
        stop=tuple(generation.stop),
        template=config.model.template,
        images=count_max_images(tasks),
        max_pixels=config.model.max_pixels,
    )
    # If the export was widened to float32 to preserve a small update, the engine must not round it back.
    is_widened = read_dtype(written) == "float32" and read_dtype(Path(source.start.base_dir)) != "float32"
    engine = make_local_engine(settings, is_widened)
    await engine.start()
    try:
        yield engine, ENGINE_REQUESTS
    finally:
        await engine.close()
