"""Reads and checks a RAFT run's inputs and tools, and returns them as a `PreparedRun`."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.data.history import Role, convert_row
from haloforge.data.solutions import report_twins
from haloforge.demo.folder import DemoFolder, DemoStart
from haloforge.evaluation.verifier_settings import build_verifier_arguments, list_verifier_languages
from haloforge.hardware.packages import RUN_PACKAGES, require_packages
from haloforge.jobs.preparation.ancestors import read_history
from haloforge.jobs.preparation.baselines import prepare_baselines
from haloforge.jobs.preparation.commits import pin_data_sets
from haloforge.jobs.preparation.initial_tasks import InitialTasks
from haloforge.jobs.preparation.lengths import check_lengths, fit_answer_length
from haloforge.jobs.preparation.memory import require_raft_memory
from haloforge.jobs.preparation.own_verifier import try_own_verifier
from haloforge.jobs.preparation.prepared_run import PreparedRun
from haloforge.jobs.preparation.references import collect_references
from haloforge.jobs.preparation.replay import make_replay_examples, read_replay_rows
from haloforge.jobs.preparation.run_store import digest_sources, read_inputs
from haloforge.jobs.preparation.split import (
    add_missing_groups,
    drop_ids,
    find_unused,
    separate_validation,
)
from haloforge.jobs.preparation.start import (
    find_resumed_start,
    find_start,
    require_method,
    use_trained_prompt_format,
    warn_of_limits,
)
from haloforge.jobs.preparation.tasks import (
    Tasks,
    choose_tasks,
    find_demo,
    make_bad_rows,
    read_all_tasks,
    restore_ids,
)
from haloforge.jobs.preparation.tools import offer_tools, require_tool_format, use_environment_reward
from haloforge.jobs.preparation.unfit_tasks import Earlier, drop_unfit_tasks
from haloforge.judge.api.importers import FieldReport
from haloforge.judge.api.tasks import (
    BadRows,
    SftRow,
    add_language_hint,
    finish_prompt,
    get_form,
    get_kind,
    name_function,
)
from haloforge.judge.api.verifiers import check_ready, find_refused, format_reasons, get_verifier, is_custom
from haloforge.model.checkpoint import StartPoint
from haloforge.model.project_form import apply_form, decide_form, set_form
from haloforge.model.prompt_format import read_prompt_format
from haloforge.run.folders.run import TEST_SET, VALIDATION_SET, RunFolder
from haloforge.run.folders.statistics import RunRecord, get_provenance, make_statistics
from haloforge.run.objectives import find_objective
from haloforge.run.provenance import find_changed_scoring
from haloforge.run.reports.tracking import require_trackers
from haloforge.trainer.targets import check_lora_settings

log = logging.getLogger("haloforge")


def check_run(config: RaftConfig, stored_identity: Mapping[str, Any] | None = None) -> tuple[RaftConfig, PreparedRun]:
    """Prepare a run and check that it fits this machine. The returned config has answer length and form resolved."""
    require_trackers(config)
    find_objective(config.raft)
    config = pin_data_sets(config, bool(stored_identity))
    if not stored_identity:  # a resumed run has stored both
        config = use_trained_prompt_format(fit_answer_length(config))
    config = use_environment_reward(config)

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
            f"{' and '.join(missing)} missing: set them in the config or with --model / --checkpoint and --tasks. "
            f"The other settings are verifier {config.verifier.type}, cycles {config.cycles_without_deadline}, "
            f"output {config.output_dir}, lr_decay {config.raft.lr_decay}"
        )
    assert config.prompts is not None

    output = paths.resolve_output(config.output_dir)
    resumed = RunFolder.read(output) if stored_identity else None
    demo = find_demo(config, stored_identity)

    # The tasks: those that the run has stored, unless their sources have changed.
    sources = digest_sources(config)
    stored = read_inputs(output, config, sources) if resumed else None
    if resumed and stored:
        as_read = Tasks(demo, stored.tasks, stored.held_out)
        split = resumed.statistics["run"]["split"]
        prepared = replace(_begin(config, demo, resumed), tasks=stored.tasks, held_out=stored.held_out, split=split)
        prepared = _check_tasks(prepared, config, make_bad_rows(config), resumed)
    else:
        prepared, as_read = _import_tasks(config, demo, resumed)
        prepared = replace(prepared, imported_from=sources)
    start = prepared.start

    if not prepared.training:
        raise BadInput("every prompt is held out, so none is left to train on; lower evaluation.validation_share")
    total = len(prepared.tasks)
    size = config.raft.prompts_per_update
    if isinstance(size, int) and size > total:
        raise BadInput(f"raft.prompts_per_update is {size}, but there are {total} prompts: lower it, or set it to all")

    # What the model is shown, and whether it fits.
    config = decide_form(config, start, any(get_kind(task).has_forms for task in prepared.every_task))
    prepared = prepared.with_groups(lambda group: apply_form(group, config))
    forms = [get_form(task) if get_kind(task).has_forms else None for task in prepared.every_task]
    first_prompt = check_lengths(config, start.base_dir, prepared.every_task, forms)

    held_out_tasks = [
        task for members in (prepared.validation, *prepared.test_sets.values()) for task in members.values()
    ]
    max_tokens = first_prompt.longest_tokens + config.generation.max_new_tokens
    replay_rows = stored.replay_rows if stored else read_replay_rows(config, held_out_tasks, prepared.hidden_fields)
    prepared = replace(
        prepared,
        first_prompt=first_prompt,
        project_form=config.generation.project_form,
        replay_rows=replay_rows,
        replay=make_replay_examples(config, replay_rows, start.base_dir, max_tokens),
        references=collect_references(config, start, prepared.training, stored.teacher_answers if stored else ()),
        as_read=_sort_by_role(prepared, as_read, replay_rows),
    )
    return replace(prepared, baselines=prepare_baselines(config, prepared, sources, resumed))


def _begin(config: RaftConfig, demo: DemoFolder | None, resumed: RunFolder | None) -> PreparedRun:
    """Find and check the starting model, and return a run that has no tasks yet."""
    start = find_resumed_start(config, demo, resumed) if resumed else find_start(config, demo)
    history = read_history(start, resumed.path if resumed else None)
    start = start.with_permanent_folders()
    check_lora_settings(config, start)
    require_method(config, start)
    warn_of_limits(config, start)

    languages = list_verifier_languages(config)
    output = paths.resolve_output(config.output_dir)
    return PreparedRun(output, {}, {}, start, _find_real_run(config), languages=languages, history=history)


def _find_real_run(config: RaftConfig) -> Path | None:
    return paths.find_input(config.raft.control_of, "run") if config.raft.control_of else None


def _import_tasks(config: RaftConfig, demo: DemoFolder | None, resumed: RunFolder | None) -> tuple[PreparedRun, Tasks]:
    """Import, split and check the tasks. Also return them as they were read."""
    # A resumed run keeps its own split and form of prompts, and a control run takes those of the real run.
    real_run = _find_real_run(config)
    leader = resumed or (RunFolder.read(real_run) if real_run else None)
    record = leader.statistics["run"] if leader else make_statistics()["run"]
    stored_split = record["split"] if record["identity"] else None

    prepared = _begin(config, demo, resumed)
    hidden = _choose_hidden_fields(config, prepared.start, record)
    bad_rows = make_bad_rows(config)
    fields = FieldReport()
    all_tasks = read_all_tasks(config, record["identity"] if resumed else {}, bad_rows, hidden, fields)
    initial = InitialTasks(resumed) if resumed else None
    if initial:
        all_tasks = restore_ids(all_tasks, initial)

    as_read, split = choose_tasks(config, all_tasks, stored_split, prepared.history, hidden)
    prepared = replace(prepared, tasks=as_read.tasks, held_out=as_read.held_out, split=split)
    unworded = _check_tasks(replace(prepared, hidden_fields=hidden, fields=fields), config, bad_rows, resumed)
    if resumed and unworded.matches_stored_tasks(record["identity"]):
        prepared = unworded
    else:
        prepared = unworded.with_each(partial(_word_prompt, unworded, config.generation.system_prompt, initial))

    # A resumed run whose tasks are exactly those that it began with has nothing to leave out.
    checks_leaks = demo is None and not config.train_on_evaluation_data
    if not (resumed and prepared.matches_stored_tasks(record["identity"])):
        earlier = (
            Earlier(initial.own_ids, not initial.have_prompts_of(prepared.every_task), record) if initial else None
        )
        fit = drop_unfit_tasks(unworded.tasks, unworded.held_out, config, checks_leaks, earlier)
        dropped = sorted(prepared.tasks.keys() - fit.keys())
        prepared = replace(prepared, tasks={id_: prepared.tasks[id_] for id_ in fit}, dropped=dropped)

    if checks_leaks and not stored_split:
        split["unused"] = sorted(
            {*split["unused"], *find_unused(split, {id_: name_function(unworded.tasks[id_]) for id_ in prepared.tasks})}
        )
    add_missing_groups(split, prepared.validation, prepared.held_out)
    if demo is None and not stored_split:
        sets = {VALIDATION_SET: prepared.validation, **prepared.test_sets}
        report_twins(prepared.training.values(), {name: members.values() for name, members in sets.items()})
    return prepared, as_read


def _choose_hidden_fields(config: RaftConfig, start: StartPoint, record: RunRecord) -> list[str]:
    """Return what the prompts leave out: as in the run that `record` is of, or else as the model was trained."""
    if record["identity"]:
        hidden = set(record["hidden_fields"])
    elif isinstance(start, DemoStart):
        hidden = {"language"}
    else:
        hidden = set(read_prompt_format(start).hidden)

    if config.generation.tell_language != "auto":
        hidden = hidden - {"language"} if config.generation.tell_language else hidden | {"language"}
    return sorted(hidden)


def _word_prompt(run: PreparedRun, system_prompt: str | None, initial: InitialTasks | None, task: Task) -> Task:
    """Add the language and the function that the answer must have. A resumed run keeps the wording that it had."""
    finished = finish_prompt(task, run.languages, system_prompt, run.hidden_fields)
    if not initial or initial.has_prompt_of(finished):
        return finished

    hinted = add_language_hint(task, run.languages, system_prompt)
    return next(filter(initial.has_prompt_of, (task, hinted, name_function(hinted))), finished)


def _check_tasks(prepared: PreparedRun, config: RaftConfig, bad: BadRows, resumed: RunFolder | None) -> PreparedRun:
    """Offer the tasks today's tools, and leave out those that cannot be verified."""
    prepared = prepared.with_groups(partial(offer_tools, config))
    require_tool_format(config, prepared.start.base_dir, prepared.every_task)
    if resumed and not is_custom(config.verifier.type):
        prepared = replace(prepared, unjudged=_find_unjudged(prepared.every_task, config, resumed))
    return _drop_unverifiable(prepared, config, bad)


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


def _find_unjudged(tasks: Sequence[Task], config: RaftConfig, resumed: RunFolder) -> dict[str, str]:
    """Return id → reason for the tasks of a resumed run that its own judge accepted, and that a stricter one refuses.

    They stay in the run, whose split and cycles are made of their ids. Their verdicts are `unknown`.
    """
    statistics = resumed.statistics
    has_new_judge = "judge" in find_changed_scoring(config, get_provenance(statistics))
    accepted_before = InitialTasks(resumed).ids if has_new_judge else statistics["run"]["unjudged"]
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
