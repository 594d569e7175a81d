"""`haloforge forecast`: estimates whether a run has anything to learn from, and how long a cycle will take.

It generates cycle 1's samples for random prompts until its time is up, and stores them in the run folder. The run's
first update reuses those of its prompts, unless it is SFT on references.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace

from haloforge.core.records import NO_CODE, UNDECIDED, SampleRequest, Task, VerifiedSample
from haloforge.evaluation.verified import find_good, group_by_prompt
from haloforge.judge.api.tasks import get_family
from haloforge.progress.listeners import format_duration
from haloforge.run.folders.run import FORECAST_FILES
from haloforge.run.loop.protocols import Trainer
from haloforge.run.loop.run import RaftRun
from haloforge.run.loop.training_tasks import TrainingTasks, make_training_example
from haloforge.run.loop.weight_sync import WeightSync
from haloforge.run.metrics import count_prompt_outcomes, list_prompt_rewards, name_criterion
from haloforge.run.reports.advice import list_obstacles
from haloforge.run.reports.wording import choose_wording

FORECAST_FILE = "forecast.json"
TRAINING_TO_SCORING_RATIO = 3.0
"""A training step takes about this many times as long as scoring the same tokens."""
TIMED_TOKENS = 2000
"""The trainer's speed is measured by scoring about this many tokens."""


@dataclass(frozen=True)
class Forecast:
    """What some of the first cycle's samples say about the run."""

    prompts: int
    """The number of prompts that the run trains on."""
    tried: int
    """The number of prompts whose samples were all generated and verified."""
    never: int
    sometimes: int
    """Prompts that some samples solve and others do not. RAFT learns most from these."""
    always: int
    samples: int
    cut_off: float
    """Share of the samples that ended at the limit of tokens."""
    no_code: float
    """Share of the samples without a program."""
    cycle_s: float
    """Estimated seconds of a cycle."""
    kinds: dict[str, list[int]] = field(default_factory=dict)
    """The numbers of passing samples and of all samples, by kind of mined task."""
    has_references: bool = False
    rewards: list[float] = field(default_factory=list)
    """With a reward function, the mean reward of each tried prompt."""
    success: str = "solved"
    """What a success on these tasks is called."""

    def lines(self) -> list[str]:
        """Format the figures and the advice for a terminal."""
        if not self.tried:
            return ["no prompt's samples were complete in this time; repeat with more --minutes"]
        success = self.success
        text = [
            f"{self.tried} of {self.prompts} prompts tried, {self.samples} samples",
            f"  {success} sometimes: {self.sometimes} ({self.sometimes / self.tried:.0%}): these teach the model most",
            f"  {success} always:    {self.always} ({self.always / self.tried:.0%}): it can do them already",
            f"  {success} never:     {self.never} ({self.never / self.tried:.0%}): they teach it nothing yet",
            *(f"  {kind}: {passed} of {count} samples passed" for kind, (passed, count) in self.kinds.items()),
            f"a cycle will take about {format_duration(self.cycle_s)} on this machine",
        ]
        return text + [f"→ {line}" for line in self.advice()]

    def advice(self) -> Iterator[str]:
        if self.has_references:
            yield "this forecast is for RAFT alone; the tasks also have reference solutions, and SFT may gain far more"
        outcomes = {"always": self.always, "never": self.never}
        obstacles = list(list_obstacles(outcomes, self.tried, self.cut_off, self.no_code, rewards=self.rewards))
        yield from obstacles

        if not obstacles and not self.sometimes:
            yield "no task was solved only sometimes: more --samples may find some"
        elif not obstacles:
            yield "there are samples to train on; only the run's held-out tasks can show whether the model gains"


async def forecast(run: RaftRun, seconds: float) -> Forecast:
    """Generate and verify samples of cycle 1 for this long, and estimate from them how the run will go."""
    await run.weights.check_start(run.merged)

    stage = run.monitor.make_stage("forecast", 1)
    start_time = time.monotonic()
    tasks = run.training_tasks
    requests = make_requests_until(start_time + seconds, tasks, tasks.shuffle(1, tasks.choose(1)))
    files = [run.folder.rows(1, name) for name in FORECAST_FILES]
    rollout = await run.sample_and_verify(requests, files, stage)
    verified = rollout.verified

    per_sample_s = (time.monotonic() - start_time) / max(1, stage.done - stage.cached)
    per_token_s = await _measure_training_speed(run.trainer, run.weights, verified)
    held_out_samples = sum(map(len, run.held_out.values())) * len(run.evaluator.list_temperatures(1))

    result = _summarise(verified, tasks, held_out_samples, per_sample_s, per_token_s)
    result = replace(result, has_references=bool(run.references))
    run.folder.write_json(FORECAST_FILE, asdict(result))
    return result


def make_requests_until(deadline: float, tasks: TrainingTasks, ids: Sequence[str]) -> Iterator[SampleRequest]:
    """Yield cycle 1's requests for these tasks, in their order. No new prompt is started after the deadline."""
    for id_ in ids:
        if time.monotonic() >= deadline:
            return
        yield from tasks.make_requests(1, {id_: tasks.config.raft.samples_per_prompt})


async def _measure_training_speed(trainer: Trainer, weights: WeightSync, verified: Sequence[VerifiedSample]) -> float:
    """Estimate the seconds of training per token from the time that the trainer takes to score some samples."""
    examples = []
    tokens = 0
    for judged in verified:
        if tokens < TIMED_TOKENS and judged.sample.token_ids:
            examples.append(make_training_example(judged.sample))
            tokens += len(judged.sample.prompt_token_ids) + len(judged.sample.token_ids)
    if not tokens:
        return 0.0

    async with weights.trainers_turn():
        start_time = time.monotonic()
        await trainer.score(examples, "current")
        elapsed_s = time.monotonic() - start_time
    return TRAINING_TO_SCORING_RATIO * elapsed_s / tokens


def _summarise(
    verified: Sequence[VerifiedSample],
    training_tasks: TrainingTasks,
    held_out_samples: int,
    per_sample_s: float,
    per_token_s: float,
) -> Forecast:
    config = training_tasks.config
    tasks = training_tasks.by_id
    samples_per_prompt = config.raft.samples_per_prompt
    decided = [judged for judged in verified if judged.result.status not in UNDECIDED]
    groups = {id_: group for id_, group in group_by_prompt(decided).items() if len(group) == samples_per_prompt}
    outcomes = count_prompt_outcomes([judged for group in groups.values() for judged in group], tasks)

    # Extrapolate the tokens to train on from the good samples among these.
    good_ids = find_good(decided, tasks)
    passed = [judged for judged in decided if judged.sample.id in good_ids]
    tokens = sum(len(judged.sample.prompt_token_ids) + len(judged.sample.token_ids) for judged in passed)
    prompts_per_cycle = len(training_tasks.choose(1))
    share = config.raft.keep_top_percent * prompts_per_cycle / max(1, len(group_by_prompt(verified)))
    sampling_s = per_sample_s * (prompts_per_cycle * samples_per_prompt + held_out_samples)
    training_s = per_token_s * tokens * share * config.training.epochs

    counts = dict.fromkeys(groups, samples_per_prompt)
    total_by_kind = _count_kinds(decided, tasks)
    passed_by_kind = _count_kinds(passed, tasks)
    return Forecast(
        prompts=len(tasks),
        tried=len(groups),
        never=outcomes["never"],
        sometimes=outcomes["sometimes"],
        always=outcomes["always"],
        samples=len(verified),
        cut_off=sum(judged.sample.finish_reason == "length" for judged in verified) / max(1, len(verified)),
        no_code=sum(judged.result.status == NO_CODE for judged in verified) / max(1, len(verified)),
        cycle_s=sampling_s + training_s,
        kinds={kind: [passed_by_kind[kind], total_by_kind[kind]] for kind in sorted(total_by_kind)},
        rewards=list_prompt_rewards(decided, tasks, counts) if training_tasks.are_scored else [],
        success=choose_wording([name_criterion(decided, tasks)]).label,
    )


def _count_kinds(verified: Sequence[VerifiedSample], tasks: Mapping[str, Task]) -> Counter[str]:
    answered = (tasks[judged.sample.prompt_id] for judged in verified)
    return Counter(str(task.metadata.get("category")) for task in answered if get_family(task))
