"""The `evaluate` stage: measures models on the held-out sets for the report. No decision uses these results.

The starting model and the selected checkpoint are always measured. The ends of cycles are measured for the per-cycle
table.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import itemgetter

from haloforge.config import RaftConfig
from haloforge.config.deadline import TimeIsUp
from haloforge.config.raft import EvaluationBlock
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.evaluation.abstention import measure_unscored, read_floor, settle_abstentions
from haloforge.evaluation.verified import get_score, select_decided
from haloforge.progress.time_sheet import WALL_CLOCK
from haloforge.run import metrics
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import (
    Checkpoint,
    Evaluation,
    HeldOutFigures,
    find_test_figures,
    get_whole_figures,
)
from haloforge.run.loop.answering import Answering
from haloforge.run.loop.final_model import write_model_card
from haloforge.run.loop.held_out import HeldOut
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.sources.curriculum import Curriculum
from haloforge.run.loop.training_tasks import shuffle_ids
from haloforge.run.reports.tables import note_unscored

log = logging.getLogger("haloforge")

MAX_TIME_SHARE = 0.15
"""An optional evaluation is skipped if evaluation would then take more than this share of the run's time."""
DEFAULT_SAMPLES = 4
MAX_DEFAULT_ANSWERS = 256
"""Unless the user says otherwise, pass@1 is measured only where that takes no more answers than this."""
TIMED_VALIDATIONS = 3
"""The selected checkpoint is expected to be as slow as the slowest of this many latest ones."""
CHEAP_SHARE = 0.05
"""A measurement is cheap if its answers are at most this share of a cycle's samples."""


@dataclass(frozen=True)
class Evaluator:
    held_out: HeldOut
    answering: Answering
    curriculum: Curriculum
    config: RaftConfig
    folder: RunFolder
    monitor: Monitor

    async def complete_cycle(self, number: int) -> None:
        """Evaluate a cycle's model if due, and mark the cycle as complete. Cycle 0 is the starting model.

        Raises:
            TimeIsUp: the deadline has ended the measurement, which a resumed run then finishes.
        """
        entry = self.folder.cycle(number)
        entry.pop("complete", None)
        if self._is_due(number):
            await self._measure(Checkpoint(number))

        entry["complete"] = True
        self.monitor.progress.cycle(entry)
        self.folder.save_seconds(self.monitor.sheet)

    async def evaluate_selected(self) -> None:
        """Measure `final_model`, unless that was done. Raises TimeIsUp."""
        if self.folder.best.cycle:
            await self._measure(self.folder.best)
        self.folder.statistics["run"]["is_open"] = False

    async def score_again(self) -> None:
        """Measure the models that were tested before a change, from their stored answers. Raises TimeIsUp."""
        # The starting model comes first, because its rewards decide what an abstention counts as.
        for stored in sorted(self.folder.statistics["run"]["to_score_again"], key=itemgetter(0)):
            checkpoint = Checkpoint(*stored)
            files = self.folder.evaluation_rows(checkpoint)
            verified = await self.answering.score_stored("evaluate", checkpoint, self.collect_held_out(), files)
            self._record_figures(checkpoint, verified)

    @property
    def expected_seconds(self) -> float:
        """The expected duration of an evaluation, estimated from the latest one."""
        statistics = self.folder.statistics
        entries = sorted([*statistics["cycles"], *statistics["checkpoints"]], key=lambda entry: entry["cycle"])
        measured = [entry for entry in entries if "evaluate" in entry.get("seconds", {})]
        if not measured:
            return 0.0

        seconds = measured[-1]["seconds"]["evaluate"]
        if measured[-1]["cycle"]:
            return seconds
        # The starting model may have been given more requests than a trained model gets.
        request_share = self._count_requests(cycle=1) / max(1, self._count_requests(cycle=0))
        return seconds * request_share * self._estimate_time_share()

    def _estimate_time_share(self) -> float:
        """Return the share of the starting model's time that a trained model needs for the test tasks.

        A model that has learnt to answer without explanations is several times as quick. Validation shows that, but
        says nothing of test tasks on another subject.
        """
        checkpoints = self.folder.statistics["checkpoints"]
        durations = [entry.get("seconds", {}).get("validate", 0.0) for entry in checkpoints]
        is_alike = _list_subjects(self.collect_held_out()) <= _list_subjects(self.held_out.validation)
        if len(durations) < 2 or not durations[0] or not is_alike:
            return 1.0

        start_s, *trained_s = durations
        return min(1.0, max(trained_s[-TIMED_VALIDATIONS:]) / start_s)

    def list_temperatures(self, cycle: int) -> list[float]:
        """List the temperature of each answer to a held-out prompt. The first answer is greedy."""
        settings = self.config.evaluation
        samples = settings.samples
        if samples is None:
            is_few = (1 + DEFAULT_SAMPLES) * sum(map(len, self.held_out.sets.values())) <= MAX_DEFAULT_ANSWERS
            cycle_size = self.curriculum.count_regular_samples()
            is_cheap = is_few and not self.answering.deadline and self._is_cheap(1 + DEFAULT_SAMPLES, cycle_size)
            samples = DEFAULT_SAMPLES if is_cheap or settings.base_temperatures else 0

        extra_temperatures = settings.base_temperatures if cycle == 0 else ()
        return [0.0] + [temperature for temperature in (1.0, *extra_temperatures) for _ in range(samples)]

    def collect_held_out(self) -> dict[str, Task]:
        return {id_: task for members in self.held_out.sets.values() for id_, task in members.items()}

    def _is_due(self, cycle: int) -> bool:
        entry = self.folder.cycle(cycle)
        settings = self.config.evaluation
        num_cycles = self.folder.statistics["run"]["num_cycles"]
        if "eval_unfinished" in entry or cycle in (0, num_cycles):
            return True
        if not (num_cycles or settings.every) or cycle % (settings.every or 1):
            return False

        is_asked_for = settings != EvaluationBlock(docs=settings.docs) and not self.curriculum.is_trial(cycle)
        return is_asked_for or self._is_cheap(1, self.curriculum.count_samples(cycle)) or self._can_afford()

    def _is_cheap(self, answers: int, cycle_size: int) -> bool:
        return answers * len(self.collect_held_out()) <= CHEAP_SHARE * cycle_size

    def _can_afford(self) -> bool:
        """Whether evaluation stays within MAX_TIME_SHARE after two more: this one and the run's final one."""
        spent = self.monitor.sheet.read()
        upcoming_s = 2 * self.expected_seconds
        return spent.get("evaluate", 0.0) + upcoming_s <= MAX_TIME_SHARE * (spent[WALL_CLOCK] + upcoming_s)

    async def _measure(self, checkpoint: Checkpoint) -> None:
        """Measure the held-out sets. At the deadline, record what is finished and raise TimeIsUp."""
        entry = find_test_figures(self.folder.statistics, checkpoint)
        if not self.held_out.sets or get_whole_figures(entry):
            return

        requests = list(self._make_requests(checkpoint.cycle))
        samples, verdicts = self.folder.evaluation_rows(checkpoint)
        same_start = self.curriculum.same_start
        if not checkpoint.cycle and same_start:
            _reuse_samples(same_start.evaluation_rows(checkpoint)[0], samples, requests)
        elif self.folder.statistics["run"]["split"]["validation_set"]:
            _reuse_samples(self.folder.validation_rows(checkpoint)[0], samples, requests)

        verified = await self.answering.answer("evaluate", checkpoint, requests, [samples, verdicts])

        entry.setdefault("seconds", {})["evaluate"] = self.answering.get_seconds("evaluate", checkpoint)
        entry.pop("eval_unfinished", None)
        self._record_figures(checkpoint, verified)

        if len(verified) < len(requests):
            self._record_unfinished(entry)
            raise TimeIsUp
        if checkpoint == self.folder.best:
            write_model_card(self.folder)

    def _record_figures(self, checkpoint: Checkpoint, verified: Sequence[VerifiedSample]) -> None:
        entry = find_test_figures(self.folder.statistics, checkpoint)
        groups = self.folder.statistics["run"]["split"]["groups"]
        _, start_verdicts = self.folder.evaluation_rows(Checkpoint(0))
        floor = read_floor(start_verdicts)
        entry["eval"] = {
            name: _summarise(verified, members, groups.get(name, {}), floor)
            for name, members in self.held_out.sets.items()
        }
        rates = "; ".join(f"{name} {_format_rates(figures)}" for name, figures in entry["eval"].items())
        log.info("held-out prompts %s: %s", checkpoint.moment, rates)

    def _record_unfinished(self, entry: HeldOutFigures) -> None:
        total = len(self.collect_held_out())
        finished = sum(figures["prompts"] for figures in entry["eval"].values())
        entry["eval_unfinished"] = total - finished
        log.warning(
            "the deadline ended this evaluation after %d of the %d held-out prompts, taken in a random order; the "
            "same command resumes from here",
            finished,
            total,
        )

    def _count_requests(self, cycle: int) -> int:
        return sum(1 for _ in self._make_requests(cycle))

    def _make_requests(self, cycle: int) -> Iterator[SampleRequest]:
        """Yield each prompt's greedy and sampled requests, and for the starting model one with the few-shot context."""
        tasks = self.collect_held_out()
        temperatures = self.list_temperatures(cycle)

        # Shuffle, so that the prompts finished before a deadline are a random subset.
        ids = shuffle_ids(tasks, self.config.seed) if self.answering.deadline else list(tasks)
        for id_ in ids:
            task = tasks[id_]
            for index, temperature in enumerate(temperatures):
                yield self.answering.make_test_request(task, cycle, index, temperature)
            if cycle == 0 and task.few_shot:
                greedy = self.answering.make_greedy_request(task, cycle)
                yield replace(greedy, id=f"0/eval/{id_}/help", for_training=True)


def _reuse_samples(source: RowFile, target: RowFile, requests: Sequence[SampleRequest]) -> None:
    """Initialise `target` with the requested samples from `source`, which the same weights generated."""
    if source.path.exists() and not target.path.exists():
        requested = {(request.id, request.temperature) for request in requests}
        rows = (row for row in source.read() if (row["id"], row["temperature"]) in requested)
        write_text(target.path, "".join(map(format_json_line, rows)))


def _summarise(
    verified: Sequence[VerifiedSample], tasks: Mapping[str, Task], groups: Mapping[str, int], floor: float
) -> Evaluation:
    """Compute the metrics of one held-out set. Few-shot answers are counted separately."""
    set_samples = [judged for judged in verified if judged.sample.prompt_id in tasks]
    greedy_results = [judged.result for judged in set_samples if judged.sample.id.endswith("/0")]
    unscored = measure_unscored(greedy_results)

    set_samples = settle_abstentions(set_samples, tasks, floor)
    zero_shot = [judged for judged in set_samples if not judged.sample.bare_prompt_token_ids]
    few_shot = select_decided([judged for judged in set_samples if judged.sample.bare_prompt_token_ids])

    figures = metrics.summarise_evaluation(zero_shot, tasks, groups)
    if unscored:
        figures["unscored"] = unscored
    if few_shot:
        solved = sum(get_score(judged, tasks[judged.sample.prompt_id]) for judged in few_shot)
        figures["greedy_with_help"] = solved / len(few_shot)
    return figures


def _format_rates(figures: Evaluation) -> str:
    rates = {"greedy": figures.get("greedy"), "pass@1": figures.get("pass_at_1")}
    text = ", ".join(f"{name} {rate:.3f}" for name, rate in rates.items() if rate is not None) or "–"
    return text + note_unscored(figures.get("unscored"))


def _list_subjects(tasks: Mapping[str, Task]) -> set[tuple[str | None, ...]]:
    return {(task.tests_kind, task.language) for task in tasks.values()}
