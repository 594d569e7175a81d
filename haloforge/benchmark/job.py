"""Evaluates a local model, a served model or answers from a file, and writes the result file.

Every sample and verdict is kept beside the result in `NAME.samples/`. So the same command resumes after an
interruption, and asking for more samples adds to the existing ones.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Sequence
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.benchmark import figures
from haloforge.benchmark.definition import Benchmark, Measurement
from haloforge.benchmark.local import measure_local_model
from haloforge.benchmark.samples_folder import SamplesFolder
from haloforge.benchmark.served import Server, measure_served_model
from haloforge.benchmark.tasks import ReadTasks
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Sample, Task, VerifiedSample, VerifyResult
from haloforge.core.secrecy import hide_secrets
from haloforge.evaluation.verifier_settings import make_judge
from haloforge.jobs.preparation.tasks import make_bad_rows
from haloforge.judge.api.importers import RowAnswer
from haloforge.judge.api.provenance import record_data_files
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import verify_answers
from haloforge.progress.listeners import show_progress
from haloforge.progress.stages import Stage
from haloforge.run.folders.output import OutputFolder
from haloforge.run.metrics import find_commonest_reason, summarise_episodes

__all__ = ["Benchmark", "Server", "collect_references", "define_benchmark", "judge_answers", "measure_model"]


def define_benchmark(
    config: RaftConfig, name: str, read: ReadTasks, output: Path, fresh: bool = False, **settings: Any
) -> Benchmark:
    """Return the benchmark for a result file, without the tasks that cannot be verified. Raises BadInput.

    Args:
        settings: further fields of `Benchmark`.
    """
    folder = SamplesFolder(output)
    found = read(folder if not fresh and folder.LAYOUT.has_record(folder.path) else None)
    benchmark = Benchmark(config, name, found.tasks, output, groups=found.groups, store_tasks=found.store, **settings)
    return benchmark.without_bad_rows(replace(make_bad_rows(config), reasons=dict(found.left_out)))


def measure_model(
    benchmark: Benchmark, model: str, fresh: bool = False, quiet: bool = False, server: Server | None = None
) -> dict[str, Any]:
    """Generate and verify what is missing, write the result file, and return the result.

    Args:
        model: a folder or a hub id; with a server, that server's name for the model.
        fresh: move earlier samples aside.

    Raises:
        BadInput, MissingTool: something is wrong; nothing has been generated.
        RunStopped: the engine, the server or the verifiers have failed. The same call continues.
    """
    if server is None:
        benchmark, measured = measure_local_model(benchmark, model, fresh, quiet)
    else:
        benchmark, measured = measure_served_model(benchmark, model, server, fresh, quiet)
    return write_result(benchmark, model, measured)


def judge_answers(
    benchmark: Benchmark, answers: Sequence[RowAnswer], source: str, quiet: bool = False
) -> dict[str, Any]:
    """Verify existing answers without a model, write the result file, and return the result."""
    OutputFolder(benchmark.output.parent).require_place()
    benchmark.check()

    start_time = time.monotonic()
    provenance = benchmark.describe(model={}, prompt_form={})
    with record_data_files(provenance.data_files, save=lambda: None):
        results = judge_texts(benchmark.config, answers, quiet)

    # Number each task's answers from 1, because index 0 is reserved for a greedy answer.
    counts = Counter[str]()
    verified = []
    for answer, result in zip(answers, results, strict=True):
        counts[answer.task.id] += 1
        sample = Sample(
            id=answer.id,
            prompt_id=answer.task.id,
            cycle=0,
            index=counts[answer.task.id],
            text=answer.text,
            prompt_token_ids=(),
            token_ids=(),
            finish_reason="stop",
        )
        verified.append(VerifiedSample(sample, result))

    seconds = time.monotonic() - start_time
    timing = {"generation_time": 0.0, "verification_time": seconds, "total_time": seconds}
    return write_result(benchmark, source, Measurement(verified, timing, provenance=provenance))


def collect_references(tasks: dict[str, Task]) -> list[RowAnswer]:
    """Return the reference answer of each task that has one. Raises BadInput if none has."""
    answer_by_id = {id_: task.reference or _usual_answer(task) for id_, task in tasks.items()}
    references = [RowAnswer(answer, tasks[id_], id=id_) for id_, answer in answer_by_id.items() if answer]
    if not references:
        raise BadInput("these tasks have no reference solutions")
    return references


def _usual_answer(task: Task) -> str | None:
    """Return the expected answer. If several annotators gave one, return the most common."""
    answers = get_kind(task).list_answers(task)
    return Counter(answers).most_common(1)[0][0] if answers else None


def write_result(benchmark: Benchmark, model: str, measured: Measurement) -> dict[str, Any]:
    """Compute the figures, write them to the result file, and return them."""
    from haloforge.run.versions import collect_versions

    verified, abstentions = figures.count_abstentions(measured.verified, benchmark.tasks)
    trained_on = measured.trained_on
    outcomes = figures.collect_task_outcomes(verified, benchmark.tasks, benchmark.groups)
    generation = benchmark.config.generation
    max_samples = max((outcome.samples for outcome in outcomes.values()), default=0)
    with_verdict = sum(outcome.samples + (outcome.greedy is not None) for outcome in outcomes.values())

    result = {
        "model_path": model,
        "benchmark": benchmark.name,
        "timestamp": time.strftime("%Y-%m-%dT%H:%M:%S%z"),
        **figures.summarise_outcomes(outcomes, trained_on, benchmark.ks or figures.choose_ks(None, max_samples)),
        "tasks_given": len(benchmark.tasks),
        "without_verdict": len(verified) - with_verdict,
        "without_verdict_reason": find_commonest_reason(verified),
        "timing": measured.timing,
        "settings": {
            "benchmark": benchmark.name,
            "tasks": benchmark.digest,
            "samples": max_samples,
            "verifier": benchmark.config.verifier.type,
            **measured.settings,
        },
        "versions": collect_versions(),
        "provenance": measured.provenance.to_json(),
    }

    if measured.settings:
        sampling_keys = ("temperature", "top_p", "max_new_tokens", "system_prompt")
        result["settings"] |= {key: measured.settings.get(key, getattr(generation, key)) for key in sampling_keys}
        result["settings"]["seed"] = benchmark.config.seed
    if benchmark.config.episodes.has_tools:
        result["settings"] |= benchmark.config.episodes.model_dump(mode="json", include={"tools", "environment"})
    result["settings"] = hide_secrets(result["settings"], "")

    trained_ids = {*trained_on}
    unseen_tasks = {id_: task for id_, task in benchmark.tasks.items() if id_ not in trained_ids}
    if "code" in measured.provenance.reward:
        result["reward_digest"] = measured.provenance.reward["code"]
    if abstentions:
        result["abstentions"] = abstentions
    if benchmark.command:
        result["command"] = hide_secrets(benchmark.command)
    if measured.costs:
        result["cost"] = figures.summarise_costs(verified, measured.costs, unseen_tasks)
    if benchmark.has_episodes:
        result["episodes"] = summarise_episodes(judged.sample for judged in verified)
    if benchmark.left_out:
        result["left_out"] = benchmark.left_out
    if measured.unanswered:
        result["unanswered"] = dict(measured.unanswered)
    if measured.blank:
        result["white_pictures"] = figures.compute_blank_figures(measured.blank, unseen_tasks, benchmark.groups)

    result = migrations.BENCHMARK_RESULT.stamp(result)
    benchmark.output.parent.mkdir(parents=True, exist_ok=True)
    OutputFolder(benchmark.output.parent).write_json(benchmark.output.name, result)
    return result


def judge_texts(config: RaftConfig, answers: Sequence[Answer], quiet: bool = False) -> list[VerifyResult]:
    """Verify the answers without Ray, and return their verdicts in the same order."""
    results: dict[str, VerifyResult] = {}
    stage = Stage("verify", unit="answers", total=len(answers))

    def keep_result(answer: Answer, result: VerifyResult) -> None:
        results[answer.id] = result

    async def verify() -> None:
        with closing(make_judge(config)) as judge, closing(judge.open_cache()) as cache:
            async with show_progress(quiet, stage):
                await verify_answers(answers, judge, cache, stage, keep_result)

    asyncio.run(verify())
    return [results[answer.id] for answer in answers]
