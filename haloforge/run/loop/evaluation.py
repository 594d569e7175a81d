"""The `evaluate` stage: measures the generator's model on the held-out prompts, when that is due.

Held-out prompts go through the same generator and verifiers as training prompts, greedily and at temperature 1.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from haloforge.config import RaftConfig
from haloforge.config.raft import EvaluationBlock
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.engine.seeds import derive_seed
from haloforge.progress.time_sheet import WALL_CLOCK
from haloforge.run.folders.run import EVALUATION_FILES, Checkpoint, Evaluation, RunFolder
from haloforge.run.loop.cycle import Cycle, measure_update
from haloforge.run.loop.final_model import choose_final_model
from haloforge.run.loop.monitor import Monitor
from haloforge.run.loop.rollouts import RolloutRunner
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.rollout import metrics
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
    same_start: RunFolder | None
    """Another run, whose samples of the start point are reused."""
    has_deadline: bool

    async def evaluate(self, cycle: int, force: bool = False) -> None:
        """Measure the model if that is due, mark the cycle as complete, and update `final_model`."""
        entry, settings = self.folder.cycle(cycle), self.config.evaluation
        self._put_aside_figures(cycle)
        is_asked_for = settings != EvaluationBlock() or self.config.early_stopping.enabled
        due = cycle % settings.every == 0 and (is_asked_for or self._is_cheap(1) or self._can_afford())
        if force or due or cycle in (0, self.config.raft.num_cycles):
            await self._record(cycle)
        entry["complete"] = True
        self.folder.save_seconds(self.monitor.sheet)
        self.monitor.progress.cycle(entry)
        if cycle:
            self._choose_best()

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
        elif self.held_out and "eval" not in self.folder.cycle(cycle.number - 1):
            async with self.weights.pin(None, cycle.number):
                await self.evaluate(cycle.number - 1, force=True)

    @property
    def expected_seconds(self) -> float:
        """The time that a cycle's measurement takes, judged by the latest. That of the start may have more answers."""
        measured = [entry for entry in self.folder.statistics["cycles"] if "eval" in entry]
        seconds = measured[-1]["seconds"].get("evaluate", 0.0) if measured else 0.0
        if not seconds or measured[-1]["cycle"]:
            return seconds
        at_start, later = (sum(1 for _ in self._make_requests(cycle)) for cycle in (0, 1))
        return seconds * later / max(1, at_start)

    def list_temperatures(self, cycle: int) -> list[float]:
        """The temperature of each answer to a held-out prompt."""
        settings = self.config.evaluation
        samples, others = settings.samples, settings.base_temperatures if cycle == 0 else ()
        if samples is None:
            is_few = (1 + DEFAULT_SAMPLES) * sum(map(len, self.held_out.values())) <= MAX_DEFAULT_ANSWERS
            is_cheap = is_few and not self.has_deadline and self._is_cheap(1 + DEFAULT_SAMPLES)
            samples = DEFAULT_SAMPLES if is_cheap or settings.base_temperatures else 0
        return [0.0] + [temperature for temperature in (1.0, *others) for _ in range(samples)]

    def _is_cheap(self, answers: int) -> bool:
        return answers * sum(map(len, self.held_out.values())) <= CHEAP_SHARE * self.weights.prompts.count_samples(1)

    def _can_afford(self) -> bool:
        """Whether evaluation stays within its share of the time, even if the run's last measurement follows at once."""
        spent, coming = self.monitor.sheet.read(), 2 * self.expected_seconds
        return spent.get("evaluate", 0.0) + coming <= MAX_TIME_SHARE * (spent[WALL_CLOCK] + coming)

    async def _evaluate_partial(self, cycle: Cycle) -> None:
        entry = self.folder.cycle(cycle.number)
        if entry.get("eval_update") != len(cycle.done):
            self._put_aside_figures(cycle.number)
            entry["eval_update"] = len(cycle.done)
            self.folder.save()
        async with self.weights.pin(cycle.newest_adapter, cycle.number):
            await self._record(cycle.number)
        cycle.write_adapter(self.folder.locate(Checkpoint(cycle.number, len(cycle.done))))
        self._choose_best()
        self.folder.save_seconds(self.monitor.sheet)

    def _put_aside_figures(self, cycle: int) -> None:
        """Make room for a new measurement, if there is one from within the cycle. Its answers and figures are kept."""
        entry = self.folder.cycle(cycle)
        if update := entry.pop("eval_update", None):
            for name, aside in zip(
                EVALUATION_FILES, self.folder.evaluation_rows(Checkpoint(cycle, update)), strict=True
            ):
                if (file := self.folder.rows(cycle, name).path).exists():
                    file.replace(aside.path)
            entry.setdefault("earlier_evals", {})[str(update)] = entry.pop("eval", {})
            self.folder.save()

    async def _record(self, cycle: int) -> None:
        entry, began = self.folder.cycle(cycle), time.monotonic()
        if self.held_out and "eval" not in entry:
            entry["eval"] = await self._measure(cycle)
            entry.setdefault("seconds", {})["evaluate"] = time.monotonic() - began
            rates = "; ".join(f"{name} {_format_rates(figures)}" for name, figures in entry["eval"].items())
            within = f" after update {entry['eval_update']}" if "eval_update" in entry else ""
            log.info("cycle %d%s, held-out prompts: %s", cycle, within, rates)

    async def _measure(self, cycle: int) -> dict[str, Evaluation]:
        prompts = {prompt.id: prompt for prompts in self.held_out.values() for prompt in prompts.values()}
        requests = list(self._make_requests(cycle))
        if cycle == 0 and self.same_start:
            self._reuse_start_samples(self.same_start, requests)
        stage = self.monitor.make_stage("evaluate", cycle, total=len(requests))
        runner = replace(self.runner, in_flight=self.config.in_flight)  # one engine answers all held-out prompts
        with self.monitor.sheet.spend("evaluate"):
            rollout = await runner.run_stage(stage, self.monitor.progress, requests, prompts, EVALUATION_FILES)
        return {name: _summarise(rollout.verified, members) for name, members in self.held_out.items()}

    def _make_requests(self, cycle: int) -> Iterator[SampleRequest]:
        """Yield each prompt's greedy and sampled requests, and for the start point one with the few-shot context."""
        length, temperatures = self.config.generation.max_new_tokens, self.list_temperatures(cycle)
        for prompts in self.held_out.values():
            for prompt in prompts.values():
                greedy = SampleRequest(f"0/eval/{prompt.id}/help", prompt, cycle, 0, 0, 0.0, length, form=prompt.form)
                for index, temperature in enumerate(temperatures):
                    seed = derive_seed(self.config.seed, "evaluate", cycle, prompt.id, index)
                    id_ = f"{cycle}/eval/{prompt.id}/{index}"
                    yield replace(greedy, id=id_, index=index, seed=seed, temperature=temperature)
                if cycle == 0 and prompt.few_shot:
                    yield replace(greedy, for_training=True)

    def _reuse_start_samples(self, other: RunFolder, requests: Sequence[SampleRequest]) -> None:
        name = EVALUATION_FILES[0]
        if not self.folder.rows(0, name).path.exists():
            wanted = {(request.id, request.temperature) for request in requests}
            rows = other.rows(0, name).read()
            self.folder.write_rows(0, name, [row for row in rows if (row["id"], row["temperature"]) in wanted])

    def _choose_best(self) -> None:
        choose_final_model(self.folder, next(iter(self.held_out.values()), {}), self.weights.start_adapter)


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
