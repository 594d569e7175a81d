"""The last step of `haloforge improve`: the smallest file that keeps the gain, or the best export that works."""

from __future__ import annotations

import logging
import shutil
from functools import partial
from statistics import fmean
from typing import Any

from haloforge.core.errors import MissingTool
from haloforge.core.paths import format_path
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import get_score
from haloforge.export import job as exports
from haloforge.export.gguf import SMALLEST
from haloforge.export.preflight import check_export_needs
from haloforge.improve.folder import Choice, count_rows
from haloforge.improve.job import Job
from haloforge.improve.measuring import read_part
from haloforge.improve.steps import EXPORT_STEP, allow_failure
from haloforge.jobs.preparation.start import find_start
from haloforge.judge.api.importers import narrow_to_own_rows
from haloforge.progress.terminal import show
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint

log = logging.getLogger("haloforge")

MIN_QUANTISATION_TASKS = 30
"""With fewer validation tasks, a file that quantisation has damaged would often pass by chance."""


def require_room_for_export(job: Job) -> None:
    """Raise BadInput now, not after the training, if the export would lack disk or memory."""
    try:
        check_export_needs(find_start(job.config).base_dir, job.folder.path)
    except MissingTool as e:
        log.warning("the export will be a merged model and no GGUF file, unless this is fixed by then: %s", e)


def export_best(job: Job, choice: Choice) -> None:
    """Try these exports until one works: quantised and evaluated GGUF, unevaluated f16 GGUF, merged weights."""
    folder = job.folder
    if not choice.model or job.steps.is_done(EXPORT_STEP):
        return

    attempts: list[tuple[str, dict[str, Any]]] = [("gguf", {"check": False}), ("merged", {"check": False})]
    if count_rows(folder.validation):
        attempts.insert(0, ("gguf", {"prompts": str(folder.validation), **_choose_quantisation(job, choice)}))

    config = job.config.model_copy(update={"columns": narrow_to_own_rows(job.config.columns)})
    for form, options in attempts:
        shutil.rmtree(folder.export, ignore_errors=True)  # an unfinished export may have left files
        work = partial(_export, str(folder.path / choice.model), form, str(folder.export), config=config, **options)
        with allow_failure():
            return job.steps.run(EXPORT_STEP, work, job.add_slack() if "prompts" in options else None)


def _export(model: str, form: str, output: str, **options: Any) -> None:
    written, quality = exports.export_model(model, form, output, **options)
    show(f"written: {format_path(written)}", quality)


def _choose_quantisation(job: Job, choice: Choice) -> dict[str, Any]:
    """Ask for the smallest file that keeps the gain in validation, or for Q8_0 if there are too few tasks to tell."""
    tasks = read_part(job.config, job.folder.validation)
    if len(tasks) < MIN_QUANTISATION_TASKS:
        return {"quantize": "q8_0"}

    run = RunFolder.read(job.folder.run)

    def read_rate(checkpoint: Checkpoint) -> float | None:
        rows = RolloutRows(*run.validation_rows(checkpoint))
        verified = rows.select([f"{checkpoint.cycle}/eval/{id_}/0" for id_ in tasks])
        scores = [get_score(judged, tasks[judged.sample.prompt_id]) for judged in verified]
        return fmean(scores) if len(scores) == len(tasks) else None

    rates = {"baseline": read_rate(Checkpoint(0)), "reference": read_rate(run.best._replace(percent=choice.percent))}
    return {"quantize": SMALLEST, "deadline": job.deadline, **rates}
