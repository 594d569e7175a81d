"""The first steps of `haloforge improve`: create tasks, time a few, and hold out as many as the time allows."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from functools import cached_property
from pathlib import Path

from haloforge.benchmark.experiment import Experiment
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.benchmark.steps import OUT_OF_TIME, StepFailed, Steps
from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import RowFile, stop_on_write_error, write_text
from haloforge.data.files import read_all_rows
from haloforge.data.mining.kinds import KIND_NAMES
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.data.sets import offer_sets
from haloforge.data.splitting import is_mined
from haloforge.improve import defaults, ordinary, planning
from haloforge.improve.folder import SPLIT_STEP, ImproveFolder, Measurement, count_rows
from haloforge.improve.history import follow_history
from haloforge.improve.planning import HELD_OUT_SHARE, VALIDATION_SHARE, Plan, Speed
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.jobs.preparation.raft import check_run
from haloforge.jobs.preparation.start import find_start
from haloforge.judge.answers.detect import languages_of
from haloforge.judge.importers.sources.sources import has_only_data
from haloforge.judge.kinds.sql.databases import find_snapshot, store_database
from haloforge.judge.tasks.prompts import read_prompts, write_prompts
from haloforge.progress.terminal import show

MINING_STEP = "make tasks"
ALL_KINDS_STEP = "add the other kinds"
HELD_OUT_FUNCTIONS = 40
"""Spread a project's held-out tasks over this many functions: the significance test counts each function once."""
MIN_TASKS = 6
"""The minimum size of both the training and the held-out set. Even five wins out of five are not significant."""
FIRST_TASKS = round(MIN_TASKS / HELD_OUT_SHARE)
"""The number of tasks that are mined before the speed is measured."""
TIMED_TASKS = 8
MINING_SHARE = 0.15
"""Mining stops after this share of the whole time, with the tasks that it has."""


def is_project(source: Path) -> bool:
    """Whether tasks are to be mined from the source, rather than read from it."""
    return source.is_dir() and not has_only_data(source)


@dataclass(frozen=True)
class TaskMaker:
    source: Path
    """A project's folder, or a source of tasks."""
    database: ShownDatabase | None
    mining: Sequence[str]
    """The user's options for `data mine`."""
    kinds: Sequence[str]
    """The task kinds that the user asked for; empty for the default."""
    folder: ImproveFolder
    config: RaftConfig
    steps: Steps
    deadline: Deadline
    duration_s: float

    @cached_property
    def _is_project(self) -> bool:
        return is_project(self.source)

    @property
    def _tasks(self) -> Path:
        return self.folder.path / "tasks.jsonl" if self.database or self._is_project else self.source

    def make_tasks(self) -> None:
        """Write the plan, and the tasks for training, validation and the report, unless that was done.

        Raises:
            BadInput: there are too few tasks, or the run would refuse them or its settings.
            RunStopped: the time cannot be enough.
        """
        if not self.steps.is_done(SPLIT_STEP):
            self._split(self._collect_and_plan())

        # Once something has been measured, the split stays as it is.
        folder = self.folder
        has_measured = folder.run.exists() or find_samples_folder(folder.locate_result(Measurement.START)).exists()
        history = None if has_measured else read_history(find_start(self.config))
        if history:
            follow_history(folder, history)

        n_train = count_rows(folder.train)
        n_held_out = count_rows(folder.held_out)
        has_empty_validation = folder.validation.exists() and not count_rows(folder.validation)
        if min(n_train, n_held_out) < MIN_TASKS or has_empty_validation:
            offer = offer_sets(languages_of(read_prompts(self._tasks)))
            raise BadInput(
                f"{self.source} gives {n_train} tasks to train on and {n_held_out} unrelated ones to evaluate on; "
                f"each set needs {MIN_TASKS}, and validation some more. {offer}"
            )

    def _collect_and_plan(self) -> Plan:
        if self.database:
            write_sql_tasks(self.source, self.database, self._tasks, self.config.allow_weak)
        elif self._is_project:
            self._mine_a_few(max(FIRST_TASKS, count_rows(self._tasks)))  # a lower limit would discard tasks
        count = count_rows(self._tasks)
        if count < FIRST_TASKS - 2:  # the split will refuse them
            return planning.UNPLANNED

        self._check_run()
        speed = self._measure_speed()
        planning.require_time(speed, count, *self._divide_time())
        if self._is_project:
            learnable = max(defaults.MIN_MINED_TASKS, planning.count_learnable_tasks(speed, self.duration_s))
            max_tasks, _ = defaults.choose_mining_size(self.duration_s)
            self._mine_for_a_while(max(count, min(learnable, max_tasks)))

        plan = planning.make_plan(speed, count_rows(self._tasks), *self._divide_time())
        sizes = (
            f"{plan.held_out} held-out, {plan.validation} validation and {plan.ordinary_reported} general coding tasks"
        )
        show("", f"A task takes {speed.task_s:.1f} s here, so the evaluations use about {sizes}.")
        return plan

    def _check_run(self) -> None:
        """Run the training job's checks now, not after all evaluations. More tasks may still be mined afterwards."""
        configured_sets = self.config.evaluation.prompts
        user_sets = {} if configured_sets == self.folder.validation_set else configured_sets
        values = {
            "prompts": str(self._tasks),
            "evaluation.prompts": user_sets,
            "raft.prompts_per_update": "auto",
            "evaluation.validation_share": 0.0,  # these tasks are not split yet
        }
        check_run(self.config.with_values(values))

    def _divide_time(self) -> tuple[float, float]:
        """Return the seconds that are spent and those that are left."""
        return self.duration_s - self.deadline.seconds_left, self.deadline.seconds_left

    def _choose_kinds(self) -> Sequence[str]:
        if self.kinds:
            return self.kinds
        return KIND_NAMES if self.steps.is_done(ALL_KINDS_STEP) else defaults.choose_kinds(self.config)

    def _mine_a_few(self, limit: int) -> None:
        """Mine the first tasks. If the model's default kinds yield too few, mine all kinds."""
        kinds = self._choose_kinds()
        self._mine("make a few tasks", limit, kinds)
        if count_rows(self._tasks) < FIRST_TASKS and not self.kinds and kinds != KIND_NAMES:
            self._mine(ALL_KINDS_STEP, limit, KIND_NAMES)

    def _mine(self, step: str, limit: int, kinds: Sequence[str]) -> None:
        _, prompt_tokens = defaults.choose_mining_size(self.duration_s)
        options = ["--limit", str(limit), "--prompt-tokens", str(prompt_tokens), "--easy", *self.mining]
        packages = ",".join(self.config.verifier.python_packages)
        if packages:
            options += ["--packages", packages]
        if kinds != KIND_NAMES:
            options += ["--kinds", ",".join(kinds)]
        self.steps.run(step, "data", "mine", self.source, "--output", self._tasks, *options)

    def _mine_for_a_while(self, limit: int) -> None:
        try:
            with self.steps.limit_time(Deadline.after(MINING_SHARE * self.duration_s)):
                self._mine(MINING_STEP, limit, self._choose_kinds())
        except StepFailed:
            if self.steps.failures.pop(MINING_STEP) != OUT_OF_TIME:
                raise

    def _measure_speed(self) -> Speed:
        find_start(self.config).fetch_weights()  # download first, so that the download is not timed
        options = ("--config", self.folder.settings, "--samples", "0", "--limit", str(TIMED_TASKS), "--fresh")
        experiment = Experiment(self.folder.speed, self.steps, self._tasks, options)
        experiment.measure_held_out("speed")
        experiment.measure("ordinary-speed", "run", "--prompts", "builtin:functions/train.jsonl", *ordinary.VERIFIER)

        def divide_seconds(name: str) -> tuple[float, float]:
            """Split a step's duration into its evaluation time and its start-up time."""
            result = experiment.read(name)
            assert result is not None
            work_s = result["timing"]["total_time"]
            return work_s, max(0.0, experiment.get_seconds(name) - work_s)

        work_s, load_s = divide_seconds("speed")
        ordinary_s, step_s = divide_seconds("ordinary-speed")
        answers = RowFile(find_samples_folder(self.folder.speed / "speed.json") / "samples.jsonl").read()
        busy_s, tail_s = planning.divide_work(work_s, [len(row["token_ids"]) for row in answers])
        return Speed(busy_s / TIMED_TASKS, ordinary_s / TIMED_TASKS, load_s, step_s, tail_s)

    def _split(self, plan: Plan) -> None:
        tasks = self._tasks
        folder = self.folder
        if not self.config.replay.share or self.config.replay.file:
            plan = replace(plan, replay=0)
        write_text(folder.plan, format_json(asdict(plan), indent=1) + "\n")

        rows = read_all_rows(tasks)
        ordinary.write_ordinary_tasks(folder, plan, {str(row.get("prompt")) for row in rows})

        count = max(1, len(rows))
        held_out_share = min(HELD_OUT_SHARE, plan.held_out / count)
        validation_share = min(VALIDATION_SHARE, plan.validation / count)
        share_options = ("--held-out", f"{held_out_share:.3g}", "--validation", f"{validation_share:.3g}")
        spread_options = ("--functions", str(HELD_OUT_FUNCTIONS)) if any(map(is_mined, rows)) else ()
        self.steps.run(SPLIT_STEP, "data", "split", tasks, *share_options, *spread_options, "--output", folder.path)


def write_sql_tasks(questions: Path, database: ShownDatabase | Path, output: Path, allow_weak: bool = False) -> None:
    """Write text-to-SQL tasks and a database snapshot, so that the original may keep changing. Raises BadInput."""
    shown_database = ShownDatabase(database) if isinstance(database, Path) else database
    if shown_database.path.is_file():  # Spider and BIRD are folders of databases, which are not copied
        snapshot = find_snapshot(str(shown_database.path), store_database(shown_database.path)[0])
        snapshot_copy = output.with_suffix(".sqlite")
        with stop_on_write_error(snapshot_copy):
            snapshot_copy.touch(0o600)
            shutil.copyfile(snapshot, snapshot_copy)
        shown_database = replace(shown_database, path=snapshot_copy)
    write_prompts(output, read_questions(questions, shown_database, allow_weak))
