"""The samples and verdicts of a stage, in memory and in their two files. Each new one is written at once."""

from __future__ import annotations

import dataclasses
import hashlib
from collections.abc import Collection, Container, Iterable, Mapping
from dataclasses import replace
from typing import Any, cast

from haloforge.core.files import RowFile, sync_paths
from haloforge.core.records import (
    COMPILED,
    INFRA_ERROR,
    SCORED,
    UNDECIDED,
    Episode,
    ImageFile,
    Sample,
    Seen,
    Task,
    VerifiedSample,
    VerifyResult,
)
from haloforge.evaluation.verified import is_solved, sort_by_prompt
from haloforge.progress.stages import Stage

COUNTED_METADATA = ("node", "check_only")
"""The keys of a verdict's metadata that statistics read."""


class RolloutRows:
    """The rows of a samples file and a verdicts file, which are read once. Without files, they are only in memory.

    A verdict that was lost to a verifier error counts as missing. Samples of the prompts in `released` are
    loaded without their text and tokens, as after `release`.
    """

    def __init__(
        self,
        samples_file: RowFile | None = None,
        verdicts_file: RowFile | None = None,
        *,
        released: Container[str] = (),
    ) -> None:
        self._samples_file = samples_file
        self._verdicts_file = verdicts_file
        self._files = [file for file in (samples_file, verdicts_file) if file]
        self.samples: dict[str, Sample] = {}
        self.results: dict[str, VerifyResult] = {}
        for sample in map(parse_sample_row, samples_file.read() if samples_file else ()):
            self.samples[sample.id] = _shrink_sample(sample) if sample.prompt_id in released else sample

        for row in verdicts_file.read() if verdicts_file else ():
            stored_sample = self.samples.get(row["id"])
            if stored_sample and row["status"] != INFRA_ERROR:
                result = parse_verdict_row(row)
                self.results[stored_sample.id] = (
                    _shrink_result(result) if stored_sample.prompt_id in released else result
                )

    def release(self, verified: Iterable[VerifiedSample]) -> None:
        """Force these samples to the disk, and keep in memory only what statistics need: no text and no tokens."""
        sync_paths(*(file.path for file in self._files))
        for judged in verified:
            self.samples[judged.sample.id] = _shrink_sample(judged.sample)
            self.results[judged.sample.id] = _shrink_result(judged.result)

    def add_sample(self, sample: Sample, task: Task) -> None:
        self.samples[sample.id] = sample
        if self._samples_file:
            self._samples_file.append(make_sample_row(sample, task.text))

    def add_result(self, sample: Sample, task: Task, result: VerifyResult) -> None:
        self.results[sample.id] = result
        if self._verdicts_file:
            self._verdicts_file.append(make_verdict_row(sample, task.text, result))

    def select(self, ids: Collection[str] | None = None) -> list[VerifiedSample]:
        """Return the samples with these ids (None: all) that have a verdict, sorted by prompt and index."""
        selected_ids = self.results if ids is None else [id_ for id_ in ids if id_ in self.results]
        return sort_by_prompt([VerifiedSample(self.samples[id_], self.results[id_]) for id_ in selected_ids])

    def count_into(self, stage: Stage, tasks: Mapping[str, Task], ids: Container[str] | None = None) -> None:
        """Add the stored samples with these ids (None: all) and their verdicts to a stage's counts."""
        counted = [sample for sample in self.samples.values() if ids is None or sample.id in ids]
        stage.generated = len(counted)
        for sample in counted:
            if sample.id in self.results:
                count_verdict(stage, sample, self.results[sample.id], tasks)
        stage.cached = stage.reached

    def close(self) -> None:
        for file in self._files:
            file.close()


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


def make_sample_row(sample: Sample, prompt_text: str) -> dict[str, Any]:
    row = _read_fields(sample)
    row["completion"] = row.pop("text")
    row["seen"] = sample.seen and dataclasses.asdict(sample.seen)
    row["episode"] = sample.episode and dataclasses.asdict(sample.episode)
    for name in ("seen", "bare_prompt_token_ids", "logprobs", "loss_mask", "episode"):
        if row[name] is None:
            del row[name]
    if sample.logprobs is None:
        del row["logprobs_temperature"]
    return {"id": row.pop("id"), "prompt": prompt_text, **row}


def parse_sample_row(row: dict[str, Any]) -> Sample:
    fields = {f.name: row[f.name] for f in dataclasses.fields(Sample) if f.name in row}
    fields["text"] = row["completion"]
    fields["prompt_token_ids"] = tuple(row["prompt_token_ids"])
    fields["token_ids"] = tuple(row["token_ids"])
    fields |= {name: tuple(row[name]) for name in ("bare_prompt_token_ids", "logprobs", "loss_mask") if row.get(name)}
    if seen := row.get("seen"):
        fields["seen"] = Seen(tuple(ImageFile(**image) for image in seen["images"]), tuple(seen["token_ids"]))
    if episode := row.get("episode"):
        fields["episode"] = Episode(**episode | {"messages": tuple(episode["messages"])})
    return Sample(**fields)


def make_verdict_row(sample: Sample, prompt_text: str, result: VerifyResult) -> dict[str, Any]:
    row = {"id": sample.id, "prompt": prompt_text, "completion": sample.text, **_read_fields(result)}
    if episode := sample.episode:
        row["episode"] = {"observation": episode.observation, "messages": episode.messages, "end": sample.finish_reason}
        row["episode"]["failed_results"] = episode.failed_results
    return row


def parse_verdict_row(row: dict[str, Any]) -> VerifyResult:
    return VerifyResult(**{f.name: row[f.name] for f in dataclasses.fields(VerifyResult) if f.name in row})


def _read_fields(record: Sample | VerifyResult) -> dict[str, Any]:
    """Return the record's fields as a dict, without the deep copy of every token that `dataclasses.asdict` makes."""
    return {name: getattr(record, name) for name in record.__dataclass_fields__}
