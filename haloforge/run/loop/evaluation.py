"""The `evaluate` stage: measures the generator's model on the held-out prompts, when that is due.

Held-out prompts go through the same generator and verifiers as training prompts, greedily and at temperature 1.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path
from typing import Literal

from haloforge.config import RaftConfig
from haloforge.config.deadline import Deadline, TimeIsUp, keep_deadline
from haloforge.config.raft import EvaluationBlock
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.progress.time_sheet import WALL_CLOCK
from haloforge.run.folders.run import EVALUATION_FILES, Checkpoint, Evaluation, RunFolder, get_whole_figures, is_dropped
from haloforge.run.loop.cycle import Cycle, measure_update
from haloforge.run.loop.final_model import choose_by_validation, choose_final_model, count_changes, read_held_out
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.references import ReferenceStage
from haloforge.run.loop.resuming import find_average
from haloforge.run.loop.training_prompts import shuffle_ids
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout import metrics
from haloforge.run.rollout.rows import RolloutRows
from haloforge.run.rollout.sampling import RolloutRunner
from haloforge.run.rollout.verified import is_solved

log = logging.getLogger("haloforge")

INTERVAL_S = 3600.0
"""A long cycle is measured again after this much time of updates."""
MAX_TIME_SHARE = 0.15
"""A measurement that the user has not asked for is left out if evaluation would then take more of the run."""
DEFAULT_SAMPLES, MAX_DEFAULT_ANSWERS = 4, 256
"""Unless the user says otherwise, pass@1 is measured only where that takes no more answers than this."""
CHEAP_SHARE = 0.05
"""A measurement is cheap if its answers are at most this share of a cycle's samples."""


@dataclass(frozen=True)
class Evaluator:
    held_out: Mapping[str, Mapping[str, Task]]
    runner: RolloutRunner
    config: RaftConfig
    folder: RunFolder
    monitor: Monitor
    weights: WeightSync
    reference_stage: ReferenceStage
    same_start: RunFolder | None
    """Another run, whose samples of the start point are reused."""
    deadline: Deadline | None

    async def evaluate(self, cycle: int, force: bool = False) -> bool:
        """Measure the model if that is due, and update `final_model`. Return whether the cycle is complete.

        It is not if the deadline has ended the measurement, which a resumed run then finishes.
        """
        entry = self.folder.cycle(cycle)
        self._put_aside_figures(cycle)
        entry.pop("complete", None)
        with suppress(TimeIsUp):
            if "references" in entry:
                await self._validate(Checkpoint(cycle), self.weights.get_delivered(cycle))
                self.reference_stage.judge(cycle)
            if (force or self._is_due(cycle)) and not is_dropped(entry):
                if cycle == self.folder.last_trained(cycle):
                    await self._validate(Checkpoint(cycle), self.weights.get_delivered(cycle))
                await self._measure(cycle, self.weights.get_delivered(cycle))
            entry["complete"] = True
            self.monitor.progress.cycle(entry)
        if cycle:
            await self._choose_best(cycle)
        self.folder.save_seconds(self.monitor.sheet)
        return "complete" in entry

    def _is_due(self, cycle: int) -> bool:
        """Whether to measure the held-out sets. They choose nothing among cycles on references, so the last will do."""
        entry, settings = self.folder.cycle(cycle), self.config.evaluation
        if "eval_unfinished" in entry or cycle in (0, self.config.raft.num_cycles):
            return True
        is_affordable = self._is_cheap(1, cycle) or self._can_afford()
        if "references" in entry:
            is_answered = len(self.held_out) == 1 and not self.folder.list_set_aside()
            return is_affordable or is_answered or not self.reference_stage.is_next(cycle + 1)
        is_asked_for = settings != EvaluationBlock() or self.config.early_stopping.enabled
        return cycle % settings.every == 0 and (is_asked_for or is_affordable)

    async def evaluate_within(self, cycle: Cycle) -> None:
        """Measure the newest adapter of a long cycle, if the last figure is an hour old."""
        if cycle.trained and not cycle.is_finished and sum(map(measure_update, cycle.done)) >= INTERVAL_S:
            since = cycle.done[self.folder.cycle(cycle.number).get("eval_update", 0) :]
            if sum(map(measure_update, since)) >= INTERVAL_S and self._can_afford():
                with cycle.pause():
                    await self._evaluate_partial(cycle)

    async def evaluate_last(self, cycle: Cycle) -> None:
        """Measure the newest adapter of a run that its deadline ends in this cycle."""
        if cycle.trained:
            await self._evaluate_partial(cycle)
        elif "eval" not in self.folder.cycle(last := self.folder.last_trained(cycle.number - 1)):
            await self.evaluate(last, force=True)

    @property
    def expected_seconds(self) -> float:
        """The time that a cycle's measurement takes, judged by the latest. That of the start may have more answers."""
        cycles = [entry for entry in self.folder.statistics["cycles"] if not is_dropped(entry)]
        measured = [entry for entry in cycles if "eval" in entry]
        seconds = measured[-1].get("seconds", {}) if measured else {}
        held_out_s = seconds.get("evaluate", 0.0)
        if held_out_s and not measured[-1]["cycle"]:
            at_start, later = (sum(1 for _ in self._make_requests(cycle)) for cycle in (0, 1))
            held_out_s *= later / max(1, at_start)
        validated = [entry for entry in cycles if "validation" in entry]
        return held_out_s + (validated[-1]["seconds"]["validate"] if validated and self.folder.list_validation() else 0)

    def list_temperatures(self, cycle: int) -> list[float]:
        """The temperature of each answer to a held-out prompt."""
        settings = self.config.evaluation
        samples, others = settings.samples, settings.base_temperatures if cycle == 0 else ()
        if samples is None:
            is_few = (1 + DEFAULT_SAMPLES) * sum(map(len, self.held_out.values())) <= MAX_DEFAULT_ANSWERS
            first_sampled = 1 + len(self.folder.reference_cycles)
            is_cheap = is_few and not self.deadline and self._is_cheap(1 + DEFAULT_SAMPLES, first_sampled)
            samples = DEFAULT_SAMPLES if is_cheap or settings.base_temperatures else 0
        return [0.0] + [temperature for temperature in (1.0, *others) for _ in range(samples)]

    def _is_cheap(self, answers: int, cycle: int) -> bool:
        return answers * len(self.collect_held_out()) <= CHEAP_SHARE * self.weights.prompts.count_samples(cycle)

    def _can_afford(self) -> bool:
        """Whether evaluation stays within its share of the time, even if the run's last measurement follows at once."""
        spent, coming = self.monitor.sheet.read(), 2 * self.expected_seconds
        return spent.get("evaluate", 0.0) + coming <= MAX_TIME_SHARE * (spent[WALL_CLOCK] + coming)

    async def _evaluate_partial(self, cycle: Cycle) -> None:
        """References that lose their validation are not measured, which leaves the time to the delivered model."""
        entry = self.folder.cycle(cycle.number)
        if entry.get("eval_update") != len(cycle.done):
            self._put_aside_figures(cycle.number)
            entry["eval_update"] = len(cycle.done)
            self.folder.save()
        assert cycle.newest_adapter is not None
        checkpoint = Checkpoint(cycle.number, len(cycle.done))
        if not (adapter := self.folder.locate(checkpoint)).exists():  # else it may be final_model, with its card
            cycle.write_adapter(find_average(cycle.newest_adapter), adapter)
        with suppress(TimeIsUp):
            await self._validate(checkpoint, adapter)
            if not cycle.is_of_references or choose_by_validation(self.folder) == checkpoint:
                await self._measure(cycle.number, adapter)
        await self._choose_best(cycle.number)
        self.folder.save_seconds(self.monitor.sheet)

    def _put_aside_figures(self, cycle: int) -> None:
        """Make room for a new measurement, if there is one from within the cycle. Its answers and figures are kept."""
        entry = self.folder.cycle(cycle)
        if update := entry.pop("eval_update", None):
            kept_files = self.folder.evaluation_rows(Checkpoint(cycle, update))
            for name, aside in zip(EVALUATION_FILES, kept_files, strict=True):
                if (file := self.folder.rows(cycle, name).path).exists():
                    file.replace(aside.path)
            entry.setdefault("earlier_evals", {})[str(update)] = get_whole_figures(entry)
            entry.pop("eval", None)
            entry.pop("eval_unfinished", None)
            entry.pop("validation", None)
            self.folder.save()

    async def _validate(self, checkpoint: Checkpoint, adapter: Path | None) -> None:
        """Answer the validation prompts, if there are any. A part of them decides nothing, so it is not counted."""
        prompts = self.reference_stage.collect_validation()
        if not prompts or "validation" in self.folder.cycle(checkpoint.cycle):
            return
        cycle, files = checkpoint.cycle, self.folder.validation_rows(checkpoint)
        requests = [self._make_greedy_request(prompt, cycle) for prompt in prompts.values()]
        verified = await self._answer("validate", cycle, adapter, requests, files)
        if len(verified) < len(requests):
            files[1].path.unlink(missing_ok=True)
            log.warning("the deadline came before this model was validated; the same command goes on from here")
            raise TimeIsUp
        self.folder.cycle(cycle)["validation"] = rate = _summarise(verified, prompts).get("greedy", 0.0)
        self.folder.save()
        log.info("%s, validation prompts: greedy %.3f", _name_checkpoint(checkpoint), rate)

    async def _measure(self, cycle: int, adapter: Path | None) -> None:
        """Measure the held-out sets. At the deadline, record what is finished and raise TimeIsUp."""
        entry = self.folder.cycle(cycle)
        if not self.held_out or ("eval" in entry and "eval_unfinished" not in entry):
            return
        requests = list(self._make_requests(cycle))
        checkpoint = Checkpoint(cycle, entry.get("eval_update"))
        files = self.folder.evaluation_rows(checkpoint)
        if cycle == 0 and self.same_start:
            _reuse_samples(self.same_start.evaluation_rows(checkpoint)[0], files[0], requests)
        elif not self.folder.list_set_aside():
            _reuse_samples(self.folder.validation_rows(checkpoint)[0], files[0], requests)
        verified = await self._answer("evaluate", cycle, adapter, requests, files)
        entry.pop("eval_unfinished", None)
        entry["eval"] = {name: _summarise(verified, members) for name, members in self.held_out.items()}
        rates = "; ".join(f"{name} {_format_rates(figures)}" for name, figures in entry["eval"].items())
        log.info("%s, held-out prompts: %s", _name_checkpoint(checkpoint), rates)
        if len(verified) < len(requests):
            self._record_unfinished(checkpoint)
            raise TimeIsUp

    def _record_unfinished(self, checkpoint: Checkpoint) -> None:
        prompts = self.collect_held_out()
        finished, start = (read_held_out(self.folder, one, prompts) for one in (checkpoint, Checkpoint(0)))
        self.folder.cycle(checkpoint.cycle)["eval_unfinished"] = len(prompts) - len(finished)
        changes = ", on which the model won {} and lost {}".format(*count_changes(finished, start))
        log.warning(
            "the deadline ended this measurement after %d of the %d held-out prompts, taken in a random order%s; the "
            "same command goes on from here",
            *(len(finished), len(prompts), changes if checkpoint.cycle else ""),
        )

    async def _answer(
        self,
        name: Literal["validate", "evaluate"],
        cycle: int,
        adapter: Path | None,
        requests: Sequence[SampleRequest],
        files: Sequence[RowFile],
    ) -> list[VerifiedSample]:
        """Return the requests' verified answers; at the deadline, those of the prompts before the first unfinished one.

        Later prompts that are finished have the short answers, so they would distort the rate. Their samples stay.
        """
        prompts, began = {request.prompt.id: request.prompt for request in requests}, time.monotonic()
        stage = self.monitor.make_stage(name, cycle, total=len(requests))
        runner = replace(self.runner, in_flight=self.config.in_flight)  # one engine answers all of them
        try:
            async with keep_deadline(self.deadline), self.weights.pin(adapter, cycle):
                with self.monitor.sheet.spend("evaluate"):
                    return (await runner.run_stage(stage, self.monitor.progress, requests, prompts, files)).verified
        except TimeIsUp:
            return _keep_finished_beginning(requests, files)
        finally:
            self.folder.cycle(cycle).setdefault("seconds", {})[name] = time.monotonic() - began

    def collect_held_out(self) -> dict[str, Task]:
        return {id_: prompt for members in self.held_out.values() for id_, prompt in members.items()}

    def _make_greedy_request(self, prompt: Task, cycle: int) -> SampleRequest:
        length = self.config.generation.max_new_tokens
        return SampleRequest(f"{cycle}/eval/{prompt.id}/0", prompt, cycle, 0, 0, 0.0, length, form=prompt.form)

    def _make_requests(self, cycle: int) -> Iterator[SampleRequest]:
        """Yield each prompt's greedy and sampled requests, and for the start point one with the few-shot context."""
        prompts = self.collect_held_out()
        temperatures = self.list_temperatures(cycle)
        for prompt_id in shuffle_ids(prompts, self.config.seed) if self.deadline else prompts:
            greedy = self._make_greedy_request(prompts[prompt_id], cycle)
            for index, temperature in enumerate(temperatures):
                seed = derive_seed(self.config.seed, "evaluate", cycle, prompt_id, index)
                id_ = f"{cycle}/eval/{prompt_id}/{index}"
                yield replace(greedy, id=id_, index=index, seed=seed, temperature=temperature)
            if cycle == 0 and greedy.prompt.few_shot:
                yield replace(greedy, id=f"0/eval/{prompt_id}/help", for_training=True)

    async def _choose_best(self, cycle: int) -> None:
        """Update `final_model`. If it stays an earlier cycle on references, that may not have been measured yet."""
        choose_final_model(self.folder, next(iter(self.held_out.values()), {}), self.weights.start_adapter)
        best = self.folder.best
        if best.cycle < cycle and best.cycle in self.folder.reference_cycles and not best.update:
            with suppress(TimeIsUp):
                await self._measure(best.cycle, self.folder.locate(best))


def _reuse_samples(source: RowFile, target: RowFile, requests: Sequence[SampleRequest]) -> None:
    """Begin a file of samples with those of the same weights that another file has."""
    if source.path.exists() and not target.path.exists():
        wanted = {(request.id, request.temperature) for request in requests}
        rows = (row for row in source.read() if (row["id"], row["temperature"]) in wanted)
        write_text(target.path, "".join(map(format_json_line, rows)))


def _keep_finished_beginning(requests: Sequence[SampleRequest], files: Sequence[RowFile]) -> list[VerifiedSample]:
    """Keep only the verdicts of the prompts before the first unfinished one, so that all readers count the same."""
    rows, ids = RolloutRows(*files), set[str]()
    for _, of_prompt in groupby(requests, key=lambda request: request.prompt.id):
        if not rows.results.keys() >= (wanted := {request.id for request in of_prompt}):
            break
        ids |= wanted
    write_text(files[1].path, "".join(format_json_line(row) for row in files[1].read() if row["id"] in ids))
    return rows.select(ids)


def _name_checkpoint(checkpoint: Checkpoint) -> str:
    return f"cycle {checkpoint.cycle}" + (f" after update {checkpoint.update}" if checkpoint.update else "")


def _summarise(verified: Sequence[VerifiedSample], prompts: Mapping[str, Task]) -> Evaluation:
    """The figures of one held-out set. Answers that had the few-shot context are counted apart."""
    of_set = [one for one in verified if one.sample.prompt_id in prompts]
    figures = metrics.summarise_evaluation([one for one in of_set if not one.sample.bare_prompt_token_ids], prompts)
    if few_shot := metrics.select_decided([one for one in of_set if one.sample.bare_prompt_token_ids]):
        solved = sum(is_solved(one, prompts[one.sample.prompt_id]) for one in few_shot)
        figures["greedy_with_help"] = solved / len(few_shot)
    return figures


def _format_rates(figures: Evaluation) -> str:
    rates = {"greedy": figures.get("greedy"), "pass@1": figures.get("pass_at_1")}
    return ", ".join(f"{name} {rate:.3f}" for name, rate in rates.items() if rate is not None) or "–"
