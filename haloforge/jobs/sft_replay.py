"""Gives an SFT the starting model's own answers to general tasks, as a run collects them (run/loop/forgetting.py).

An engine answers before the trainer starts, in a Ray session of its own, so the two never share memory. The rows are
stored in the output folder, and a training that has begun only reads them.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Sequence
from contextlib import AsyncExitStack, closing
from functools import partial

from haloforge.config import RaftConfig, SftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput, HaloforgeError
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import Sample, Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import Grader
from haloforge.evaluation.verifier_settings import open_run_cache
from haloforge.hardware.packages import require_packages
from haloforge.jobs.preparation.general import choose_general_tasks
from haloforge.jobs.preparation.replay import repeat_to_share
from haloforge.jobs.preparation.sft import PreparedSft
from haloforge.jobs.preparation.sft_rows import dump_rows, parse_rows
from haloforge.jobs.ray_session import start_job
from haloforge.jobs.restarts import RunWatch, run_with_restarts
from haloforge.judge.api.answers import extract_code, find_fenced_blocks, remove_thoughts, shows_thought
from haloforge.judge.api.tasks import SftRow
from haloforge.model.foreign_adapters import require_usable_adapter
from haloforge.model.metadata import count_parameters
from haloforge.progress.stages import Stage
from haloforge.progress.start_limit import LOADING, limit_start
from haloforge.run.folders.sft import SftFolder
from haloforge.run.loop.forgetting import GeneralTasks
from haloforge.run.loop.replay import MAX_ANSWER_TOKENS, PROBE_TASKS, count_replay_tasks, select_replayed, solves_any

log = logging.getLogger("haloforge")

ROWS_FILE = "own_answers.jsonl"
MIN_PARAMETERS = 20_000_000
"""A smaller model is a toy, such as the demo's. By default no engine is started to see it fail the general tasks."""
INSPECTED_ROWS = 200
MIN_CODE_WORDS = 3
"""A shorter answer without a fence may as well be a number or a label."""


def wants_own_answers(prepared: PreparedSft) -> bool:
    """Whether the settings ask for them. `auto` does if most rows are code."""
    replay = prepared.config.replay
    if replay.file or not replay.share:
        return False
    if replay.own_answers != "auto":
        return replay.own_answers

    rows, _ = prepared.parts
    inspected = rows[:: 1 + len(rows) // INSPECTED_ROWS]
    return 2 * sum(map(_is_code, inspected)) > len(inspected)


def _is_code(row: SftRow) -> bool:
    answer = remove_thoughts(row.completion)
    if row.form.gap or row.form.prefill or find_fenced_blocks(answer):
        return True
    code = extract_code(answer).code
    return len(code.split()) >= MIN_CODE_WORDS and 2 * len(code) > len(answer)


def provide_own_answers(
    prepared: PreparedSft, folder: SftFolder, quiet: bool, deadline: Deadline | None
) -> Sequence[SftRow]:
    """Return the rows to mix in. Raises BadInput if those of a training that has begun are gone."""
    file = RowFile(folder.path / ROWS_FILE)
    run = folder.statistics["run"]
    if "identity" in run:
        expected = run.get("own_answers", 0)
        rows = parse_rows(file.read()) if expected else []
        if len(rows) != expected:
            raise BadInput(
                f"{file.path} has {len(rows)} of the {expected} rows that this training replays: put the file back, or "
                "start again with --fresh"
            )
        return rows

    answers = _collect_if_possible(prepared, folder, quiet, deadline) if wants_own_answers(prepared) else []
    train_rows, _ = prepared.parts
    rows = repeat_to_share(answers, len(train_rows), prepared.config)
    if rows:
        write_text(file.path, "".join(map(format_json_line, dump_rows(rows))))
    return rows


def _collect_if_possible(
    prepared: PreparedSft, folder: SftFolder, quiet: bool, deadline: Deadline | None
) -> list[SftRow]:
    """Training needs no engine. So where none can run, that is an error only if the user has asked for replay."""
    if prepared.config.replay.own_answers is True:
        return _collect(prepared, folder, quiet, deadline)

    if count_parameters(prepared.start.base_dir) < MIN_PARAMETERS:
        log.info("no replay: the model is too small to solve general tasks")
        return []
    try:
        return _collect(prepared, folder, quiet, deadline)
    except HaloforgeError as e:
        log.warning("no replay, so the model may lose general skill; replay.file can supply it. The cause: %s", e)
        return []


def _collect(prepared: PreparedSft, folder: SftFolder, quiet: bool, deadline: Deadline | None) -> list[SftRow]:
    require_packages("vllm")
    require_usable_adapter(prepared.start, is_served=True)
    config = _configure_engine(prepared.config, any(shows_thought(row.completion) for row in prepared.rows))
    general = choose_general_tasks(config, prepared.start.base_dir, {row.family for row in prepared.rows}, is_code=True)
    if not general.replay:
        return []

    attempt = partial(_answer_tasks, config, prepared, general, folder, quiet, deadline)
    with limit_start(deadline, LOADING):
        answers = {sample.prompt_id: sample.text for sample in run_with_restarts(attempt, folder.path)}
    return [SftRow(task.text, answers[task.id]) for task in general.replay if task.id in answers]


def _configure_engine(config: SftConfig, has_thoughts: bool) -> RaftConfig:
    """Return the settings with which the model is asked as it will be trained."""
    settings = {
        "model": config.model.model_dump(),
        "cluster": config.cluster.model_dump(),
        "hardware": {"env": config.hardware.env},
        "placement": {"mode": config.placement.mode, "generator_node": config.placement.trainer_node},
        "generation": {"system_prompt": config.generation.system_prompt},
        "evaluation": {"forgetting": False},
    }
    engine_config = RaftConfig.model_validate(settings)
    return (
        engine_config if has_thoughts else engine_config.with_values({"generation.max_new_tokens": MAX_ANSWER_TOKENS})
    )


async def _answer_tasks(
    config: RaftConfig,
    prepared: PreparedSft,
    general: GeneralTasks,
    folder: SftFolder,
    quiet: bool,
    deadline: Deadline | None,
    watch: RunWatch,
) -> list[Sample]:
    """Return the answers to as many tasks as the training needs and the time allows."""
    from haloforge.actors.group import start_sampling_actors
    from haloforge.actors.planning import plan_cluster

    start = prepared.start
    max_tokens = config.generation.max_new_tokens

    # Until it has begun, a training may change its model or its prompts. Then it must not find the earlier answers.
    key = derive_seed(0, start.digest, config.model.model_dump_json(), str(config.generation.system_prompt), max_tokens)
    files = [RowFile(folder.path / f"own_answers_{key:x}_{name}.jsonl") for name in ("samples", "verified")]

    async with (
        start_job(folder.path.name, config.cluster, quiet, watch) as (cluster, progress),
        AsyncExitStack() as stack,
    ):
        prompt_tokens = general.longest_tokens - max_tokens
        plan = await plan_cluster(cluster, config, start.base_dir, general.replay, prompt_tokens, trains=False)
        with progress.during(Stage("start engine and verifiers")):
            generator, verifiers = await stack.enter_async_context(start_sampling_actors(cluster, start, plan))
        cache = stack.enter_context(closing(open_run_cache(plan.config, verifiers.fingerprints)))
        grader = Grader(verifiers, cache, config.verifiers.max_infra_errors)

        async def answer(tasks: Sequence[Task]) -> list[VerifiedSample]:
            rollout = await evaluate(
                generator,
                grader,
                {task.id: task for task in tasks},
                list(make_requests(tasks, max_tokens)),
                in_flight=plan.config.in_flight,
                files=files,
                stage=Stage("replay", total=len(tasks)),
                progress=progress,
            )
            return rollout.verified

        probe = general.replay[:PROBE_TASKS]
        start_time = time.monotonic()
        if not solves_any(await answer(probe)):
            log.info("no replay: the model solves none of %d general tasks", len(probe))
            return []

        answer_s = (time.monotonic() - start_time) / len(probe)
        replayed_rows = prepared.config.replay.ratio * len(prepared.parts[0])
        seconds_left = deadline.seconds_left if deadline else None
        count = count_replay_tasks(replayed_rows, seconds_left, answer_s)
        return select_replayed(await answer(general.replay[:count]))
