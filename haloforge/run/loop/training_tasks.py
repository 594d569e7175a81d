"""The tasks that a run trains on: which of them each cycle takes, and the requests for their samples."""

from __future__ import annotations

import random
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from math import ceil

from haloforge.config import RaftConfig
from haloforge.core.records import Sample, SampleRequest, Task, TrainingExample
from haloforge.engine.seeds import derive_seed
from haloforge.generators.episodes import has_episodes
from haloforge.judge.api.tasks import get_form, get_kind
from haloforge.run.folders.run import RunFolder
from haloforge.run.objectives import Objective, find_objective


@dataclass(frozen=True)
class TrainingTasks:
    by_id: Mapping[str, Task]
    config: RaftConfig
    folder: RunFolder

    @cached_property
    def objective(self) -> Objective:
        return find_objective(self.config.raft)

    @cached_property
    def are_scored(self) -> bool:
        """Whether a reward function scores the samples."""
        return any(get_kind(task).is_scored for task in self.by_id.values())

    @cached_property
    def have_episodes(self) -> bool:
        return has_episodes(self.config, self.by_id.values())

    def choose(self, cycle: int) -> list[str]:
        """The ids of the cycle's tasks: all, or the next `raft.prompts_per_cycle` of a random order."""
        ids = list(self.by_id)
        size = self.config.raft.prompts_per_cycle
        if size is None or size >= len(ids):
            return ids

        # Each pass over all tasks has an order of its own, and is divided evenly.
        cycles_per_epoch = ceil(len(ids) / size)
        epoch, part = divmod(cycle - 1, cycles_per_epoch)
        shuffled = shuffle_ids(ids, derive_seed(self.config.seed, "spread", epoch))
        return shuffled[part * len(ids) // cycles_per_epoch : (part + 1) * len(ids) // cycles_per_epoch]

    def shuffle(self, cycle: int, ids: Iterable[str]) -> list[str]:
        """These ids, in the order in which the cycle's updates take them."""
        return shuffle_ids(ids, derive_seed(self.config.seed, "updates", cycle))

    def count_samples(self, cycle: int) -> int:
        return len(self.choose(cycle)) * self.config.raft.samples_per_prompt

    def count_in_stage(self, cycle: int) -> int:
        """Return the cycle's number among those that sample, from 1. Their schedules begin with the first."""
        return max(1, cycle - self.folder.first_sampled_cycle + 1)

    def make_requests(
        self, cycle: int, counts: Mapping[str, int] | None = None, prefills: Mapping[str, str] | None = None
    ) -> Iterator[SampleRequest]:
        """Yield the requests for a cycle's training samples, prompt by prompt.

        Args:
            counts: the number of samples by prompt id. None: `raft.samples_per_prompt` for each prompt of the cycle.
            prefills: the text that the answers begin with, by prompt id.
        """
        settings = self.config.generation
        cycle_in_stage = self.count_in_stage(cycle)
        cycles_in_stage = self.count_in_stage(self.config.cycles_without_deadline)
        temperature = settings.temperature_at(cycle_in_stage, cycles_in_stage)
        if counts is None:
            counts = dict.fromkeys(self.choose(cycle), self.config.raft.samples_per_prompt)
        has_few_shot = settings.few_shot_cycles is None or cycle_in_stage <= settings.few_shot_cycles

        for id_, count in counts.items():
            task = self.by_id[id_]
            form = replace(get_form(task), prefill=(prefills or {}).get(id_, get_form(task).prefill))
            if not has_few_shot:
                task = replace(task, few_shot=())

            for index in range(count):
                yield SampleRequest(
                    id=format_sample_id(cycle, task.id, index),
                    task=task,
                    cycle=cycle,
                    index=index,
                    seed=derive_seed(self.config.seed, "sample", cycle, task.id, index),
                    temperature=temperature,
                    max_new_tokens=settings.max_new_tokens,
                    top_p=settings.top_p,
                    form=form,
                    for_training=True,
                    wants_logprobs=self.objective.has_advantages,
                )

    def continue_request(self, paused: Sample, prefills: Mapping[str, str]) -> SampleRequest:
        """Rebuild the request of a paused sample, so that it resumes after the tokens generated so far."""
        *_, request = self.make_requests(paused.cycle, {paused.prompt_id: paused.index + 1}, prefills)
        return replace(request, begun=paused.token_ids)


def shuffle_ids(ids: Iterable[str], seed: int) -> list[str]:
    """The ids in an order that depends only on the seed, not on the order in which they are given."""
    ordered = sorted(ids)
    return random.Random(seed).sample(ordered, len(ordered))


def format_sample_id(cycle: int, prompt_id: str, index: int) -> str:
    return f"{cycle}/{prompt_id}/{index}"


def parse_prompt_id(sample_id: str) -> str:
    return sample_id.split("/", 1)[1].rsplit("/", 1)[0]


def make_training_example(sample: Sample, weight: float = 1.0) -> TrainingExample:
    """The sample's tokens after its prompt. The few-shot context is left out, so the model learns to do without it."""
    prompt_ids = sample.bare_prompt_token_ids or sample.prompt_token_ids
    return TrainingExample(
        sample.id,
        prompt_ids,
        sample.token_ids,
        sample.seen,
        weight,
        logprobs=sample.logprobs or (),
        temperature=sample.logprobs_temperature,
        task_id=sample.prompt_id,
        loss_mask=sample.loss_mask,
    )
