"""Resolves the model to export from a path or a hub id. For a run, also finds its held-out tasks and solve rate."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Hashable, Iterable, Mapping
from contextlib import chdir, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile
from haloforge.core.records import Task, VerifiedSample
from haloforge.core.sealing import unseal_secrets
from haloforge.data.grouping import take_with_groups
from haloforge.evaluation.abstention import read_floor, settle_abstentions
from haloforge.evaluation.rows import RolloutRows
from haloforge.evaluation.verified import collect_outcomes
from haloforge.evaluation.verifier_settings import list_verifier_languages
from haloforge.jobs.preparation.lengths import fit_to_context
from haloforge.jobs.preparation.run_store import read_held_out
from haloforge.jobs.preparation.runtimes import inherit_runtimes
from haloforge.jobs.preparation.tasks import read_tasks_for
from haloforge.jobs.preparation.tools import offer_tools
from haloforge.judge.api.tasks import finish_prompt, get_kind
from haloforge.model.checkpoint import StartPoint, find_model, resolve_start_point
from haloforge.model.metadata import read_json_object
from haloforge.model.project_form import apply_form, decide_form
from haloforge.model.prompt_format import inherit_prompt_format, read_prompt_format, was_trained
from haloforge.run.folders.output import CONFIG_FILE
from haloforge.run.folders.run import STATISTICS_FILE, VALIDATION_SET, RunFolder
from haloforge.run.folders.sft import STATISTICS
from haloforge.run.folders.statistics import Checkpoint, get_provenance
from haloforge.run.provenance import find_changed_scoring
from haloforge.run.reports.status import read_status
from haloforge.stats.interval import estimate_mean
from haloforge.stats.outcomes import Outcome

log = logging.getLogger("haloforge")

_ListRows = Callable[[Checkpoint], list[RowFile]]
"""Returns the files of a checkpoint's samples and verdicts."""


@dataclass(frozen=True)
class ExportSource:
    start: StartPoint
    name: str
    """The name used in file names and in the model card."""
    config: RaftConfig = field(default_factory=RaftConfig)
    """Only the blocks `model`, `generation`, `verifier`, `languages` and `limits` are used."""
    tasks: Mapping[str, Task] = field(default_factory=dict)
    """The exported model is measured with these tasks, if there are any."""
    greedy: float | None = None
    """The trained model's greedy solve rate on `tasks` before the export, if it is known."""
    run: RunFolder | None = None
    groups: Mapping[str, Hashable] = field(default_factory=dict)
    """The groups of related tasks, by id."""
    outcomes: Mapping[str, Outcome] = field(default_factory=dict)
    """The trained model's outcomes before the export, if the tasks are its run's."""
    floor: float | None = None
    """With those outcomes, the reward that the run counts for an abstention."""
    baseline: float | None = None
    """The solve rate on `tasks` before training, if it is known."""
    validation: ExportSource | None = None
    """The same model with its run's validation tasks, which may be none. None if the tasks are not a run's."""
    has_tools: bool = False
    """Whether the model answers with the tools of `config`, as it does on its run's tasks."""
    working_folder: Path = Path()
    """The folder to which the relative paths in `config` refer."""

    @property
    def has_learnt_conversations(self) -> bool:
        """False for a published model, and for one that was trained to continue texts or to fill in the middle."""
        if self.config.generation.project_form == "infill":
            return False
        return was_trained(self.start) and not read_prompt_format(self.start).texts_only

    @property
    def trained_for(self) -> str | None:
        """The quantisation type that SFT trained this adapter for (`training.quantize`), if any."""
        if not self.start.adapter_dir:
            return None
        file = Path(self.start.adapter_dir).resolve().with_name(STATISTICS)
        identity = read_json_object(file).get("run", {}).get("identity", {})
        kind: str | None = identity.get("training", {}).get("quantize")
        return kind


def find_source(name: str, prompts: str | None, max_tasks: int, config: RaftConfig | None = None) -> ExportSource:
    """Resolve a run folder, a model or adapter folder, or a hub id to the model to export.

    Args:
        prompts: the tasks to evaluate the export on. None: the run's held-out tasks.
        max_tasks: the maximum number of tasks to use.
        config: the prompt and verifier settings, if `name` is not a run folder.

    Raises:
        BadInput: the model or the task file does not exist.
    """
    config = config or RaftConfig()
    folder = Path(name)
    with suppress(BadInput):  # it may be a hub id
        folder = paths.find_input(name, "model")
    if (folder / STATISTICS_FILE).is_file():
        return _decide_form(_read_run(folder, prompts, max_tasks, config))

    start = resolve_start_point(find_model(name), other_base=config.model.base)
    config = inherit_runtimes(inherit_prompt_format(config, start), [name])
    tasks, groups = _read_named_tasks(config, start, prompts, max_tasks) if prompts else ({}, {})
    config = fit_to_context(config, start.base_dir) if tasks else config
    return _decide_form(ExportSource(start, folder.name or "model", config, tasks, groups=groups))


def _decide_form(source: ExportSource) -> ExportSource:
    config = decide_form(source.config, source.start, any(get_kind(task).has_forms for task in source.tasks.values()))
    validation = source.validation and _decide_form(source.validation)
    return replace(source, config=config, tasks=apply_form(source.tasks, config), validation=validation)


def _read_run(folder: Path, prompts: str | None, max_tasks: int, typed: RaftConfig) -> ExportSource:
    run = RunFolder.read(folder)
    if run.statistics.get("best_cycle") is None:
        raise BadInput(f"{folder} has no trained model yet: no cycle has come to its end")

    stored_config = run.read_config()
    try:
        stored_config = unseal_secrets(stored_config)
    except BadInput as e:
        log.warning("%s in %s, if the verifier needs it to measure the export", e, CONFIG_FILE)

    # The config's relative paths refer to the folder in which the run was started.
    launch_folder = Path(read_status(folder, count_rows=False).launch.folder)
    working_folder = launch_folder if launch_folder.is_dir() else Path()
    with chdir(working_folder):
        config = RaftConfig.model_validate(stored_config or {})
    # A tool or an environment may have moved.
    python = typed.verifier.python or config.verifier.python
    config = config.with_values({"languages": config.languages | typed.languages, "verifier.python": python})

    start = resolve_start_point(folder / "final_model", other_base=typed.model.base)
    source = ExportSource(start, folder.name, config, run=run)

    if prompts:
        tasks, groups = _read_named_tasks(config, start, prompts, max_tasks)
        return replace(source, tasks=tasks, groups=groups)
    if not max_tasks:
        return source

    source = replace(source, working_folder=working_folder, has_tools=config.episodes.has_tools)
    try:
        with chdir(source.working_folder):
            validation_tasks, held_out = read_held_out(config, run)
            changes = find_changed_scoring(config, get_provenance(run.statistics))
    except BadInput as e:
        raise BadInput(f"{e}. The run's tasks measure the export: name others with --tasks, or add --no-check") from e
    split = run.statistics["run"]["split"]
    if changes:
        log.warning("the export is not compared with the run's scores, because %s since the run", changes.describe())

    def add_tasks(set_name: str, members: Mapping[str, Task], list_rows: _ListRows) -> ExportSource:
        with chdir(source.working_folder):
            # Tasks that had to be imported again are not worded yet.
            worded = _word_prompts(config, list(members.values())[:max_tasks], run.statistics["run"]["hidden_fields"])
            tasks = offer_tools(config, {task.id: task for task in worded})
        with_tasks = replace(source, tasks=tasks, groups=split["groups"].get(set_name, {}))
        return with_tasks if changes else _add_scores(with_tasks, run.best, list_rows)

    validation = add_tasks(split["validation_set"] or VALIDATION_SET, validation_tasks, run.validation_rows)
    if held_out:
        set_name = next(iter(held_out))
        source = add_tasks(set_name, held_out[set_name], run.evaluation_rows)
    return replace(source, validation=validation)


def _add_scores(source: ExportSource, selected: Checkpoint, list_rows: _ListRows) -> ExportSource:
    """Add the run's scores of the selected checkpoint and of the base model.

    Only the tasks that the selected checkpoint answered are kept, so that all rates cover the same tasks.
    """
    _, start_verdicts = list_rows(Checkpoint(0))
    floor = read_floor(start_verdicts)

    def read_answers(checkpoint: Checkpoint, tasks: Mapping[str, Task]) -> list[VerifiedSample]:
        answers = RolloutRows(*list_rows(checkpoint)).select()
        greedy = [answer for answer in answers if answer.sample.temperature == 0 and answer.sample.prompt_id in tasks]
        return settle_abstentions(greedy, tasks, floor)

    verified = read_answers(selected, source.tasks)
    answered_ids = {answer.sample.prompt_id for answer in verified}
    tasks = {id_: task for id_, task in source.tasks.items() if id_ in answered_ids}

    outcomes = collect_outcomes(verified, tasks, source.groups)
    start_outcomes = collect_outcomes(read_answers(Checkpoint(0), tasks), tasks, source.groups)
    greedy = estimate_mean(outcomes.values()).mean if outcomes else None
    baseline = estimate_mean(start_outcomes.values()).mean if start_outcomes else None
    return replace(source, tasks=tasks, greedy=greedy, baseline=baseline, outcomes=outcomes, floor=floor)


def _read_named_tasks(
    config: RaftConfig, start: StartPoint, name: str, max_tasks: int
) -> tuple[dict[str, Task], dict[str, str]]:
    """Return the first tasks of a source, worded as the model was trained, and their groups."""
    tasks = read_tasks_for(config, name, limit=max_tasks or 1)
    return take_with_groups(_word_prompts(config, tasks.values(), read_prompt_format(start).hidden), max_tasks)


def _word_prompts(config: RaftConfig, tasks: Iterable[Task], hidden: Collection[str]) -> list[Task]:
    languages = list_verifier_languages(config)
    return [finish_prompt(task, languages, config.generation.system_prompt, hidden) for task in tasks]


def choose_output_folder(typed: str | None, name: str, form: str) -> Path:
    """Return the output folder. Raises BadInput if it is a file or is not empty."""
    folder = paths.resolve_output(typed or f"exports/{name}-{form}")
    if folder.is_file():
        raise BadInput(f"{folder} is a file: name a folder with --output")
    if folder.exists() and any(folder.iterdir()):
        raise BadInput(f"{folder} is not empty: choose another --output")
    return folder
