"""Judges the answers, the most important first. A verdict is stored by task and answer, as arms often answer alike."""

from __future__ import annotations

import hashlib
import logging
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

from benchmarks.learning.forgetting.arms import ARMS
from benchmarks.learning.forgetting.folder import POLL_S, Folder, read_json
from benchmarks.learning.forgetting.requests import Request, list_measurements
from benchmarks.learning.forgetting.tasks import LIBRARY_SETS
from haloforge.config import RaftConfig
from haloforge.core.errors import MissingTool
from haloforge.core.files import RowFile
from haloforge.core.records import INFRA_ERROR, Answer, Task
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.judge.api.verdicts import Judge

log = logging.getLogger(__name__)


def digest_answer(task: Task, text: str) -> str:
    parts = (task.id, task.tests, text)
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def read_statuses(folder: Folder) -> dict[str, str]:
    return {row["answer"]: row["status"] for row in RowFile(folder.verdicts).read()}


def read_answers(folder: Folder, set_name: str, request: Request) -> list[Answer]:
    texts = read_json(request.locate_answers(folder))
    return [Answer(texts[task.id], task, id=task.id) for task in folder.read_tasks(set_name)]


def judge_answers(folder: Folder, python: str, workers: int, deadline: float, follows: bool = False) -> None:
    """Make the missing verdicts, and begin no further set after the deadline.

    Args:
        follows: wait for further answers, as long as the folder `claims` shows that a run goes on.
    """
    waiting = [measurement for arm in ARMS for measurement in list_measurements(arm)]
    waiting.sort(key=lambda measurement: measurement[1].priority)
    statuses = read_statuses(folder)

    with (
        closing(make_judge(None, workers)) as general_judge,
        closing(make_judge(python, workers)) as library_judge,
        closing(RowFile(folder.verdicts)) as file,
        ThreadPoolExecutor(workers) as threads,
    ):
        while time.time() < deadline:
            expects_more = follows and folder.claims.exists()
            answered = [(name, request) for name, request in waiting if request.is_answered(folder)]
            if not answered and not expects_more:
                return
            if not answered:
                time.sleep(POLL_S)
                continue

            set_name, request = answered[0]
            waiting.remove(answered[0])
            judge = library_judge if set_name in LIBRARY_SETS else general_judge
            answers = read_answers(folder, set_name, request)
            answers = [answer for answer in answers if digest_answer(answer.task, answer.text) not in statuses]
            answers = select_judgeable(judge, answers)

            for answer, result in zip(answers, threads.map(judge.verify, answers), strict=True):
                if result.status != INFRA_ERROR:
                    digest = digest_answer(answer.task, answer.text)
                    statuses[digest] = result.status
                    file.append({"answer": digest, "status": result.status})
            if answers:
                log.info("judged %s: %d answers", request.name, len(answers))


def make_judge(python: str | None, workers: int) -> Judge:
    config = RaftConfig().with_values({"verifier.python": python})
    return Judge(config.verifier.type, build_verifier_arguments(config) | {"max_workers": workers})


def select_judgeable(judge: Judge, answers: list[Answer]) -> list[Answer]:
    """Leave out the languages whose tools this machine lacks. A report on another machine judges those."""
    judgeable = []
    for language in dict.fromkeys(answer.task.language for answer in answers):
        in_language = [answer for answer in answers if answer.task.language == language]
        try:
            judge.check([answer.task for answer in in_language])
        except MissingTool as e:
            log.warning("%d answers in %s are not judged: %s", len(in_language), language, e)
        else:
            judgeable += in_language
    return judgeable
