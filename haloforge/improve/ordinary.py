"""General coding ("ordinary") tasks in `haloforge improve`, used for replay, regression checks and the summary."""

from __future__ import annotations

import random
from collections.abc import Collection
from pathlib import Path

from haloforge.benchmark.experiment import Experiment
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.benchmark.steps import allow_failure
from haloforge.core.files import RowFile
from haloforge.data.files import write_rows
from haloforge.demo import functions
from haloforge.improve.folder import ImproveFolder, Measurement, count_rows
from haloforge.improve.planning import Plan
from haloforge.judge.tasks.prompts import write_prompts

HUMANEVAL = ("eval", "--benchmark", "humaneval")
"""The benchmark that the closing summary reports. It plays no part in model selection."""
BUILTIN = ("run", "--prompts", "builtin:functions/heldout.jsonl")
"""The fallback if HumanEval cannot be downloaded."""
VERIFIER = ("--set", "verifier.type=auto")


def write_ordinary_tasks(folder: ImproveFolder, plan: Plan, user_prompts: Collection[str]) -> None:
    """Write built-in tasks for replay and validation, except from families that occur among the user's prompts."""
    for file, count, tasks in (
        (folder.replay_tasks, plan.replay, functions.make_replay_tasks()),
        (folder.ordinary_validation, plan.ordinary_validation, functions.make_tasks(held_out=False)),
    ):
        random.Random(0).shuffle(tasks)
        excluded_families = {task.metadata["category"] for task in tasks if task.text in user_prompts}
        eligible = [task for task in tasks if task.metadata["category"] not in excluded_families]
        write_prompts(file, eligible[:count])


class OrdinaryEvaluator:
    """Measures models on general coding tasks. A measurement that fails is left out."""

    def __init__(self, folder: ImproveFolder, experiment: Experiment) -> None:
        self._folder = folder
        self._experiment = experiment

    @property
    def _limit_option(self) -> tuple[str, str]:
        return "--limit", str(self._folder.read_plan().ordinary_reported)

    def collect_replay(self) -> None:
        """Write the model's own verified and complete answers to `folder.replay`."""
        folder = self._folder
        if count_rows(folder.replay_tasks):
            self._measure(Measurement.REPLAY, "run", "--prompts", folder.replay_tasks)
        if result := self._experiment.read(Measurement.REPLAY):
            outcomes = result["problems"].items()
            # Sample 0 of each task is its greedy answer.
            passing_ids = {
                f"{id_}/0" for id_, outcome in outcomes if outcome["greedy"] and not outcome["greedy_cut_off"]
            }
            verified = RowFile(find_samples_folder(folder.locate_result(Measurement.REPLAY)) / "verified.jsonl")
            answers = sorted((row["prompt"], row["completion"]) for row in verified.read() if row["id"] in passing_ids)
            write_rows(folder.replay, [{"prompt": prompt, "completion": text} for prompt, text in answers], folder.path)

    def measure_start(self) -> None:
        """Measure the starting model on the validation tasks and on a benchmark."""
        self.validate(Measurement.ORDINARY_VALIDATION_START)
        for benchmark in (HUMANEVAL, BUILTIN):  # if HumanEval succeeds, the step is done and the fallback is skipped
            self._measure(Measurement.ORDINARY_START, *benchmark, *self._limit_option)

    def measure_end(self, model: Path) -> None:
        """Measure the trained model on the same benchmark as the starting model."""
        if start := self._experiment.read(Measurement.ORDINARY_START):
            benchmark = HUMANEVAL if start["benchmark"] == "humaneval" else BUILTIN
            self._measure(Measurement.ORDINARY_END, *benchmark, *self._limit_option, "--model", model)

    def validate(self, name: str, *options: str | Path) -> None:
        """Measure a model on the validation tasks, if there are any, and store the result under `name`."""
        if count_rows(self._folder.ordinary_validation):
            self._measure(name, "run", "--prompts", self._folder.ordinary_validation, *options)

    def _measure(self, name: str, *arguments: str | Path) -> None:
        with allow_failure():
            self._experiment.measure(name, *arguments, *VERIFIER)
