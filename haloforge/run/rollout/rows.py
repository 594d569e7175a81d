"""The samples and verdicts of a stage, in memory and in their two files. Each new one is written at once."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Container, Iterable, Mapping
from dataclasses import replace
from typing import cast

from haloforge.core.files import RowFile, sync_paths
from haloforge.core.records import (
    COMPILED,
    INFRA_ERROR,
    SCORED,
    UNDECIDED,
    Episode,
    Sample,
    Task,
    VerifiedSample,
    VerifyResult,
)
from haloforge.progress.stages import Stage
from haloforge.run.folders.run import make_sample_row, make_verdict_row, parse_sample_row, parse_verdict_row
from haloforge.run.rollout.verified import is_solved, sort_by_prompt

COUNTED_METADATA = ("node", "check_only")
"""The keys of a verdict's metadata that statistics read."""


class RolloutRows:
    """The rows of a samples file and a verdicts file, which are read once.

    A verdict that was lost to a verifier error counts as missing. Samples of the prompts in `released` are
    loaded without their text and tokens, as after `release`.
    """

    def __init__(self, samples_file: RowFile, verdicts_file: RowFile, *, released: Container[str] = ()) -> None:
        self._samples_file = samples_file
        self._verdicts_file = verdicts_file
        self.samples: dict[str, Sample] = {}
        self.results: dict[str, VerifyResult] = {}
        for sample in map(parse_sample_row, samples_file.read()):
            self.samples[sample.id] = _shrink_sample(sample) if sample.prompt_id in released else sample

        for row in verdicts_file.read():
            stored_sample = self.samples.get(row["id"])
            if stored_sample and row["status"] != INFRA_ERROR:
                result = parse_verdict_row(row)
                self.results[stored_sample.id] = (
                    _shrink_result(result) if stored_sample.prompt_id in released else result
                )

    def release(self, verified: Iterable[VerifiedSample]) -> None:
        """Force these samples to the disk, and keep in memory only what statistics need: no text and no tokens."""
        sync_paths(self._samples_file.path, self._verdicts_file.path)
        for judged in verified:
            self.samples[judged.sample.id] = _shrink_sample(judged.sample)
            self.results[judged.sample.id] = _shrink_result(judged.result)

    def add_sample(self, sample: Sample, task: Task) -> None:
        self.samples[sample.id] = sample
        self._samples_file.append(make_sample_row(sample, task.text))

    def add_result(self, sample: Sample, task: Task, result: VerifyResult) -> None:
        self.results[sample.id] = result
        self._verdicts_file.append(make_verdict_row(sample, task.text, result))

    def select(self, ids: Collection[str] | None = None) -> list[VerifiedSample]:
        """Return the samples with these ids (None: all) that have a verdict, sorted by prompt and index."""
        selected_ids = self.results if ids is None else [id_ for id_ in ids if id_ in self.results]
        return sort_by_prompt([VerifiedSample(self.samples[id_], self.results[id_]) for id_ in selected_ids])

    def count_into(self, stage: Stage, tasks: Mapping[str, Task]) -> None:
        """Add the stored samples and verdicts to a stage's counts."""
        stage.generated = len(self.samples)
        for id_, result in self.results.items():
            count_verdict(stage, self.samples[id_], result, tasks)
        stage.cached = stage.reached

    def close(self) -> None:
        self._samples_file.close()
        self._verdicts_file.close()


def _shrink_sample(sample: Sample) -> Sample:
    """Statistics ask only how many tokens a sample has, and whether its text equals another's.

    So a range of that length stands in for the tokens, and a digest for the text.
    """
    placeholder_ids = cast(tuple[int, ...], range(len(sample.token_ids)))
    emptied = replace(sample, prompt_token_ids=(), seen=None, bare_prompt_token_ids=None, logprobs=None, loss_mask=None)
    episode = sample.episode
    if episode:
        episode = Episode(({"digest": _digest(repr(episode.messages))},), episode.calls, episode.failures)
    return replace(emptied, text=_digest(sample.text), token_ids=placeholder_ids, episode=episode)


def _shrink_result(result: VerifyResult) -> VerifyResult:
    if result.status not in UNDECIDED:
        result = replace(result, details="", error=None)
    metadata = {name: value for name, value in result.metadata.items() if name in COUNTED_METADATA}
    return replace(result, code=result.code and _digest(result.code), metadata=metadata)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode(errors="replace")).hexdigest()


def count_verdict(stage: Stage, sample: Sample, result: VerifyResult, tasks: Mapping[str, Task]) -> None:
    stage.done += 1
    stage.statuses[result.status] += 1
    if result.status == SCORED:
        stage.reward_sum += result.reward or 0.0
    if is_solved(VerifiedSample(sample, result), tasks[sample.prompt_id]):
        stage.solved += 1
        stage.compiled += result.status == COMPILED
