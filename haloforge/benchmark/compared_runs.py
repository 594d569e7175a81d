"""Reads a run folder as a benchmark result: the stored verdicts of the model that it delivers, on its test tasks.

Nothing is generated or verified, and the run's sources of tasks are not needed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from haloforge.benchmark import figures
from haloforge.benchmark.definition import digest_tasks
from haloforge.benchmark.results import Result
from haloforge.core.errors import BadInput
from haloforge.core.paths import format_path
from haloforge.core.records import REWARD_KIND, Task, VerifiedSample
from haloforge.core.secrecy import hide_secrets
from haloforge.evaluation.rows import RolloutRows
from haloforge.jobs.preparation.run_store import read_stored_tasks
from haloforge.judge.api.provenance import digest_values
from haloforge.run.folders.damage import find_damage
from haloforge.run.folders.run import RunFolder, VerdictsName, parse_sample_id
from haloforge.run.folders.statistics import get_provenance, has_reward_function, list_selecting_tasks
from haloforge.run.metrics import summarise_episodes
from haloforge.run.reports.likeness import select_test_settings
from haloforge.run.reports.report import explain_untested
from haloforge.run.reports.status import require_run_folder
from haloforge.run.reports.wording import COMPILE, word_tests

SAMPLING_TEMPERATURE = 1.0
"""A run measures pass@1 at this temperature. Only its starting model may have answers at others."""


def read_run_result(folder: Path) -> Result:
    """Return the result of a run's `final_model`. Raises BadInput if this is no run, or that model is not tested."""
    require_run_folder(folder)
    run = RunFolder.read(folder)
    if reason := explain_untested(run.statistics):
        raise BadInput(f"{format_path(folder)} {reason}; `haloforge benchmark run --model` can measure it")
    tested = VerdictsName(run.best, "eval")
    if damage := find_damage(run, only=tested):
        raise BadInput(f"{damage[tested]}; restore it, or measure the model with `haloforge benchmark run --model`")

    answers = _read_test_answers(run)
    if not answers:
        raise BadInput(f"{format_path(folder)} has no verdicts on test tasks; validation tasks cannot rank its model")

    prompts = {row["prompt_id"]: row["prompt"] for row in run.evaluation_rows(run.best)[0].read()}
    stored = _find_test_tasks(run, answers)
    tasks = stored or {id_: _make_stand_in(run, id_, prompt) for id_, prompt in prompts.items()}

    settled, abstentions = figures.count_abstentions(answers, tasks)
    stored_groups = run.statistics["run"]["split"]["groups"].values()
    groups = {id_: str(number) for members in stored_groups for id_, number in members.items()}
    outcomes = figures.collect_task_outcomes(settled, tasks, groups)
    if not stored:
        outcomes = {id_: replace(outcome, tests="") for id_, outcome in outcomes.items()}
    samples = max((outcome.samples for outcome in outcomes.values()), default=0)

    provenance = get_provenance(run.statistics)
    result = {
        "model_path": format_path(folder),
        "delivers": run.best.moment,
        **figures.summarise_outcomes(outcomes, trained_on=(), ks=figures.choose_ks(None, samples)),
        "settings": _collect_settings(run, stored, samples),
        "provenance": provenance.to_json(),
        "reward_digest": provenance.reward.get("code"),
        "abstentions": abstentions,
        "episodes": summarise_episodes(answer.sample for answer in answers),
    }
    for id_, problem in result["problems"].items():
        problem["prompt"] = digest_values(prompts[id_])
    return result


def read_greedy_verdicts(folder: Path) -> Iterator[tuple[str, dict[str, Any]]]:
    """Yield the task's id and the verdict's row for each greedy held-out answer of a run's `final_model`."""
    run = RunFolder.read(folder)
    _, verdicts = run.evaluation_rows(run.best)
    for row in verdicts.read():
        task, index = parse_sample_id(row["id"], is_held_out=True)
        if index == "0":
            yield task, row


def _read_test_answers(run: RunFolder) -> list[VerifiedSample]:
    """Leave out the tasks that selected the model, which flatter it, and answers that only a starting model has."""
    selecting = list_selecting_tasks(run.statistics)
    return [
        answer
        for answer in RolloutRows(*run.evaluation_rows(run.best)).select()
        if answer.sample.prompt_id not in selecting
        and answer.sample.temperature in (0, SAMPLING_TEMPERATURE)
        and not answer.sample.bare_prompt_token_ids
    ]


def _find_test_tasks(run: RunFolder, answers: Sequence[VerifiedSample]) -> dict[str, Task]:
    """Return the tasks of these answers, or nothing if the folder does not store them all."""
    inputs = read_stored_tasks(run.path)
    ids = {answer.sample.prompt_id for answer in answers}
    sets = inputs.held_out.values() if inputs else ()
    tasks = {id_: task for members in sets for id_, task in members.items() if id_ in ids}
    return tasks if tasks.keys() == ids else {}


def _make_stand_in(run: RunFolder, id_: str, prompt: str) -> Task:
    """Return a task without tests whose verdicts count as the run has counted them."""
    if has_reward_function(run.statistics):
        return Task(id_, prompt, tests_kind=REWARD_KIND)
    return Task(id_, prompt, tests_kind="compile_only" if word_tests(run.statistics) == COMPILE else "stdio")


def _collect_settings(run: RunFolder, tasks: Mapping[str, Task], samples: int) -> dict[str, Any]:
    """Return those of a result's settings that the run has recorded."""
    settings = select_test_settings(run.read_config() or {})
    if tasks:
        settings["tasks"] = digest_tasks(tasks.values())
    if samples:
        settings["temperature"] = SAMPLING_TEMPERATURE
    return dict(hide_secrets(settings, ""))
