"""The tasks on which a run is validated and tested, cut to what its time limit allows.

The split decides which tasks are held out. Timing decides only how many of them are evaluated: the run times the
starting model on a few, and stores the counts, so that all of its checkpoints get the same tasks.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from haloforge.config.deadline import TimeIsUp
from haloforge.core.records import Task
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET, RunFolder
from haloforge.run.folders.statistics import Checkpoint
from haloforge.run.loop.answering import Answering, StageName
from haloforge.run.loop.training_tasks import shuffle_ids

log = logging.getLogger("haloforge")

TIME_SHARE = 0.015
"""A drawn set gets the tasks that the starting model answers in this share of the time. A fifth of an hour then
holds two tests and eleven validations."""
MIN_TASKS = 50
"""No set is cut to fewer tasks than this. It is also the number on which the starting model is timed."""
SHARE_KEYS = {VALIDATION_SET: "evaluation.validation_share", TEST_SET: "evaluation.holdout"}

Tasks = Mapping[str, Task]


class HeldOut:
    def __init__(self, validation: Tasks, sets: Mapping[str, Tasks], answering: Answering, folder: RunFolder) -> None:
        self.whole_validation = validation
        self.validation = validation
        """The tasks that select the checkpoint. Without any, all checkpoints tie, so the newest is selected."""
        self.sets = dict(sets)
        """The sets that are measured for the report, by name."""
        self._answering = answering
        self._config = answering.config
        self._folder = folder

    @property
    def test_tasks(self) -> dict[str, Task]:
        """The tasks of all sets but the one that selects the checkpoint."""
        selecting_set = self._folder.statistics["run"]["split"]["validation_set"]
        return {id_: task for name, tasks in self.sets.items() if name != selecting_set for id_, task in tasks.items()}

    async def fit_to_deadline(self, leader: RunFolder) -> None:
        """Cut the sets to the stored counts, which a new run with a deadline first chooses. Raises TimeIsUp.

        Args:
            leader: the run whose counts apply (sources/curriculum.py).
        """
        counts = leader.statistics["run"]["evaluated"]
        is_new = not (counts or leader.statistics["checkpoints"])
        deadline = self._answering.deadline
        if is_new and deadline and (self.validation or self.sets):
            limit_s = deadline.seconds_left
            answer_s, answered = await self._time_start()
            counts = self._choose_counts(int(TIME_SHARE * limit_s / answer_s), answered)
            self._announce_test_costs(counts, answer_s, limit_s)
        if not counts:
            return

        self._folder.statistics["run"]["evaluated"] = counts
        self._folder.save()
        if VALIDATION_SET in counts:
            self.validation = self._cut(self.validation, VALIDATION_SET, counts[VALIDATION_SET])
        if TEST_SET in counts:
            self.sets[TEST_SET] = self._cut(self.sets[TEST_SET], TEST_SET, counts[TEST_SET])

    async def _time_start(self) -> tuple[float, int]:
        """Return the starting model's seconds for an answer, and how many tasks of one set it has answered by now.

        The answers are those that its validation or test begins with, so they cost no extra time.
        """
        start = Checkpoint(0)
        stage: StageName
        if self.validation:
            stage = "validate"
            tasks = self.validation
            files = self._folder.validation_rows(start)
            make_request = self._answering.make_greedy_request
        else:
            stage = "evaluate"
            tasks = next(iter(self.sets.values()))
            files = self._folder.evaluation_rows(start)
            make_request = self._answering.make_test_request
        ids = shuffle_ids(tasks, self._config.seed)

        # An interrupted command may have left answers, and those take no time.
        stored_ids = {row["prompt_id"] for row in files[0].read()}
        begun = max((position for position, id_ in enumerate(ids, 1) if id_ in stored_ids), default=0)
        ids = ids[: begun + MIN_TASKS]

        requests = [make_request(tasks[id_], cycle=0) for id_ in ids]
        verified = await self._answering.answer(stage, start, requests, files)
        if len(verified) < len(requests):
            log.warning("the deadline came before the starting model was timed; the same command resumes from here")
            raise TimeIsUp

        seconds = max(self._answering.get_seconds(stage, start), 1e-6)
        return seconds / max(1, len(set(ids) - stored_ids)), len(ids)

    def _choose_counts(self, affordable_answers: int, answered: int) -> dict[str, int]:
        """Return the number of tasks for each set that must be cut. What the user has named or sized stays whole."""
        settings = self._config.evaluation
        split = self._folder.statistics["run"]["split"]

        # The set that was timed keeps all of its answers.
        validation_count = max(MIN_TASKS, affordable_answers, answered)
        test_count = max(MIN_TASKS, affordable_answers // self._answers_per_test_task)
        if not self.validation:
            test_count = max(test_count, answered)

        counts = {}
        if split["validation"] and settings.validation_share is None and validation_count < len(self.validation):
            counts[VALIDATION_SET] = validation_count
        if split["test"] and settings.holdout is None and test_count < len(self.sets.get(TEST_SET, {})):
            counts[TEST_SET] = test_count
        return counts

    @property
    def _answers_per_test_task(self) -> int:
        return 1 + (self._config.evaluation.samples or 0)

    def _announce_test_costs(self, counts: Mapping[str, int], answer_s: float, limit_s: float) -> None:
        selecting_set = self._folder.statistics["run"]["split"]["validation_set"]
        for name, tasks in self.sets.items():
            if name not in counts and name != selecting_set:
                seconds = 2 * len(tasks) * self._answers_per_test_task * answer_s
                log.info(
                    "testing on all %d tasks of %s, before and after training, will take about %s: %.0f%% of the time",
                    len(tasks),
                    name,
                    format_duration(seconds),
                    100 * seconds / limit_s,
                )

    def _cut(self, tasks: Tasks, name: str, count: int) -> dict[str, Task]:
        """Return the first tasks of an order that depends only on the seed."""
        log.info(
            "%d of the %d %s tasks are evaluated, to fit the time limit that the run began with; a new run with %s "
            "evaluates all",
            count,
            len(tasks),
            "test" if name == TEST_SET else name,
            SHARE_KEYS[name],
        )
        return {id_: tasks[id_] for id_ in shuffle_ids(tasks, self._config.seed)[:count]}
