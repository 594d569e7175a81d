"""Sets the trained model beside the starting model with a better prompt (run/loop/baselines.py), in sentences."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Mapping
from statistics import fmean

from haloforge.page.findings import Side
from haloforge.page.samples import SampleIndex
from haloforge.page.tasks import name_group
from haloforge.run.folders.statistics import (
    BaselineName,
    BaselineRecord,
    Checkpoint,
    Statistics,
    find_test_figures,
    get_best,
    has_reward_function,
    is_scoring_again,
)
from haloforge.run.reports.advice import FEW_HELD_OUT
from haloforge.run.reports.tables import format_gain
from haloforge.stats.comparison import Comparison, compare_outcomes
from haloforge.stats.outcomes import Outcome, make_outcomes

Outcomes = Mapping[str, Outcome]

BASE = "starting model"
TRAINED = "trained model"
LABELS: dict[BaselineName, str] = {"docs": "with the nearest docs", "examples": "with the nearest solved examples"}
_NOT_TRIED: dict[BaselineName, str] = {
    "docs": "Docs in the prompt were not tried: name them with --docs PATH, in a run or in `haloforge benchmark run`.",
    "examples": "Solved examples in the prompt were not tried: give the training tasks a `reference`.",
}
_USAGE: dict[BaselineName, str] = {
    "docs": "put the nearest sections into the system prompt, as `haloforge benchmark run --docs PATH` does",
    "examples": "put the nearest solved tasks before a request, as `haloforge benchmark run --few-shot FILE` does",
}


def describe_baselines(statistics: Statistics, samples: SampleIndex) -> list[str]:
    """Return the lines on the prompts and on the new tasks. There are none unless the run is on a library."""
    record = statistics["run"].get("baselines")
    if record is None or is_scoring_again(statistics):
        return []
    base = _collect_outcomes(statistics, samples, Checkpoint(0))
    if not base:
        return []

    groups: dict[str, Hashable] = {id_: outcome.group for id_, outcome in base.items()}
    prompts = {name: make_outcomes(record["scores"][name], groups) for name in LABELS if record["scores"].get(name)}
    best = get_best(statistics)
    is_tested = best.cycle and "eval" in find_test_figures(statistics, best)
    trained = _collect_outcomes(statistics, samples, best) if is_tested else {}

    models = {BASE: base, **{LABELS[name]: outcomes for name, outcomes in prompts.items()}, TRAINED: trained}
    is_scored = has_reward_function(statistics)
    lines = []
    if prompts:
        lines.append(f"Prompt or training: {_list_scores(models, base.keys(), is_scored)}.")
        lines += _compare_with_better(prompts, trained)
    lines += _describe_new_tasks(record, models, is_scored)

    for name, label in LABELS.items():
        if name not in record["prompts"]:
            lines.append(_NOT_TRIED[name])
        elif name in record["scores"] and len(record["scores"][name]) < len(base):
            answered = len(record["scores"][name])
            lines.append(
                f"Only {answered} of the {len(base)} test tasks were measured {label}, for lack of time or verdicts."
            )
    return lines


def _collect_outcomes(statistics: Statistics, samples: SampleIndex, checkpoint: Checkpoint) -> dict[str, Outcome]:
    """Return a checkpoint's greedy outcome on each test task, or none if their files are damaged."""
    side = Side(statistics, samples, checkpoint, "")
    if side.describe_damage():
        return {}

    selecting_set = statistics["run"]["split"]["validation_set"]
    selecting_group = selecting_set and name_group(selecting_set)
    greedy = {
        key: sample for key, sample in side.find_greedy().items() if side.get_task(sample).group != selecting_group
    }
    return {id_: outcome for (id_, _), outcome in side.collect_outcomes(greedy, side.find_floor()).items()}


def _list_scores(models: Mapping[str, Outcomes], ids: Collection[str], is_scored: bool) -> str:
    parts = []
    for label, outcomes in models.items():
        scores = [outcomes[id_].score for id_ in ids if id_ in outcomes]
        if scores and is_scored:
            parts.append(f"{label} {fmean(scores):.3f} on {len(scores)}")
        elif scores:
            parts.append(f"{label} {sum(scores):.0f} of {len(scores)} ({fmean(scores):.0%})")
    return "; ".join(parts)


def _compare_with_better(prompts: Mapping[BaselineName, Outcomes], trained: Outcomes) -> list[str]:
    """Test the trained model against the prompt that it leads by less. Each is paired on the tasks that it has."""
    comparisons = {name: paired for name in prompts if (paired := compare_outcomes(prompts[name], trained))}
    if not comparisons:
        return []

    # The time limit may have left one prompt a handful of tasks, on which anything can happen.
    telling = [name for name, paired in comparisons.items() if paired.tasks >= FEW_HELD_OUT] or list(comparisons)
    name = min(telling, key=lambda name: comparisons[name].gain.mean)
    return [judge_against_prompt(name, comparisons[name])]


def judge_against_prompt(name: BaselineName, paired: Comparison[str]) -> str:
    """Say whether training beats a prompt, and otherwise how to use that. The trained model is the pair's second."""
    rival = f"the starting model {LABELS[name]}"
    figures = f"gain of training {format_gain(paired.gain.mean, paired.interval)}; {paired.describe_test()}"

    if paired.is_better:
        return f"Training beats the better prompt, {rival}: {figures}."
    if paired.gain.is_significant:
        verdict = "A prompt is better than training"
    elif paired.tasks < FEW_HELD_OUT:
        verdict = "Too few tasks to tell training from a prompt"
    else:
        verdict = "A prompt is as good as training, as far as these tasks show"
    return f"{verdict}: against {rival}, {figures}. To use that prompt, {_USAGE[name]}."


def _describe_new_tasks(record: BaselineRecord, models: Mapping[str, Outcomes], is_scored: bool) -> list[str]:
    has_twin = {id_: is_twin for id_, is_twin in record["has_twin"].items() if id_ in models[BASE]}
    new_ids = [id_ for id_, is_twin in has_twin.items() if not is_twin]
    if not has_twin:
        return ["The test tasks have no solutions, so it is unknown which of them repeat a training solution."]
    if not new_ids:
        return ["Every test task's solution equals a training solution but for names, so none shows a new skill."]
    return [
        f"On the {len(new_ids)} test tasks whose solution equals no training solution but for names: "
        f"{_list_scores(models, new_ids, is_scored)}."
    ]
