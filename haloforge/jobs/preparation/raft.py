"""Reads and checks a RAFT run's inputs and tools, and returns them as a `PreparedRun`."""

from __future__ import annotations

import hashlib
import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig, select_identity
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import ProjectForm, Task, TrainingExample
from haloforge.data.history import HISTORY_FILE, Role, TaskHistory, convert_row
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.hardware.packages import RUN_PACKAGES, require_packages
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.jobs.preparation.commits import pin_data_sets
from haloforge.jobs.preparation.leaks import drop_benchmark_tasks, drop_leaks
from haloforge.jobs.preparation.lengths import check_lengths, fit_answer_length
from haloforge.jobs.preparation.memory import require_raft_memory
from haloforge.jobs.preparation.own_verifier import try_own_verifier
from haloforge.jobs.preparation.prompt_language import RenderedPrompt, add_language_hint
from haloforge.jobs.preparation.references import ReferenceAnswers, collect_references
from haloforge.jobs.preparation.replay import make_replay_examples, read_replay_rows
from haloforge.jobs.preparation.split import add_missing_groups, drop_ids, find_unused, separate_validation
from haloforge.jobs.preparation.start import find_start, require_method, use_trained_prompt_format, warn_of_limits
from haloforge.jobs.preparation.stored_tasks import StoredTasks
from haloforge.jobs.preparation.tasks import (
    Tasks,
    choose_tasks,
    digest_schemas,
    keep_stored_prompts,
    make_bad_rows,
    read_all_tasks,
)
from haloforge.jobs.preparation.tools import offer_tools, require_tool_format, use_environment_reward
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.kinds.sql.verifier import SqlVerifier
from haloforge.judge.provenance import Changes, Provenance
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import format_placeless_row, name_function
from haloforge.judge.tasks.sft_rows import SftRow
from haloforge.judge.verifiers import check_ready, get_verifier, kind_of
from haloforge.judge.verifiers.base import format_reasons
from haloforge.judge.verifiers.custom import is_custom
from haloforge.judge.verifiers.registry import find_refused
from haloforge.model.checkpoint import StartPoint
from haloforge.model.project_form import apply_form, decide_form, set_form
from haloforge.run.folders.run import TEST_SET, RunFolder
from haloforge.run.folders.statistics import Split, get_provenance, make_split
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE
from haloforge.run.loop.sources.curriculum import Curriculum, choose_curriculum
from haloforge.run.loop.training_tasks import TrainingTasks
from haloforge.run.objectives import find_objective
from haloforge.run.provenance import describe_measurement, find_changed_scoring
from haloforge.run.reports.tracking import require_trackers
from haloforge.trainer.targets import check_lora_settings

log = logging.getLogger("haloforge")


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
        return self.with_groups(lambda group: {id_: change(task) for id_, task in group.items()})

    def with_groups(self, change: Callable[[dict[str, Task]], dict[str, Task]]) -> PreparedRun:
        """A copy in which the training prompts and each held-out set are changed."""
        held_out = {name: change(group) for name, group in self.held_out.items()}
        return replace(self, tasks=change(self.tasks), held_out=held_out)

    def record_tasks(self, folder: RunFolder) -> None:
        """Put the split into the statistics, and any new tasks into the history. The caller saves the statistics."""
        run = folder.statistics["run"]
        run["split"] = self.split
        run["unjudged"] = self.unjudged
        run["left_out"] = self.left_out or run["left_out"]
        if self.history or self.start.adapter_dir:
            run["start"] = str(self.start.folders[-1])

        has_history = run["identity"] and (folder.path / HISTORY_FILE).exists()
        if not (has_history and self.matches_stored_tasks(run["identity"])):
            history = TaskHistory.read(folder.path) if has_history else TaskHistory(dict(self.history.entries))
            history.add_tasks(self.as_read)
            history.write(folder.path)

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
        if "prompts" not in record and not StoredTasks(folder).have_prompts_of(self.every_task):
            stored = replace(stored, prompts="")
        return stored.find_changes(current)

    def matches_stored_tasks(self, stored_identity: Mapping[str, Any]) -> bool:
        """Whether the run was started with exactly these prompts. If so, it keeps them despite any newer filter."""
        return "prompts_digest" in stored_identity and self.prompts_digest == stored_identity["prompts_digest"]

    @cached_property
    def prompts_digest(self) -> str:
        digest = hashlib.sha256()
        for group in (self.tasks, *self.held_out.values()):
            for task in sorted(group.values(), key=lambda p: p.id):
                digest.update(repr(sorted(format_placeless_row(task).items())).encode())
            digest.update(b"\0")
        return digest.hexdigest()


def check_run(config: RaftConfig, stored_identity: Mapping[str, Any] | None = None) -> tuple[RaftConfig, PreparedRun]:
    """Prepare a run and check that it fits this machine. The returned config has answer length and form resolved."""
    require_trackers(config)
    find_objective(config.raft)
    config = pin_data_sets(config, bool(stored_identity))
    config = use_environment_reward(fit_answer_length(config))
    if not stored_identity:
        config = use_trained_prompt_format(config)

    prepared = prepare_run(config, stored_identity)
    assert prepared.first_prompt is not None
    require_raft_memory(config, prepared.start.base_dir, prepared.first_prompt)
    if not stored_identity:
        try_own_verifier(config, next(iter(prepared.training.values())))
    return set_form(config, prepared.project_form), prepared


def prepare_run(config: RaftConfig, stored_identity: Mapping[str, Any] | None = None) -> PreparedRun:
    """Read and check the config's files and tools. Raises BadInput or MissingTool.

    Args:
        stored_identity: the identity stored in the run folder, if the run is resumed.
    """
    stored_identity = stored_identity or {}
    require_packages(*RUN_PACKAGES)
    required = {"model or sft_checkpoint": config.start_point, "prompts": config.prompts}
    missing = [name for name, value in required.items() if not value]
    if missing:
        raise BadInput(
            f"{' and '.join(missing)} missing: set them in the config or with --model / --checkpoint and --prompts. "
            f"The other settings are verifier {config.verifier.type}, cycles {config.cycles_without_deadline}, "
            f"output {config.output_dir}, lr_decay {config.raft.lr_decay}"
        )
    assert config.prompts is not None

    # The tasks, the model, and the split, which depends on what the model has been trained on.
    bad_rows = make_bad_rows(config)
    output = paths.resolve_output(config.output_dir)
    control_of = paths.find_input(config.raft.control_of, "run") if config.raft.control_of else None
    stored_split = _read_split(output if stored_identity else control_of)
    resumed = output if stored_identity else None
    all_tasks = read_all_tasks(config, stored_identity, bad_rows)
    start = find_start(config, all_tasks.demo)
    history = read_history(start, resumed)
    (demo, tasks, held_out), split = choose_tasks(config, stored_identity, all_tasks, stored_split, history)

    start = start.with_permanent_folders()
    check_lora_settings(config, start)
    verifier = kind_of(config.verifier.type)
    languages = tuple(verifier.rows) if issubclass(verifier, ProgramVerifier) else ()
    require_method(config, start)
    warn_of_limits(config, start)
    prepared = PreparedRun(
        output, tasks, held_out, start, control_of, languages=languages, split=split, history=history
    )
    prepared = prepared.with_groups(lambda group: offer_tools(config, keep_stored_prompts(group, stored_identity)))
    require_tool_format(config, start.base_dir, prepared.every_task[0])

    # Leave out the tasks that cannot be verified.
    if resumed and not is_custom(config.verifier.type):
        prepared = replace(prepared, unjudged=_find_unjudged(prepared.every_task, config, resumed))
    prepared = _drop_unverifiable(prepared, config, bad_rows)
    prepared = replace(prepared, tasks=drop_unusable_queries(prepared.tasks, prepared.held_out, config, resumed))
    if config.generation.tell_language:
        prepared = prepared.with_each(lambda task: add_language_hint(task, languages, config.generation.system_prompt))

    # Keep evaluation data out of training. A resumed run keeps the prompts that it began with.
    skips_leak_checks = demo is not None or config.train_on_evaluation_data
    if not skips_leak_checks and not prepared.matches_stored_tasks(stored_identity):
        prepared = _drop_leaks(prepared, stored_identity)
    if not prepared.matches_stored_tasks(stored_identity):
        if not skips_leak_checks:
            prepared = replace(prepared, tasks=drop_benchmark_tasks(prepared.tasks, config.prompts))
        prepared = prepared.with_each(name_function)
    if not (skips_leak_checks or stored_split):
        split["unused"] = sorted({*split["unused"], *find_unused(split, prepared.tasks)})
    add_missing_groups(split, prepared.validation, prepared.held_out)

    if not prepared.training:
        raise BadInput("every prompt is held out, so none is left to train on; lower evaluation.validation_share")
    total = len(prepared.tasks)
    size = config.raft.prompts_per_update
    if isinstance(size, int) and size > total:
        raise BadInput(f"raft.prompts_per_update is {size}, but there are {total} prompts: lower it, or set it to all")

    # What the model is shown, and whether it fits.
    config = decide_form(config, start, any(task.place for task in prepared.every_task))
    prepared = prepared.with_groups(lambda group: apply_form(group, config))
    forms = [task.form if task.place else None for task in prepared.every_task]
    first_prompt = check_lengths(config, start.base_dir, prepared.every_task, forms)

    held_out_tasks = [
        task for members in (prepared.validation, *prepared.test_sets.values()) for task in members.values()
    ]
    max_tokens = first_prompt.longest_tokens + config.generation.max_new_tokens
    replay_rows = read_replay_rows(config, held_out_tasks)
    replay = make_replay_examples(config, replay_rows, start.base_dir, max_tokens)
    prepared = replace(prepared, references=collect_references(config, start, prepared.training), replay=replay)
    as_read = _sort_by_role(prepared, Tasks(demo, tasks, held_out), replay_rows)
    return replace(prepared, first_prompt=first_prompt, project_form=config.generation.project_form, as_read=as_read)


def _sort_by_role(prepared: PreparedRun, as_read: Tasks, replay_rows: Sequence[SftRow]) -> dict[Role, list[Task]]:
    _, tasks, held_out = as_read
    drawn_set = TEST_SET if prepared.split["test"] else None
    held_out = {name: members if name == drawn_set else drop_ids(members) for name, members in held_out.items()}
    _, validation = separate_validation(prepared.split, tasks, held_out)
    return {
        "training": [*(tasks[id_] for id_ in prepared.training), *map(convert_row, replay_rows)],
        "validation": list(validation.values()),
        "test": [task for name in prepared.test_sets for task in held_out[name].values()],
    }


def _find_unjudged(tasks: Sequence[Task], config: RaftConfig, resumed: Path) -> dict[str, str]:
    """Return id → reason for the tasks of a resumed run that its own judge accepted, and that a stricter one refuses.

    They stay in the run, whose split and cycles are made of their ids. Their verdicts are `unknown`.
    """
    statistics = RunFolder.read(resumed).statistics
    has_new_judge = "judge" in find_changed_scoring(config, get_provenance(statistics))
    accepted_before = StoredTasks(RunFolder.read(resumed)).ids if has_new_judge else statistics["run"]["unjudged"]
    suspects = [task for task in tasks if task.id in accepted_before]
    if not suspects:
        return {}

    verifier = get_verifier(config.verifier.type, **build_verifier_arguments(config))
    unjudged = find_refused(verifier, suspects, BadRows(skip=True))
    if len(unjudged) == len(tasks):
        return {}  # nothing is left to go on with, so the usual check refuses them
    if unjudged:
        log.warning("neither trained on nor counted any more: %s", format_reasons(unjudged))
    return unjudged


def _drop_unverifiable(prepared: PreparedRun, config: RaftConfig, bad: BadRows) -> PreparedRun:
    """Check that this machine can verify the tasks. Those it cannot are refused, or dropped if the config says so."""
    unreadable = dict(bad.reasons)
    arguments = build_verifier_arguments(config)
    tasks = [task for task in prepared.every_task if task.id not in prepared.unjudged]
    left_out = check_ready(config.verifier.type, arguments, tasks, config.verifier.drop_untrusted, bad)

    untrusted = {id_: reason for id_, reason in left_out.items() if f"task {id_}" not in bad.reasons}
    if untrusted:
        log.warning("left out because of verifier.drop_untrusted: %s", format_reasons(untrusted))
    return prepared.without_tasks(unreadable | left_out) if left_out or unreadable else prepared


def _read_split(folder: Path | None) -> Split | None:
    """Read the stored split: a resumed run keeps its own, and a control run uses the real run's."""
    run = RunFolder.read(folder).statistics["run"] if folder else None
    return run["split"] if run and run["identity"] else None


def _drop_leaks(prepared: PreparedRun, stored_identity: Mapping[str, Any]) -> PreparedRun:
    """Drop near-duplicates of held-out prompts. A run that began when boilerplate counted as a leak keeps that rule."""

    def matches_stored(run: PreparedRun) -> bool:
        non_benchmark = {id_: task for id_, task in run.tasks.items() if not task.origin.is_measured}
        finished = replace(run, tasks=non_benchmark).with_each(name_function)
        return run.matches_stored_tasks(stored_identity) or finished.matches_stored_tasks(stored_identity)

    current_rule = replace(prepared, tasks=drop_leaks(prepared.tasks, prepared.held_out))
    if "prompts_digest" not in stored_identity or matches_stored(current_rule):
        return current_rule
    former_rule = replace(prepared, tasks=drop_leaks(prepared.tasks, prepared.held_out, skips_boilerplate=False))
    return former_rule if matches_stored(former_rule) else current_rule


def drop_unusable_queries(
    tasks: dict[str, Task], held_out: Mapping[str, Mapping[str, Task]], config: RaftConfig, resumed: Path | None
) -> dict[str, Task]:
    """Return the prompts without SQL tasks whose reference fails, or that any empty result would pass.

    Such held-out tasks only get a warning, so that results stay comparable with published ones.

    Args:
        resumed: the folder of a resumed run. It keeps the tasks that it began with, because which tasks are usable
            depends on the database copies of the release that started it.

    Raises:
        BadInput: no prompt is left.
    """
    all_tasks = (task for group in (tasks, *held_out.values()) for task in group.values())
    has_sql_tasks = any(task.database for task in all_tasks)
    if is_custom(config.verifier.type) or not has_sql_tasks:
        return tasks

    initial_ids: set[str] = set()
    if resumed:
        excerpts = RunFolder.read(resumed).find_rows(EXCERPTS_FILE).read()
        initial_ids = {row["id"] for row in excerpts if not row["held_out"]}
    copies = config.verifier.args.get("copies", True) and not initial_ids
    verifier = SqlVerifier(copies=copies, memory_mb=config.limits.memory_mb, allow_weak=config.allow_weak)
    if initial_ids:
        dropped = verifier.find_unusable([task for id_, task in tasks.items() if id_ not in initial_ids])
        return {id_: task for id_, task in tasks.items() if id_ not in dropped}

    usable = verifier.drop_unusable([*tasks.values()], config.prompts)
    for name, group in held_out.items():
        if unusable := verifier.find_unusable([*group.values()]):
            log.warning(
                "in the held-out set %s, these tasks have unusable reference queries: %s",
                name,
                format_reasons(unusable),
            )
    return {task.id: task for task in usable}
