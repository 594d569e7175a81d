"""`haloforge improve`: from tasks to an exported model.

Once a model has been trained, no failure ends it: it finishes with the best model so far and says what failed.
The same command retries the failed steps.
"""

from __future__ import annotations

from haloforge.config.deadline import Deadline
from haloforge.core.errors import RunStopped
from haloforge.improve.exporting import export_best, require_room_for_export
from haloforge.improve.folder import ImproveFolder
from haloforge.improve.job import open_job
from haloforge.improve.measuring import measure_after, measure_before, measure_few_shot
from haloforge.improve.request import Request
from haloforge.improve.steps import EXPORT_STEP, TRAIN_STEP
from haloforge.improve.summary import summarise
from haloforge.improve.tasks import make_tasks
from haloforge.improve.teacher import ask_teacher
from haloforge.improve.training import choose_model, train
from haloforge.page.serving import serve_page


def improve(request: Request, folder: ImproveFolder, deadline: Deadline) -> str:
    """Do the steps that are left, and return the closing summary. The caller holds the folder.

    Raises:
        BadInput: the request, its tasks or its settings cannot work.
        RunStopped: nothing could be trained, or no model was exported after a failure. The message says which.
    """
    job = open_job(request, folder, deadline)

    with serve_page(folder.run):
        if not job.steps.is_done(TRAIN_STEP):
            require_room_for_export(job)
            make_tasks(job)
            measure_before(job)
            ask_teacher(job)
            train(job)  # the run splits the tasks, replays, validates, tests, and checks for forgetting

        choice = choose_model(job)
        measure_after(job, choice)
        export_best(job, choice)
        measure_few_shot(job)

    summary = summarise(folder, choice, job.steps.failures)
    if (choice.model or TRAIN_STEP in job.steps.failures) and not job.steps.is_done(EXPORT_STEP):
        raise RunStopped(summary)
    return summary
