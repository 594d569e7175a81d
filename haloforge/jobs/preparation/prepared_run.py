"""The checked inputs of a RAFT run, and what the run folder records of them."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig, select_identity
from haloforge.core.errors import BadInput
from haloforge.core.progress import log_progress
from haloforge.core.records import ProjectForm, Task, TrainingExample
from haloforge.data.history import HISTORY_FILE, Role, TaskHistory
from haloforge.jobs.preparation.initial_tasks import InitialTasks
from haloforge.jobs.preparation.prompt_language import RenderedPrompt
from haloforge.jobs.preparation.references import ReferenceAnswers
from haloforge.jobs.preparation.run_store import RunInputs, store_inputs
from haloforge.jobs.preparation.split import separate_validation
from haloforge.jobs.preparation.tasks import digest_schemas
from haloforge.judge.api.importers import FieldReport
from haloforge.judge.api.provenance import Changes, Provenance
from haloforge.judge.api.tasks import SftRow, format_placeless_row
from haloforge.model.checkpoint import StartPoint
from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Split, make_split
from haloforge.run.folders.task_store import Source
from haloforge.run.loop.baselines import Baselines
from haloforge.run.loop.sources.curriculum import Curriculum, choose_curriculum
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.provenance import describe_measurement


@dataclass(frozen=True)
class PreparedRun:
    """The checked inputs of a run."""

    output: Path
    tasks: dict[str, Task]
    """The tasks for training, and those that the split has drawn for validation."""
    held_out: dict[str, dict[str, Task]]
    start: StartPoint
    control_of: Path | None
    """In a control run, the folder of the real run, whose numbers of kept samples it copies."""
    left_out: dict[str, str] = field(default_factory=dict)
    """The prompts that cannot be verified with the trust that the config asks for: the reason by id."""
    unjudged: dict[str, str] = field(default_factory=dict)
    """The tasks that the run began with, and that today's judge refuses: the reason by id. They get no verdicts."""
    languages: tuple[str, ...] = ()
    """The languages that the verifier accepts. Empty if it declares none."""
    first_prompt: RenderedPrompt | None = None
    """The first prompt, as the model gets it."""
    project_form: ProjectForm = "auto"
    """`generation.project_form`, with `auto` resolved."""
    replay: Sequence[TrainingExample] = ()
    references: ReferenceAnswers | None = None
    split: Split = field(default_factory=make_split)
    history: TaskHistory = field(default_factory=TaskHistory)
    """That of the starting model."""
    as_read: Mapping[Role, Sequence[Task]] = field(default_factory=dict)
    """The tasks by their role, as the next run will read them: without the hints that this one adds."""
    set_keys: Sequence[str] = ()
    """The settings that the user has set."""
    imported_from: Mapping[str, Source] | None = None
    """The sources, if this command has imported them. None: the tasks are those that the run has stored."""
    dropped: Sequence[str] = ()
    hidden_fields: Sequence[str] = ()
    """See `RunRecord` for these two."""
    fields: FieldReport = field(default_factory=FieldReport)
    """What the import has made of each field of the rows."""
    replay_rows: Sequence[SftRow] = ()
    baselines: Baselines | None = None
    """None unless the run is on a library or a language."""

    @cached_property
    def training(self) -> dict[str, Task]:
        """The prompts without the split's validation tasks."""
        return separate_validation(self.split, self.tasks, self.held_out)[0]

    @cached_property
    def validation(self) -> dict[str, Task]:
        return separate_validation(self.split, self.tasks, self.held_out)[1]

    @property
    def test_sets(self) -> dict[str, dict[str, Task]]:
        return {name: members for name, members in self.held_out.items() if name != self.split["validation_set"]}

    @property
    def every_task(self) -> list[Task]:
        """The training prompts and the held-out ones together."""
        tasks = list(self.tasks.values())
        for group in self.held_out.values():
            tasks += group.values()
        return tasks

    @property
    def measured_tasks(self) -> dict[str, Task]:
        """The validation tasks and the held-out sets together."""
        return {id_: task for group in (self.validation, *self.held_out.values()) for id_, task in group.items()}

    def without_tasks(self, reasons: dict[str, str]) -> PreparedRun:
        """A copy without these prompts. Raises BadInput if none are left."""
        remaining = self.with_groups(lambda group: {id_: task for id_, task in group.items() if id_ not in reasons})
        for name, group in (("prompts", remaining.tasks), *remaining.held_out.items()):
            if not group:
                raise BadInput(
                    f"verifier.drop_untrusted or verifier.skip_bad leaves nothing of {name}; add other prompts, or "
                    "change verifier.trust"
                )
        return replace(remaining, left_out=reasons)

    def with_each(self, change: Callable[[Task], Task]) -> PreparedRun:
        """A copy in which every prompt is changed, the held-out ones too."""

        def change_group(group: dict[str, Task]) -> dict[str, Task]:
            return {id_: change(task) for id_, task in log_progress(group.items(), "prepared", "prompts")}

        return self.with_groups(change_group)

    def with_groups(self, change: Callable[[dict[str, Task]], dict[str, Task]]) -> PreparedRun:
        """A copy in which the training prompts and each held-out set are changed."""
        held_out = {name: change(group) for name, group in self.held_out.items()}
        return replace(self, tasks=change(self.tasks), held_out=held_out)

    def record_tasks(self, folder: RunFolder, config: RaftConfig) -> None:
        """Store what was imported, with its split and its history. The caller saves the statistics."""
        run = folder.statistics["run"]
        run["split"] = self.split
        run["unjudged"] = self.unjudged
        run["left_out"] = self.left_out or run["left_out"]
        if self.history or self.start.adapter_dir:
            run["start"] = str(self.start.folders[-1])
        if self.baselines:
            self.baselines.record(folder)

        has_history = run["identity"] and (folder.path / HISTORY_FILE).exists()
        if not (has_history and self.matches_stored_tasks(run["identity"])):
            history = TaskHistory.read(folder.path) if has_history else TaskHistory(dict(self.history.entries))
            history.add_tasks(self.as_read)
            history.write(folder.path)

        if self.imported_from:
            run["dropped"] = list(self.dropped)
            run["hidden_fields"] = list(self.hidden_fields)
            run.pop("has_wide_leak_rule", None)  # `dropped` has taken its place
            if run["identity"]:  # or else a kill would leave the new rows with the split of the old ones
                folder.save()
            teacher_answers = self.references.from_teacher if self.references else ()
            inputs = RunInputs(self.tasks, self.held_out, self.replay_rows, teacher_answers)
            store_inputs(folder.path, config, self.imported_from, inputs)

    def make_curriculum(self, config: RaftConfig, folder: RunFolder) -> Curriculum:
        return choose_curriculum(TrainingTasks(self.training, config, folder), self.references, self.control_of)

    def identity(self, config: RaftConfig) -> dict[str, Any]:
        """The settings, and digests of the prompts and the starting model, by which a folder holds this run."""
        digests = {"prompts_digest": self.prompts_digest, "start_digest": self.start.digest}
        return select_identity(config) | digests | digest_schemas(task.tool_use for task in self.every_task)

    def describe(self, config: RaftConfig) -> Provenance:
        """Return the record of the run's measurements. Model and prompt form are in the identity, which is fixed."""
        return describe_measurement(config, self.every_task, self.output, model={}, prompt_form={})

    def find_changes(self, folder: RunFolder, current: Provenance) -> Changes:
        """Return what has changed since the folder's measurements were made."""
        record = folder.statistics["run"]["provenance"]
        if not record:
            return Changes()

        # A part that the record lacks does not count as changed. The excerpts can still tell about the prompts.
        stored = Provenance.from_json(current.to_json() | record)
        if "tasks" not in record and stored.reward.get("code") == current.reward.get("code"):
            stored = replace(stored, reward=current.reward)
        if "prompts" not in record and not InitialTasks(folder).have_prompts_of(self.every_task):
            stored = replace(stored, prompts="")
        return stored.find_changes(current)

    def matches_stored_tasks(self, stored_identity: Mapping[str, Any]) -> bool:
        """Whether the run was started with exactly these tasks."""
        return "prompts_digest" in stored_identity and self.prompts_digest == stored_identity["prompts_digest"]

    @cached_property
    def prompts_digest(self) -> str:
        digest = hashlib.sha256()
        for group in (self.tasks, *self.held_out.values()):
            for task in sorted(group.values(), key=lambda p: p.id):
                digest.update(repr(sorted(format_placeless_row(task).items())).encode())
            digest.update(b"\0")
        return digest.hexdigest()
