"""The steps of `haloforge improve`, from tasks to an exported model.

Once a model has been trained, no failure ends the pipeline: it finishes with the best model so far and says what
failed. Running the same command again retries the failed steps.
"""

from __future__ import annotations

import logging
import shutil
from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict
from pathlib import Path
from typing import Any

from haloforge.benchmark.experiment import TRAIN_STEP, Experiment, format_step_name
from haloforge.benchmark.results import Result
from haloforge.benchmark.samples_folder import SamplesFolder
from haloforge.benchmark.steps import StepFailed, Steps, allow_failure
from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput, MissingTool, RunStopped
from haloforge.core.escapes import format_json
from haloforge.core.files import write_text
from haloforge.core.paths import format_path
from haloforge.data.questions import ShownDatabase
from haloforge.export.preflight import check_export_needs
from haloforge.improve import summary
from haloforge.improve.folder import (
    EXPORT_STEP,
    FINE_TUNE_STEP,
    REPORT_STEP,
    ImproveFolder,
    Measurement,
    count_rows,
    describe_options,
    write_settings,
)
from haloforge.improve.harm import Choice, RegressionCheck, has_gained, is_promising
from haloforge.improve.history import record_test_tasks
from haloforge.improve.ordinary import OrdinaryEvaluator
from haloforge.improve.tasks import TaskMaker
from haloforge.improve.teacher import ask_teacher
from haloforge.judge.importers.sources.sources import fetch_if_on_hub
from haloforge.judge.tasks.prompts import add_solution, read_prompts
from haloforge.model.checkpoint import find_model, resolve_start_point
from haloforge.model.metadata import read_json_object
from haloforge.page.serving import serve_page
from haloforge.processes.engine_link import offer_engine_server, stop_engine_server
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import find_checkpoint_entry
from haloforge.run.loop.forecast import read_forecast

log = logging.getLogger("haloforge")

MIN_DURATION_S = 300.0
MAX_FORECAST_S = 600.0
FORECAST_SHARE = 0.05
RESERVED_SHARE = 0.08
"""The final evaluations and the export get at least this share of the total time, because llama.cpp uses the CPU."""
LATE_SHARE = 0.02
"""A step that overruns by this share of the total time is stopped. Only an export without evaluation may follow."""
MIN_RAFT_SAMPLES = 256
"""Without reference answers, RAFT starts only if there is time for this many samples, or for a whole cycle."""
MIN_QUANTISATION_TASKS = 30
"""With fewer validation tasks, a file that quantisation has damaged would often pass by chance."""


class Pipeline:
    """One `haloforge improve`, new or resumed.

    Args:
        source: a project's folder or a source of tasks. The hub's data sets are named by a text.
        overrides: the user's settings for `raft train`, by dotted key.
        mining: the user's options for `data mine`.
        teacher: the user's options for `data answer`.
        database: the database that the questions in `source` are about.
        kinds: the kinds of tasks to make of a project; by default those that suit the model.
    """

    def __init__(
        self,
        source: Path | str,
        folder: Path,
        overrides: Mapping[str, Any],
        deadline: Deadline,
        mining: Sequence[str] = (),
        teacher: Sequence[str] = (),
        database: ShownDatabase | None = None,
        kinds: Sequence[str] = (),
    ) -> None:
        self._folder = ImproveFolder(folder)
        self._deadline = deadline
        self._teacher = teacher
        self._duration_s = deadline.seconds_left

        request = {"source": str(source), **overrides, **describe_options(mining, teacher, database, kinds)}
        resumed = self._folder.load_settings(request)
        if resumed is None and deadline.seconds_left < MIN_DURATION_S:
            raise BadInput(f"nothing can be learned in less than {MIN_DURATION_S / 60:.0f} minutes: give it some hours")
        self._config = resumed or self._folder.create(request, overrides)

        self._steps = Steps(folder)
        options = ("--config", self._folder.settings, "--samples", "0")
        self._experiment = Experiment(folder, self._steps, self._folder.held_out, options, training=self._folder.train)
        self._ordinary = OrdinaryEvaluator(self._folder, self._experiment)
        self._task_maker = TaskMaker(
            source=fetch_if_on_hub(source),
            database=database,
            mining=mining,
            kinds=kinds,
            folder=self._folder,
            config=self._config,
            steps=self._steps,
            deadline=deadline,
            duration_s=self._duration_s,
        )
        self._training_failed = False

    def improve(self) -> str:
        """Run the steps that are left, and return the closing summary.

        Raises:
            RunStopped: the time is too short, or no model was exported after a failure. The message says which.
        """
        hard_deadline = self._add_slack(self._deadline)
        with serve_page(self._folder.run), offer_engine_server(), self._steps.limit_time(hard_deadline):
            if self._is_trained:
                self._measure_start()  # again, if the judge has changed since
            else:
                self._check_start_point()
                self._task_maker.make_tasks()
                self._collect_replay()
                self._prepare_training()
                self._train()
            return self._finish()

    @property
    def _is_trained(self) -> bool:
        has_finished = any(map(self._steps.is_done, (format_step_name(Measurement.ORDINARY_END), EXPORT_STEP)))
        return self._steps.is_done(TRAIN_STEP) or (has_finished and not self._folder.provisional.exists())

    @property
    def _training_deadline(self) -> Deadline:
        """When training must stop, so that evaluation and export still fit."""
        seconds = self._experiment.get_seconds
        model_s = seconds(Measurement.START) + seconds(Measurement.ORDINARY_VALIDATION_START)
        # Reserve time to evaluate the model and one scaled adapter, and to validate that adapter and about two exported
        # files.
        reserved_s = 2 * model_s + 3 * seconds(Measurement.VALIDATION_START) + seconds(Measurement.ORDINARY_START)
        return Deadline(self._deadline.at - max(reserved_s, RESERVED_SHARE * self._duration_s))

    def _add_slack(self, deadline: Deadline) -> Deadline:
        return Deadline(deadline.at + LATE_SHARE * self._duration_s)

    # ── before training ─────────────────────────────────────────────────────────────────────────────────────────

    def _check_start_point(self) -> None:
        """Raise BadInput if the base model changed since its evaluation, or the export would lack disk or memory."""
        start = resolve_start_point(find_model(str(self._config.start_point)))
        stored = SamplesFolder(self._folder.locate_result(Measurement.START)).read_provenance()
        model = dict(stored.model) if stored else {}
        if "start" in model and start.has_weights:
            start.renew_digest(model, "start")
            if model["start"] != start.digest:
                raise BadInput(f"{self._folder.path} was begun with other weights: choose another --output")

        try:
            check_export_needs(start.base_dir, self._folder.path)
        except MissingTool as e:
            log.warning("the export will be a merged model and no GGUF file, unless this is fixed by then: %s", e)

    def _collect_replay(self) -> None:
        """Set up replay of the base model's own answers to ordinary tasks, unless training has already started."""
        if not (self._config.replay.file or self._has_begun):
            self._ordinary.collect_replay()
            self._use_file("replay", "file", self._folder.replay)

    @property
    def _has_begun(self) -> bool:
        return self._folder.run.exists() or self._folder.sft.exists()

    def _use_file(self, block: str, key: str, file: Path) -> None:
        """Set `block.key` to the file in the stored settings, unless the file has no rows."""
        if count_rows(file):
            self._config = self._config.with_values({f"{block}.{key}": str(file)})
            write_settings(self._folder.settings, self._config)

    def _prepare_training(self) -> None:
        """Evaluate the base model and query the teacher. With no references and no teacher, run a forecast first."""
        folder = self._folder
        tasks = read_prompts(folder.train, "allow")
        has_references = any(add_solution(task).reference for task in tasks)
        if not (has_references or self._teacher or folder.list_cycles()):
            self._forecast()

        self._measure_start()
        has_examples = any(task.reference for task in tasks)
        if has_examples and folder.read_plan().has_few_shot and not self._has_begun:
            self._measure_few_shot()

        if self._teacher and not self._has_begun:
            with allow_failure():
                ask_teacher(self._teacher, folder, self._config, self._steps, self._training_deadline)
            self._use_file("raft", "teacher_answers", folder.teacher_answers)

    def _measure_start(self) -> None:
        self._experiment.measure_held_out(Measurement.START)
        if self._folder.validation.exists():
            self._measure_validation(Measurement.VALIDATION_START)
            self._ordinary.measure_start()
        if self._experiment.read(Measurement.FEW_SHOT):
            self._measure_few_shot()

    def _measure_few_shot(self) -> None:
        with allow_failure():  # the examples may not fit into the model's context
            self._experiment.measure_held_out(Measurement.FEW_SHOT, "--few-shot", self._folder.train)

    def _measure_validation(self, name: Measurement, *options: str | Path) -> None:
        self._experiment.measure_tasks(name, self._folder.validation, *options)

    def _forecast(self) -> None:
        """Raise RunStopped if RAFT cannot learn from the tasks, or not in the time that is left."""
        minutes = max(0.1, min(MAX_FORECAST_S, FORECAST_SHARE * self._deadline.seconds_left) / 60)
        self._steps.run("will it learn?", "forecast", "--config", self._folder.settings, "--minutes", f"{minutes:.1f}")
        forecast = read_forecast(self._folder.run)
        if not forecast.tried:
            raise RunStopped(
                "this will not work: no task's answers could all be verified; `haloforge doctor` may say why"
            )
        if forecast.tried in (forecast.never, forecast.always):
            reason = "no answer passed" if forecast.never else "every answer passed"
            raise RunStopped(
                f"this will not work with this model, because {reason} on the {forecast.tried} tasks that were tried. "
                f"What to try: {'; '.join(forecast.advice())}"
            )

        needed_s = self._min_cycle_share * forecast.cycle_s
        left_s = self._training_deadline.seconds_left
        if needed_s > left_s:
            raise RunStopped(
                f"this will not work in this time: RAFT needs about {format_duration(needed_s)} on this machine, and "
                f"{format_duration(max(0, left_s))} are left for training. Repeat the command with more time, or take "
                "a smaller --model"
            )

    @property
    def _cycle_samples(self) -> int:
        raft = self._config.raft
        tasks = count_rows(self._folder.train)
        return raft.count_cycle_prompts(tasks) * raft.samples_per_prompt

    @property
    def _min_cycle_share(self) -> float:
        """The share of a cycle that must fit in the time left: all of it, unless the run can stop between updates."""
        raft = self._config.raft
        is_single_update = raft.prompts_per_update == "all" or raft.whole_cycle_setting
        has_several_updates = self._config.method in ("lora", "qlora") and not is_single_update
        return MIN_RAFT_SAMPLES / max(MIN_RAFT_SAMPLES, self._cycle_samples) if has_several_updates else 1.0

    # ── training ────────────────────────────────────────────────────────────────────────────────────────────────

    def _train(self) -> None:
        """Run the job of `raft train`. Its failure ends the pipeline only if nothing has been trained."""
        folder = self._folder
        deadline = self._training_deadline
        try:
            with self._steps.limit_time(self._add_slack(deadline)):  # a cycle may take longer than was expected
                settings = self._finish_fine_tuning(deadline) if folder.sft.exists() else folder.settings
                options = (*self._choose_cycles(), *deadline.format_option(), "--keep-going")
                self._experiment.train("--config", settings, *options)
        except StepFailed as e:
            if not (self._steps.is_done(FINE_TUNE_STEP) or folder.list_cycles()):
                raise
            self._training_failed = True
            log.warning("%s; going on with the best model so far", e)
        record_test_tasks(folder)

    def _choose_cycles(self) -> Sequence[str]:
        """Unless the user set `num_cycles`, train until the deadline, even if an earlier release stored a number."""
        return () if "num_cycles" in self._config.raft.model_fields_set else ("--set", "raft.num_cycles=null")

    def _finish_fine_tuning(self, deadline: Deadline) -> Path:
        """Finish the separate SFT step of a folder from 0.3.0, and return the settings file for RAFT."""
        folder = self._folder
        if not folder.run.exists():
            self._steps.run(FINE_TUNE_STEP, "sft", "train", "--config", folder.sft_settings, *deadline.format_option())
            with allow_failure():
                self._measure_validation(Measurement.VALIDATION_FINE_TUNED, "--model", folder.sft)
            if self._fine_tuning_passes(is_promising):
                from_sft = self._config.with_values({"model.name": None, "sft_checkpoint": str(folder.sft)})
                write_settings(folder.raft_settings, from_sft)
        return folder.raft_settings if folder.raft_settings.exists() else folder.settings

    def _fine_tuning_passes(self, rule: Callable[[Result, Result], bool]) -> bool:
        """Whether a folder of 0.3.0 has a fine-tuned model that passes validation, or could not be validated."""
        before, after = map(self._experiment.read, (Measurement.VALIDATION_START, Measurement.VALIDATION_FINE_TUNED))
        if before is None or after is None:
            return self._steps.is_done(FINE_TUNE_STEP)
        return rule(before, after)

    # ── after training ──────────────────────────────────────────────────────────────────────────────────────────

    def _finish(self) -> str:
        """Check the trained model for regressions, evaluate and export it, and return the summary."""
        folder = self._folder
        experiment = self._experiment

        cycles = self._folder.list_cycles()
        raft_gained = bool(cycles) and RunFolder.read(folder.run).best.cycle > 0
        stages = {folder.run: raft_gained, folder.sft: self._fine_tuning_passes(has_gained)}
        choice = self._choose([stage for stage, gained in stages.items() if gained])
        best_model = choice.locate_model(folder)

        reported = summary.choose_reported(folder, choice)
        if best_model and best_model != folder.run:
            with allow_failure():
                experiment.measure_held_out(reported, "--model", best_model)
        if cycles:
            with allow_failure():
                experiment.measure_held_out(Measurement.RAFT, "--model", folder.run if raft_gained else cycles[-1])
        if best_model:
            self._ordinary.measure_end(best_model)
        stop_engine_server()  # the export needs the memory, and no Ray

        stored_results = {name: experiment.read(name) for name in Measurement}
        results = {name: result for name, result in stored_results.items() if result}
        if reported in results:
            result_files = map(folder.locate_result, (Measurement.START, reported))
            with allow_failure(), self._steps.limit_time(None):
                self._steps.run(REPORT_STEP, "benchmark", "compare", *result_files, "--output", folder.report)
        if best_model:
            self._export(best_model)

        trained_kinds = {str(task.metadata.get("category")) for task in read_prompts(folder.train, "allow")}
        text = summary.summarise(folder, results, choice, trained_kinds, self._steps.failures)
        if (best_model or self._training_failed) and not self._steps.is_done(EXPORT_STEP):
            raise RunStopped(text)
        return text

    def _choose(self, stages: Sequence[Path]) -> Choice:
        """Check the first of `stages` for regressions. A stored choice is reused unless training has continued."""
        folder = self._folder
        experiment = self._experiment
        if self._training_failed:
            write_text(folder.provisional, "{}\n")
        else:
            folder.provisional.unlink(missing_ok=True)

        last_cycle = max((int(model.name.split("_")[1]) for model in folder.list_cycles()), default=0)
        training_state = {"cycles": last_cycle, "stages": [stage.name for stage in stages]}
        checkpoints = sorted(model.name for model in folder.run.glob("cycle_*_at_*/"))
        if checkpoints:
            training_state["checkpoints"] = checkpoints
        stored = read_json_object(folder.choice)
        has_trained_further = stored.get("trained", training_state) != training_state
        if "choice" in stored and not has_trained_further:
            return Choice(**stored["choice"])

        # Further training invalidates everything that was derived from the earlier model.
        regression_check = RegressionCheck(folder, experiment, self._ordinary, self._has_time_to_scale)
        if has_trained_further:
            regression_check.discard(folder.run)
            for name in (Measurement.RAFT, Measurement.SCALED, Measurement.ORDINARY_END):
                experiment.discard(name)
            self._steps.forget(REPORT_STEP)
            self._steps.forget(EXPORT_STEP)

        write_text(folder.choice, format_json({"trained": training_state}) + "\n")
        choice = regression_check.choose_model(stages[0]) if stages else Choice()
        write_text(folder.choice, format_json({"trained": training_state, "choice": asdict(choice)}, indent=1) + "\n")
        return choice

    def _has_time_to_scale(self) -> bool:
        needed = (Measurement.ORDINARY_VALIDATION_START, Measurement.VALIDATION_START, Measurement.START)
        return self._deadline.seconds_left > sum(map(self._experiment.get_seconds, needed))

    def _find_validation_rate(self, model: Path) -> float | None:
        """Return the share of the validation tasks that a trained stage solved, if that was measured."""
        if model != self._folder.run:
            name = Measurement.VALIDATION_FINE_TUNED if model == self._folder.sft else f"validation-{model.name}"
            result = self._experiment.read(name)
            return result["greedy"] if result else None
        if self._config.evaluation.prompts not in (self._folder.validation_set, str(self._folder.validation)):
            return None
        run = RunFolder.read(model)
        entry = find_checkpoint_entry(run.statistics, run.best)
        return entry.get("validation") if entry else None

    def _choose_quantisation(self, model: Path, before: Result) -> list[str]:
        """Return options for the smallest file that keeps the gain, or for Q8_0 if there are too few tasks to tell."""
        if len(before["problems"]) < MIN_QUANTISATION_TASKS:
            return ["--quantize", "q8_0"]
        smallest = ("--quantize", "smallest", "--baseline", f"{before['greedy'] or 0:.3f}")
        rate = self._find_validation_rate(model)
        reference = () if rate is None else ("--reference", f"{rate:.3f}")
        return [*smallest, *reference, *self._deadline.format_option()]

    def _export(self, model: Path) -> None:
        """Try these exports until one works: quantised and evaluated GGUF, unevaluated f16 GGUF, merged weights."""
        folder = self._folder
        attempts = [["--format", form, "--no-check"] for form in ("gguf", "merged")]
        if before := self._experiment.read(Measurement.VALIDATION_START):
            task_options = ("--prompts", format_path(folder.validation))
            attempts.insert(0, ["--format", "gguf", *self._choose_quantisation(model, before), *task_options])
        path_options = ("--config", folder.settings, "--output", folder.export)

        for options in attempts:
            if self._steps.is_done(EXPORT_STEP):
                return
            shutil.rmtree(folder.export, ignore_errors=True)  # an unfinished export may have left files
            limit = None if "--no-check" in options else self._add_slack(self._deadline)
            with allow_failure(), self._steps.limit_time(limit):
                self._steps.run(EXPORT_STEP, "export", model, *options, *path_options)
