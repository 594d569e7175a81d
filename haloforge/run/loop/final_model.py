"""Chooses `final_model`.

In a run that tries references, the validation prompts choose. Otherwise it is the latest checkpoint, unless on the
held-out prompts the start is better, or an earlier one clearly better.
"""

from __future__ import annotations

import logging
import math
import shutil
from collections.abc import Container, Mapping, Sequence
from functools import partial
from itertools import groupby
from pathlib import Path

from haloforge.core.files import RowFile
from haloforge.core.records import UNDECIDED, Task
from haloforge.run.folders.run import Checkpoint, RunFolder
from haloforge.run.loop.training_prompts import parse_prompt_id
from haloforge.run.reports.model_card import make_portable
from haloforge.run.rollout.significance import CHANCE_LEVEL, mcnemar
from haloforge.run.rollout.verified import solves

log = logging.getLogger("haloforge")

MIN_VALIDATION, AMPLE_VALIDATION = 16, 32
"""Among fewer than ample validation prompts, even a large gain is often within one standard error."""

Outcomes = Mapping[str, bool]
"""Whether the greedy answer solves a prompt, by the prompt's id."""


def choose_final_model(folder: RunFolder, prompts: Mapping[str, Task], start_adapter: Path | None) -> None:
    """Record the best cycle and link final_model to it. If nothing has trained, there is neither.

    Of the checkpoints within cycles, only the chosen one, the latest and the one that solves most are kept.
    """
    checkpoints = folder.list_checkpoints()
    link = folder.path / "final_model"
    *_, latest = checkpoints
    if not latest.cycle:
        folder.statistics["best_cycle"] = None
        folder.unlink(link.name)
        return folder.save()
    if folder.list_validation():
        rates = {one: float(sum(read_validation(folder, one).values())) for one in checkpoints}
        best = choose_by_validation(folder)
    else:
        rates = {one: rate for one, rate in checkpoints.items() if rate is not None}
        best = _choose_by_held_out(folder, prompts, rates, latest)
    target = folder.locate(best) if best.cycle else start_adapter
    if target is None:
        log.warning("the trained model is not the better one, so the start point stays final_model")
        target = Path(folder.statistics["run"]["base"])
    folder.statistics["best_cycle"], folder.statistics["run"]["best_update"] = best
    is_new = link.resolve() != target.resolve()  # another run may have begun from an old one
    if best.cycle and is_new and (base := folder.statistics["run"].get("base")):
        make_portable(target, Path(base), folder.path.name, folder.statistics)
    folder.link(link.name, target)
    folder.save()
    highest = max(reversed(rates), key=lambda one: rates[one], default=None)
    for one in checkpoints:
        if one.update and one not in (best, latest, highest):
            shutil.rmtree(folder.locate(one))


def _choose_by_held_out(
    folder: RunFolder, prompts: Mapping[str, Task], rates: dict[Checkpoint, float], latest: Checkpoint
) -> Checkpoint:
    """Choose among the wholly measured checkpoints in `rates`. The latest, if measured only in part, must gain."""
    read = partial(read_held_out, folder, prompts=prompts)
    last = next(reversed(rates), latest)
    higher = sorted((one for one in reversed(rates) if rates[one] > rates[last]), key=lambda one: -rates[one])
    has_harmed = is_better(read(Checkpoint(0)), read(last))
    better = next((one for one in higher if has_harmed or _is_clearly_better(read(one), read(last))), None)
    if "eval_unfinished" not in folder.cycle(latest.cycle):
        return better or latest
    return latest if is_better(read(latest), read(better or last)) else better or last


def choose_by_validation(folder: RunFolder) -> Checkpoint:
    """Return the last checkpoint that beats the stages before its own, and is about as good as its stage's highest."""
    outcomes = {one: read_validation(folder, one) for one in folder.list_checkpoints()}
    trained, best = [one for one in outcomes if one.cycle and outcomes[one]], Checkpoint(0)
    for _, stage in groupby(trained, key=lambda one: one.cycle in folder.reference_cycles):
        gaining = [one for one in stage if wins_validation(outcomes[one], outcomes[best])]
        if gaining:
            highest = max((outcomes[one] for one in gaining), key=lambda solved: sum(solved.values()))
            *_, best = (one for one in gaining if not is_better(highest, outcomes[one]))
    return best


def is_better(one: Outcomes, other: Outcomes) -> bool:
    """Whether one model leads the other by more than one standard error."""
    won, lost = count_changes(one, other)
    return won - lost > math.sqrt(won + lost + 2)  # the 2 keeps a change of two prompts from counting


def wins_validation(later: Outcomes, earlier: Outcomes) -> bool:
    """Whether a new way of training has gained. Among few prompts any lead counts, and among very few a tie above 0."""
    count, (won, lost) = len(later.keys() & earlier.keys()), count_changes(later, earlier)
    if count >= AMPLE_VALIDATION:
        return is_better(later, earlier)
    return won > lost or (won == lost and 0 < count < MIN_VALIDATION and any(later.values()))


def _is_clearly_better(one: Outcomes, other: Outcomes) -> bool:
    won, lost = count_changes(one, other)
    return won > lost and mcnemar(won, lost) < CHANCE_LEVEL


def count_changes(later: Outcomes, earlier: Outcomes) -> tuple[int, int]:
    """Count the prompts that were won and lost, of those that both have a verdict for."""
    changes = [later[id_] - earlier[id_] for id_ in later.keys() & earlier.keys()]
    return changes.count(1), changes.count(-1)


def read_validation(folder: RunFolder, checkpoint: Checkpoint) -> Outcomes:
    return _read_outcomes(folder.validation_rows(checkpoint), untested=())


def read_held_out(folder: RunFolder, checkpoint: Checkpoint, prompts: Mapping[str, Task]) -> Outcomes:
    untested = {id_ for id_, prompt in prompts.items() if not prompt.has_checks}
    outcomes = _read_outcomes(folder.evaluation_rows(checkpoint), untested)
    return {id_: outcomes[id_] for id_ in prompts.keys() & outcomes.keys()}


def _read_outcomes(files: Sequence[RowFile], untested: Container[str]) -> Outcomes:
    greedy = (row for row in files[1].read() if row["id"].endswith("/0") and row["status"] not in UNDECIDED)
    by_prompt = {parse_prompt_id(row["id"]).removeprefix("eval/"): row for row in greedy}
    return {id_: solves(row["status"], row["metadata"], id_ not in untested) for id_, row in by_prompt.items()}
