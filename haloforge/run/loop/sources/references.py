"""The tasks' reference solutions as the source of a cycle's samples: an SFT epoch. They too must pass their tests."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple, Protocol

from haloforge.config import RaftBlock, recipe
from haloforge.config.schedule import decay_rate
from haloforge.core.records import Sample, Task, VerifiedSample
from haloforge.run.folders.statistics import CycleEntry
from haloforge.run.loop.sources.base import SampleSource
from haloforge.run.loop.training_tasks import TrainingTasks, format_sample_id
from haloforge.run.loop.update_planning import CyclePlan, Update, split_evenly
from haloforge.run.metrics import tally_samples
from haloforge.run.objectives import Selection
from haloforge.run.objectives.raft import select_best

MAX_UPDATE_REFERENCES = 256
"""The most reference solutions in an update. Validation runs only between updates, and must see harm early."""
MIN_UPDATE_REFERENCES = 32
"""Every update saves the adapter and the optimizer, which would take much of the time of a smaller one."""
UPDATES_PER_EPOCH = 20
"""A time limit leaves the time of up to one update unused, so an epoch is cut into about this many."""


class RenderedReference(NamedTuple):
    prompt_ids: list[int]
    answer_ids: list[int]
    loss_mask: tuple[int, ...] | None = None


class References(Protocol):
    """The reference solutions that came with the tasks."""

    @property
    def texts(self) -> Mapping[str, str]:
        """The answers by task id."""

    @property
    def without_fences(self) -> References: ...

    def render(self, task: Task) -> RenderedReference: ...


class ReferenceSource(SampleSource):
    stage_name = "learn references"
    unit = "references"
    uses_generator = False
    min_steps = recipe.MIN_REFERENCE_STEPS
    ends_at_regression = True

    def __init__(self, tasks: TrainingTasks, cycle: int, references: References, learning_rate: float) -> None:
        self._references = references
        self._learning_rate = learning_rate
        super().__init__(tasks, cycle, number_in_stage=cycle)

    def _plan_cycle(self) -> CyclePlan:
        raft = self.config.raft
        ids = [id_ for id_ in self.tasks.by_id if id_ in self._references.texts]
        if not raft.update_size:
            return CyclePlan([dict.fromkeys(ids, 1)], prefills={})

        size = min(raft.update_size * raft.samples_per_prompt, count_update_references(len(ids)))
        finished = [update["prompts"] for update in self.tasks.folder.read_updates([self.cycle])]
        return CyclePlan(_split_epoch(self.tasks.shuffle(self.cycle, ids), size, finished), prefills={})

    def make_samples(self, update: Update) -> list[Sample]:
        return [self._make_sample(self.tasks.by_id[id_]) for id_ in update.counts]

    def _make_sample(self, task: Task) -> Sample:
        """A reference that is longer than `generation.max_new_tokens` counts as truncated."""
        prompt_ids, answer_ids, loss_mask = self._references.render(task)
        fits = len(answer_ids) <= self.config.generation.max_new_tokens
        return Sample(
            id=format_sample_id(self.cycle, task.id, 0),
            prompt_id=task.id,
            cycle=self.cycle,
            index=0,
            text=self._references.texts[task.id],
            prompt_token_ids=tuple(prompt_ids),
            token_ids=tuple(answer_ids),
            finish_reason="stop" if fits else "length",
            loss_mask=loss_mask,
        )

    def select(self, verified: Sequence[VerifiedSample], update: Update) -> Selection:
        """Keep every reference that passes, whatever the run's objective and selection are."""
        return select_best(verified, self.tasks.by_id, RaftBlock(), self._selection_seed)

    def choose_learning_rate(self) -> float:
        return decay_rate(self._learning_rate, self.config.raft.lr_decay, self.number_in_stage)

    def measure_cycle(self, verified: Sequence[VerifiedSample]) -> CycleEntry:
        """There are no rates, because references say nothing of the model."""
        counts = tally_samples(verified, self.tasks.by_id)
        return counts | {"pass_rate": None, "compile_rate": None, "outcomes": {}, "selection": "references"}


def count_update_references(references: int) -> int:
    """Return the most references that an update takes of an epoch with this many."""
    return min(max(MIN_UPDATE_REFERENCES, references // UPDATES_PER_EPOCH), MAX_UPDATE_REFERENCES)


def _split_epoch(ids: Sequence[str], size: int, finished: list[dict[str, int]]) -> list[dict[str, int]]:
    """Split the tasks into updates of about `size`. Finished updates stay as they are, also if they had another."""
    groups = split_evenly(dict.fromkeys(ids, 1), size)
    if finished == groups[: len(finished)]:
        return groups

    trained_ids = {id_ for group in finished for id_ in group}
    remaining_ids = [id_ for id_ in ids if id_ not in trained_ids]
    offsets = range(0, len(remaining_ids), size)
    remaining_groups = [dict.fromkeys(remaining_ids[offset : offset + size], 1) for offset in offsets]
    return finished + remaining_groups
