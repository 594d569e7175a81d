"""The data types of a benchmark: its tasks and settings, its sample requests, and the measurement that comes back."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from haloforge.benchmark.figures import Cost
from haloforge.benchmark.forms import Question, blank_images
from haloforge.benchmark.samples_folder import BLANK_PREFIX, SAMPLES_FILE, VERDICTS_FILE, SamplesFolder
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.ownership import is_json_with, require_own_file
from haloforge.core.records import SampleRequest, Task, VerifiedSample
from haloforge.evaluation.evaluate import evaluate, make_requests
from haloforge.evaluation.grading import Grader
from haloforge.evaluation.sampling import Rollout
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.generators.base import Generator
from haloforge.generators.episodes import has_episodes
from haloforge.jobs.preparation.tasks import SCHEMAS_KEY, digest_schemas, make_bad_rows
from haloforge.jobs.preparation.tools import offer_tools, try_episode
from haloforge.judge.api.provenance import Changes, Provenance
from haloforge.judge.api.tasks import BadRows, format_placeless_row, get_kind
from haloforge.judge.api.verifiers import check_ready
from haloforge.migrations.benchmarks import adopt_tasks
from haloforge.progress.stages import ProgressListener, Stage
from haloforge.run.folders.output import list_named_paths
from haloforge.run.provenance import describe_measurement, digest_prompt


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
    store_tasks: Callable[[Path], None] | None = None
    """Writes newly imported tasks into the samples folder."""

    def __post_init__(self) -> None:
        if not self.tasks:
            raise BadInput(f"{self.name} has no tasks")

    @property
    def folder(self) -> SamplesFolder:
        return SamplesFolder(self.output)

    @cached_property
    def digest(self) -> str:
        """Names the tasks among a result's settings."""
        return digest_tasks(self.tasks.values())

    @cached_property
    def prompt_digests(self) -> dict[str, str]:
        return {id_: digest_prompt(task, self.config) for id_, task in self.tasks.items()}

    def describe(self, model: Mapping[str, Any], prompt_form: Mapping[str, Any]) -> Provenance:
        """Return the record of what this benchmark's result depends on."""
        return describe_measurement(self.config, self.tasks.values(), self.output, model, prompt_form)

    def find_changes(self, stored: Provenance, current: Provenance) -> Changes:
        """Return what has changed since the stored samples were made."""
        schemas_digest = digest_schemas(task.tool_use for task in self.tasks.values()).get(SCHEMAS_KEY, "")
        comparable = adopt_tasks(stored.to_json(), current.to_json(), self.digest + schemas_digest)
        return Provenance.from_json(comparable).find_changes(current)

    @contextmanager
    def record(self, current: Provenance, changes: Changes) -> Iterator[Provenance]:
        """Renew the samples folder, which the caller holds, for a measurement in the block. Yield its record."""
        with self.folder.renew(current, changes, self.prompt_digests) as provenance:
            if self.store_tasks:
                self.store_tasks(self.folder.path)
            yield provenance

    def list_requests(self, questions: Mapping[str, Question]) -> list[SampleRequest]:
        generation = self.config.generation
        requests = make_requests(
            (task for task, _ in questions.values()),
            generation.max_new_tokens,
            forms={id_: form for id_, (_, form) in questions.items()},
            samples=self.samples,
            temperature=generation.temperature,
            top_p=generation.top_p,
            seed=self.config.seed,
        )
        return list(requests)

    async def evaluate(
        self,
        generator: Generator,
        grader: Grader,
        questions: Mapping[str, Question],
        progress: ProgressListener,
        in_flight: int,
        is_metered: bool = False,
        prefix: str = "",
    ) -> Rollout:
        """Generate and verify what the samples folder lacks.

        Args:
            prefix: of the files. With BLANK_PREFIX, the questions that have images are asked greedily with white ones.
        """
        if prefix == BLANK_PREFIX:
            requests = replace(self, samples=0).list_requests(blank_images(questions))
        else:
            requests = self.list_requests(questions)
        if not requests:
            return Rollout([], {}, tokens=0)

        files = [RowFile(self.folder.path / f"{prefix}{name}") for name in (SAMPLES_FILE, VERDICTS_FILE)]
        stage = Stage("white images" if prefix else "benchmark", total=len(requests))
        return await evaluate(
            generator,
            grader,
            self.tasks,
            requests,
            in_flight=in_flight,
            is_metered=is_metered,
            files=files,
            stage=stage,
            progress=progress,
        )

    @property
    def has_episodes(self) -> bool:
        return has_episodes(self.config, self.tasks.values())

    def with_tools(self) -> Benchmark:
        """Return a copy whose tasks have the functions that the model is shown. Raises BadInput or MissingTool."""
        tasks = offer_tools(self.config, self.tasks)
        try_episode(self.config, next(iter(tasks.values())), answer="")
        calling = [task for task in tasks.values() if get_kind(task).answers_by_calls]
        if not (calling and self.config.episodes.has_tools):
            return replace(self, tasks=tasks)

        # Only now can expected calls be held against their schemas.
        bad = replace(make_bad_rows(self.config), reasons=dict(self.left_out))
        refused_ids = check_ready(self.config.verifier.type, build_verifier_arguments(self.config), calling, bad=bad)
        kept = {id_: task for id_, task in tasks.items() if id_ not in refused_ids}
        return replace(self, tasks=kept, left_out=bad.reasons)

    def check(self, fresh: bool = False) -> None:
        """Raise BadInput or MissingTool if unrelated files would be overwritten, or answers cannot be verified here."""
        require_own_result(self.output, fresh)
        if fresh:
            self.folder.require_inputs_stay(list_named_paths(self.config))

        bad = replace(make_bad_rows(self.config), skip=False)
        check_ready(self.config.verifier.type, build_verifier_arguments(self.config), [*self.tasks.values()], bad=bad)

    def without_bad_rows(self, bad: BadRows) -> Benchmark:
        """Return a copy without the unverifiable tasks that `bad` skips, and with all of its reasons in `left_out`."""
        if not bad.skip and not any(get_kind(task).has_environment for task in self.tasks.values()):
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
    provenance: Provenance = field(default_factory=Provenance)


def digest_tasks(tasks: Iterable[Task]) -> str:
    rows = (repr(sorted(format_placeless_row(task).items())) for task in tasks)
    return hashlib.sha256("\0".join(rows).encode()).hexdigest()[:16]


def require_own_result(result: Path, fresh: bool = False) -> None:
    """Raise BadInput if a benchmark with this result file would replace something that no benchmark wrote."""
    if result.is_dir():
        raise BadInput(f"--output is the folder {result}; name a file for the result, such as result.json")
    require_own_file(result, lambda file: is_json_with(file, "model_path", "pass_at_k"))
    SamplesFolder(result).require_own(fresh)
