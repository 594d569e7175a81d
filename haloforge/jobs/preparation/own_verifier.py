"""Checks a user's reward function or verifier, so that a mistake in it shows before any model is loaded."""

from __future__ import annotations

import logging
from contextlib import closing

from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.records import INFRA_ERROR, Answer, Task
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.jobs.preparation.tools import try_episode
from haloforge.judge.api.tasks import get_kind
from haloforge.judge.api.verdicts import Judge
from haloforge.judge.api.verifiers import names_users_own

log = logging.getLogger("haloforge")

TRIAL_ANSWER = "I do not know."
TRIAL_TOKEN_IDS = (0, 1, 2, 3)


def try_own_verifier(config: RaftConfig, task: Task) -> None:
    """Judge a made-up answer to the task. Raises BadInput if a reward function fails; a class only gets a warning."""
    kind = config.verifier.type
    arguments = build_verifier_arguments(config)
    episode = try_episode(config, task, TRIAL_ANSWER)
    if not names_users_own(kind, arguments):
        return

    answer = Answer(TRIAL_ANSWER, task, token_ids=TRIAL_TOKEN_IDS, episode=episode)
    with closing(Judge(kind, arguments)) as judge:
        # A function that compares the samples of its batch may need as many as the run will give it.
        result = (
            judge.score([answer] * config.raft.samples_per_prompt)[0]
            if get_kind(task).is_scored
            else judge.verify(answer)
        )

    if result.status != INFRA_ERROR:
        outcome = "no reward" if result.reward is None else f"the reward {result.reward:g}"
        log.info("%s gives %s to the answer %r on task %r", kind, outcome, TRIAL_ANSWER, task.id)
        return

    problem = f"{result.details}, given the answer {TRIAL_ANSWER!r}: {result.error}"
    if get_kind(task).is_scored:
        raise BadInput(problem)
    log.warning("%s", problem)
