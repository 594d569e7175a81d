"""Prints the tables of arms, and the tasks that an arm lost. It reads verdicts, and makes none.

A recipe's score on a task is the mean over its seeds. So an interval allows for the choice of tasks, and not for the
choice of seeds: the solved tasks of each seed are shown beside it.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Callable, Sequence
from statistics import fmean
from typing import NamedTuple

from benchmarks.learning.forgetting.arms import ARMS, BASE, Arm
from benchmarks.learning.forgetting.folder import Folder, read_json
from benchmarks.learning.forgetting.requests import Request, list_measurements
from benchmarks.learning.forgetting.tasks import CHOOSING_SETS, FINAL_SETS, GENERAL_SETS
from benchmarks.learning.forgetting.verdicts import digest_answer, read_answers, read_statuses
from benchmarks.learning.studies import Scores, format_gain, print_table
from haloforge.core.records import PASSED, Task

RECIPES = tuple(dict.fromkeys(arm.recipe for arm in ARMS))
ABSENT = "–"
MIN_AGREEMENT = 0.95
"""Rounding changes only a few of the likeliest tokens. With less agreement, the engine served other weights."""


class Judged(NamedTuple):
    task: Task
    text: str
    status: str | None
    """None if the answer has no verdict yet."""


Pass = list[Judged]
"""One model's answer to each task of a set."""


class Results:
    def __init__(self, folder: Folder) -> None:
        self._folder = folder
        statuses = read_statuses(folder)
        self._passes: dict[tuple[str, str, bool], list[Pass]] = defaultdict(list)
        self.unjudged: list[str] = []
        """The requests that the tables leave out, because some of their answers have no verdict."""

        for arm in ARMS:
            for set_name, request in list_measurements(arm):
                if not request.is_answered(folder):
                    continue
                judged = read_pass(folder, set_name, request, statuses)
                if all(answer.status for answer in judged):
                    self._passes[arm.recipe, set_name, request.temperature > 0].append(judged)
                else:
                    self.unjudged.append(request.name)

    def get_passes(self, recipe: str, set_name: str, sampled: bool = False) -> list[Pass]:
        """Return a pass for each seed, or for each draw."""
        return self._passes[recipe, set_name, sampled]

    def pool_sets(self, recipe: str, set_names: Sequence[str], sampled: bool = False) -> Scores:
        """Return the scores on the tasks of all these sets, or none if a set is missing."""
        scores: dict[str, float] = {}
        for set_name in set_names:
            passes = self.get_passes(recipe, set_name, sampled)
            if not passes:
                return {}
            scores |= pool_scores(passes)
        return scores

    def read_figures(self, recipe: str, figure: str) -> list[float]:
        """Return a figure of each seed's training."""
        files = [self._folder.records / f"{arm.name}.json" for arm in ARMS if arm.recipe == recipe]
        records = [read_json(file) for file in files if file.exists()]
        return [record[figure] for record in records if figure in record]


def read_pass(folder: Folder, set_name: str, request: Request, statuses: dict[str, str]) -> Pass:
    answers = read_answers(folder, set_name, request)
    return [
        Judged(answer.task, answer.text, statuses.get(digest_answer(answer.task, answer.text))) for answer in answers
    ]


def pool_scores(passes: Sequence[Pass]) -> dict[str, float]:
    """Return the share of the passes that solve each task."""
    scores = {}
    for answers in zip(*passes, strict=True):
        scores[answers[0].task.id] = fmean(answer.status == PASSED for answer in answers)
    return scores


def print_report(folder: Folder, rival: str) -> None:
    """Print all tables. `rival` is the recipe with which the others are compared, beside the base."""
    results = Results(folder)
    print("\nGreedy answers: % solved (tasks solved by each seed). Drift is in nats per token.")
    print("Cost is in millions of passes of a token, forward or backward. The seconds are those on a shared device.")
    print_arms(results)

    columns = {name: [name] for name in CHOOSING_SETS} | {"mbpp and check": list(GENERAL_SETS)}
    for other in (BASE.recipe, rival):
        print(f"\nPoints gained over {other}, with paired 95% intervals")
        print_gains(results, other, columns)

    print("\nWhat changed in the greedy answers to mbpp and check, as a mean over the seeds")
    print_changes(results)
    print("\nSampled answers: % solved (tasks solved in each draw), and points gained on both sets")
    print_sampled(results, rival)
    print("\nThese sets choose nothing")
    print_final_sets(results, rival)

    for recipe in RECIPES:
        agreement = min(results.read_figures(recipe, "agreement"), default=1.0)
        if agreement < MIN_AGREEMENT:
            print(f"\nDo not trust {recipe}: its trainer agrees with only {agreement:.0%} of the engine's tokens.")
    if results.unjudged:
        print(f"\nLeft out, because verdicts are missing: {', '.join(results.unjudged)}")


def print_arms(results: Results) -> None:
    rows = {}
    for recipe in RECIPES:
        cells = [format_solved(results.get_passes(recipe, name)) for name in CHOOSING_SETS]
        millions = [count / 1e6 for count in results.read_figures(recipe, "token_passes")]
        cells.append(format_mean(results.read_figures(recipe, "drift"), ".4f"))
        cells.append(format_mean(millions, ".2f"))
        cells.append(format_mean(results.read_figures(recipe, "seconds"), ".0f"))
        rows[recipe] = cells
    print_rows([*CHOOSING_SETS, "KL drift", "cost", "seconds"], rows)


def print_gains(results: Results, other: str, columns: dict[str, list[str]]) -> None:
    rows = {}
    for recipe in RECIPES:
        rows[recipe] = [format_lead(results, recipe, other, set_names) for set_names in columns.values()]
    print_rows(list(columns), rows)


def print_sampled(results: Results, rival: str) -> None:
    rows = {}
    for recipe in RECIPES:
        cells = [format_solved(results.get_passes(recipe, name, sampled=True)) for name in GENERAL_SETS]
        cells += [format_lead(results, recipe, other, GENERAL_SETS, sampled=True) for other in (BASE.recipe, rival)]
        rows[recipe] = cells
    print_rows([*GENERAL_SETS, "over base", f"over {rival}"], rows)


def print_final_sets(results: Results, rival: str) -> None:
    head = []
    rows: dict[str, list[str]] = {recipe: [] for recipe in RECIPES}
    for name in FINAL_SETS:
        head += [name, "over base", f"over {rival}"]
        for recipe, cells in rows.items():
            cells.append(format_solved(results.get_passes(recipe, name)))
            cells += [format_lead(results, recipe, other, [name]) for other in (BASE.recipe, rival)]
    print_rows(head, rows)


def print_changes(results: Results) -> None:
    counts: dict[str, Callable[[Judged, Judged], bool]] = {
        "lost": is_lost,
        "won": lambda before, after: is_lost(after, before),
        "same text": lambda before, after: before.text == after.text,
        "with a comment": lambda _, after: bool(re.search(r"(?m)(^|\s)(#|//) ", after.text)),
        "import portion": lambda _, after: bool(re.search(r"(import|from) portion\b", after.text)),
        "left open": lambda _, after: after.text.count("```") % 2 == 1,
    }
    rows = {}
    for recipe in RECIPES:
        if not (results.pool_sets(recipe, GENERAL_SETS) and results.pool_sets(BASE.recipe, GENERAL_SETS)):
            continue

        totals = dict.fromkeys(counts, 0.0)
        for name in GENERAL_SETS:
            (base_pass,) = results.get_passes(BASE.recipe, name)
            passes = results.get_passes(recipe, name)
            for title, applies in counts.items():
                totals[title] += fmean(sum(map(applies, base_pass, answers)) for answers in passes)
        rows[recipe] = [f"{total:.0f}" for total in totals.values()]
    print_rows(list(counts), rows)


def print_rows(head: Sequence[str], rows: dict[str, list[str]]) -> None:
    filled = [[recipe, *cells] for recipe, cells in rows.items() if set(cells) != {ABSENT}]
    print_table(["arm", *head], filled)


def format_solved(passes: Sequence[Pass]) -> str:
    if not passes:
        return ABSENT
    solved = [sum(answer.status == PASSED for answer in answers) for answers in passes]
    return f"{100 * fmean(solved) / len(passes[0]):.1f} ({', '.join(map(str, solved))})"


def format_lead(results: Results, recipe: str, other: str, set_names: Sequence[str], sampled: bool = False) -> str:
    before = results.pool_sets(other, set_names, sampled)
    after = results.pool_sets(recipe, set_names, sampled)
    return format_gain(before, after) if before and after and recipe != other else ABSENT


def format_mean(values: Sequence[float], specification: str) -> str:
    return format(fmean(values), specification) if values else ABSENT


def is_lost(before: Judged, after: Judged) -> bool:
    return before.status == PASSED and after.status not in (PASSED, None)


def print_lost(folder: Folder, arm: Arm, set_names: Sequence[str]) -> None:
    """Print each task that the base's greedy answer solves and the arm's does not, with both answers."""
    statuses = read_statuses(folder)

    def read_greedy(model: Arm, set_name: str) -> Pass:
        for name, request in list_measurements(model):
            if name == set_name and not request.temperature and request.is_answered(folder):
                return read_pass(folder, name, request, statuses)
        raise SystemExit(f"{model.name} has not answered {set_name}: choose other --sets")

    for set_name in set_names:
        pairs = list(zip(read_greedy(BASE, set_name), read_greedy(arm, set_name), strict=True))
        lost = [(before, after) for before, after in pairs if is_lost(before, after)]
        unjudged = sum(not (before.status and after.status) for before, after in pairs)
        print(f"# {set_name}: {arm.name} lost {len(lost)} of {len(pairs)} tasks; {unjudged} lack a verdict\n")
        for before, after in lost:
            print(f"## {before.task.id}\n\n{before.task.text}\n")
            print(f"### base: {before.status}\n\n{before.text}\n")
            print(f"### {arm.name}: {after.status}\n\n{after.text}\n")
