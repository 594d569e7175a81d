"""The data types of a benchmark: its tasks and settings, its sample requests, and the measurement that comes back."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import Question
from haloforge.config import RaftConfig
from haloforge.config.raft import select_episode_identity
from haloforge.core.errors import BadInput
from haloforge.core.ownership import is_json_with, require_own_file
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.engine import seeds
from haloforge.jobs.preparation.tasks import digest_schemas, keep_stored_prompts, make_bad_rows
from haloforge.jobs.preparation.tools import offer_tools, try_episode
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import format_placeless_row
from haloforge.judge.verifiers import check_ready
from haloforge.model.metadata import read_json_object
from haloforge.run.folders import layouts
from haloforge.run.folders.output import OutputFolder, list_named_paths
from haloforge.run.verifier_settings import build_verifier_arguments, digest_own_reward

log = logging.getLogger("haloforge")

IDENTITY_FILE = layouts.BENCHMARK_SAMPLES.record


class SamplesFolder(OutputFolder):
    """The samples and verdicts of one result file."""

    LAYOUT = layouts.BENCHMARK_SAMPLES

    def require_same(self, before: Mapping[str, Any] | None, now: Mapping[str, Any]) -> None:
        """The reward's code may differ; `store_identity` deals with that."""
        super().require_same(before and {**before, "reward_digest": None}, now)

    def store_identity(self, identity: Mapping[str, Any], reward_digest: str | None) -> None:
        """Record the settings of the samples. If the reward was edited, first set its earlier verdicts aside."""
        stored_digest = read_json_object(self.path / IDENTITY_FILE).get("reward_digest")
        if stored_digest not in (None, reward_digest):
            log.warning("the reward has changed since the last command, so the stored answers are scored again")
            into = self.path / layouts.EARLIER_REWARDS_FOLDER / str(stored_digest)
            into.mkdir(parents=True, exist_ok=True)
            for file in self.path.glob("*verified.jsonl"):
                file.replace(into / file.name)
        self.write_json(IDENTITY_FILE, {**identity, "reward_digest": reward_digest} if reward_digest else identity)


@dataclass(frozen=True)
class Benchmark:
    """The tasks to evaluate, the number of samples for each, and the settings."""

    config: RaftConfig
    """Only the seed and the blocks generation, verifier, limits, verifiers, placement and cluster are read."""
    name: str
    """The name of a public set, or of the tasks' file."""
    tasks: dict[str, Task]
    output: Path
    samples: int = 20
    ks: tuple[int, ...] = ()
    left_out: dict[str, str] = field(default_factory=dict)
    """Skipped row or task → the reason."""
    command: tuple[str, ...] = ()
    """The arguments after `haloforge benchmark` that selected the tasks and the settings."""
    groups: Mapping[str, str] = field(default_factory=dict)
    """What `name_groups` has found for the tasks, before any few-shot examples made them look alike."""

    def __post_init__(self) -> None:
        if not self.tasks:
            raise BadInput(f"{self.name} has no tasks")

    @property
    def folder(self) -> SamplesFolder:
        return SamplesFolder(find_samples_folder(self.output))

    @cached_property
    def digest(self) -> str:
        rows = (repr(sorted(format_placeless_row(task).items())) for task in self.tasks.values())
        return hashlib.sha256("\0".join(rows).encode()).hexdigest()[:16]

    @cached_property
    def reward_digest(self) -> str | None:
        return digest_own_reward(self.config)

    @property
    def tools_identity(self) -> dict[str, Any]:
        """What tools add to the identity of the samples."""
        return select_episode_identity(self.config) | digest_schemas(task.tool_use for task in self.tasks.values())

    def with_tools(self, stored_identity: Mapping[str, Any]) -> Benchmark:
        """Return a copy whose tasks have the functions that the model is shown. Raises BadInput or MissingTool."""
        tasks = offer_tools(self.config, keep_stored_prompts(self.tasks, stored_identity))
        try_episode(self.config, next(iter(tasks.values())), answer="")
        return replace(self, tasks=tasks)

    def check(self, fresh: bool = False) -> None:
        """Raise BadInput or MissingTool if unrelated files would be overwritten, or answers cannot be verified here."""
        require_own_result(self.output, fresh)
        if fresh:
            self.folder.require_inputs_stay(list_named_paths(self.config))

        bad = replace(make_bad_rows(self.config), skip=False)
        check_ready(self.config.verifier.type, build_verifier_arguments(self.config), [*self.tasks.values()], bad=bad)

    def without_bad_rows(self, bad: BadRows) -> Benchmark:
        """Return a copy without the unverifiable tasks that `bad` skips, and with all of its reasons in `left_out`."""
        if not bad.skip and not any(task.place for task in self.tasks.values()):
            return replace(self, left_out=bad.reasons)
        arguments = build_verifier_arguments(self.config)
        refused_ids = check_ready(self.config.verifier.type, arguments, [*self.tasks.values()], bad=bad)
        tasks = {id_: task for id_, task in self.tasks.items() if id_ not in refused_ids}
        return replace(self, tasks=tasks, left_out=bad.reasons)


@dataclass(frozen=True)
class Measurement:
    """The verified answers to a benchmark, and the facts about their generation that the result file records."""

    verified: Sequence[VerifiedSample]
    timing: dict[str, float]
    settings: dict[str, Any] = field(default_factory=dict)
    """How the model was prompted and sampled. Empty for answers from a file."""
    blank: Sequence[VerifiedSample] = ()
    """The answers of the no-image baseline, in which each image is replaced by a white one."""
    trained_on: Sequence[str] = ()
    """The ids of the tasks that the model was trained on."""
    costs: Mapping[str, Cost] = field(default_factory=dict)
    """Id of a sample → what it cost."""
    unanswered: Mapping[str, str] = field(default_factory=dict)
    """Id of a sample → why the server gave no answer."""


def make_judge(config: RaftConfig) -> Judge:
    return Judge(config.verifier.type, build_verifier_arguments(config), config.verifiers.cache)


def require_own_result(result: Path, fresh: bool = False) -> None:
    """Raise BadInput if a benchmark with this result file would replace something that no benchmark wrote."""
    if result.is_dir():
        raise BadInput(f"--output is the folder {result}; name a file for the result, such as result.json")
    require_own_file(result, lambda file: is_json_with(file, "model_path", "pass_at_k"))
    SamplesFolder(find_samples_folder(result)).require_own(fresh)


def find_samples_folder(result: Path) -> Path:
    """Return the folder with a result file's samples and verdicts."""
    return result.with_name(f"{result.stem}.samples")


def list_requests(benchmark: Benchmark, asked: Mapping[str, Question]) -> Iterator[SampleRequest]:
    """Yield the requests for each task: index 0 is the greedy answer, and the others are the samples."""
    generation = benchmark.config.generation
    for id_, (prompt, form) in asked.items():
        for index in range(benchmark.samples + 1):
            yield SampleRequest(
                id=f"{id_}/{index}",
                task=prompt,
                cycle=0,
                index=index,
                seed=seeds.derive_seed(benchmark.config.seed, "benchmark", id_, index),
                temperature=generation.temperature if index else 0.0,
                max_new_tokens=generation.max_new_tokens,
                top_p=generation.top_p,
                form=form,
            )
