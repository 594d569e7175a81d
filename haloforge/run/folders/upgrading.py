"""Brings the run folders of earlier releases to today's format, so that no other code needs to know theirs.

Statistics and rows are upgraded in memory, as they are read. Files are renamed or added only when a command opens the
folder for writing.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Protocol, cast

from haloforge.config import RaftConfig, flatten, recipe
from haloforge.config.former_keys import TRL_FORM, upgrade_stored_settings
from haloforge.config.schedule import read_schedule_settings, resolve_schedule
from haloforge.core.files import RowFile, format_json_line, write_text
from haloforge.core.sealing import seal_secrets
from haloforge.judge.provenance import UNRECORDED, Provenance
from haloforge.judge.verifiers.custom import names_users_own
from haloforge.judge.verifiers.reward_digest import read_named_digest
from haloforge.run.folders.statistics import (
    Checkpoint,
    CheckpointEntry,
    Split,
    Statistics,
    UpdateEntry,
    count_samples,
    get_best,
    get_checkpoint,
    get_split,
    make_split,
)
from haloforge.run.folders.task_excerpts import EXCERPTS_FILE


class Folder(Protocol):
    """What this needs of a `RunFolder`."""

    path: Path
    statistics: Statistics

    def locate(self, checkpoint: Checkpoint) -> Path: ...
    def evaluation_rows(self, checkpoint: Checkpoint) -> list[RowFile]: ...
    def validation_rows(self, checkpoint: Checkpoint) -> list[RowFile]: ...
    def read_updates(self, cycles: Iterable[int]) -> list[UpdateEntry]: ...
    def save(self) -> None: ...


def upgrade_statistics(folder: Folder) -> None:
    """Give the statistics today's keys, in memory."""
    run = folder.statistics["run"]
    if "identity" in run:
        run.setdefault("trainers_form", bool(run["identity"].get("verifier", {}).get("args", {}).get(TRL_FORM)))
        run["identity"] = upgrade_stored_settings(run["identity"])
        if "schedule" not in run:
            run["schedule"] = _recover_schedule(run["identity"])
        if "provenance" not in run:
            run["provenance"] = _recover_provenance(run["identity"])
    for change in run.get("reward_changes", ()):
        change.setdefault("what", "the reward")
    if run.get("noise") is not None:
        run.setdefault("noise_context", None)
    if "checkpoints" not in folder.statistics:
        _recover_selection(folder)


def upgrade_update(row: dict[str, Any]) -> UpdateEntry:
    """Return a row of cycle_N_updates.jsonl with today's keys. What its release did not measure is empty."""
    for key in ("openings", "reward_figures", "observed", "decided"):
        row.setdefault(key, {})
    row.setdefault("rewards", [])
    row.setdefault("unfinished", row["left_out"])  # only those were counted

    seconds = row["seconds"]
    seconds.setdefault("updates", seconds["generate_and_verify"] + seconds["train"])
    return cast(UpdateEntry, row)


def upgrade_files(folder: Folder) -> None:
    """Give each checkpoint the files that it would have today. The caller holds the folder's lock."""
    _rename_cycle_files(folder)
    if get_split(folder.statistics)["validation_set"]:
        _copy_validation_files(folder)


def _recover_provenance(identity: dict[str, Any]) -> dict[str, Any]:
    """Return the record of a run up to 0.6.0, which knew only the code of the user's own reward."""
    verifier = identity.get("verifier", {})
    code = identity.pop("reward_digest", "").removesuffix("-trl") or read_named_digest(verifier.get("type", ""))
    is_own = names_users_own(verifier.get("type", ""), verifier)
    reward = {"code": code or verifier["type"], "args": verifier.get("args")} if code or is_own else {}
    tools = {"code": UNRECORDED} if "episodes" in identity else {}
    return Provenance(tools=tools, reward=seal_secrets(reward), judge=UNRECORDED).to_json()


def _recover_schedule(identity: dict[str, Any]) -> dict[str, Any]:
    """Return the schedule of a run up to 0.5.0, in which only a value that differed from the default was the user's."""
    settings = read_schedule_settings(identity)
    default_config = RaftConfig(method=settings["method"])
    defaults = flatten(default_config.model_dump(mode="json"))
    changed = {key: value for key, value in settings.items() if value != defaults[key]}
    schedule = resolve_schedule(default_config.with_values(changed))

    # These releases also took their share of a rate that the user had set.
    refining_rate = settings["training.refining_rate"] or recipe.REFINING_SHARE * schedule.learning_rate
    return asdict(replace(schedule, refining_rate=refining_rate))


def _recover_selection(folder: Folder) -> None:
    """Reconstruct the split and the list of checkpoints, which releases up to 0.4.0 did not store."""
    statistics = folder.statistics
    has_validation_rows = bool(statistics["run"].get("validation"))
    statistics["checkpoints"] = []
    statistics["rollbacks"] = []

    split = _recover_split(folder)
    statistics["run"]["split"] = split
    for cycle in statistics["cycles"]:
        for entry in _recover_checkpoints(folder, cast(dict[str, Any], cycle)):
            figures = entry.get("eval") or ({} if entry["update"] else cycle.get("eval", {}))
            rate = figures.get(split["validation_set"] or "", {}).get("greedy")
            if rate is not None:
                entry["validation"] = rate

            checkpoint = get_checkpoint(entry)
            _, verdicts = folder.validation_rows(checkpoint)
            was_validated = verdicts.path.exists() if has_validation_rows else bool(figures)
            is_selected = statistics["best_cycle"] is not None and checkpoint == get_best(statistics)
            if was_validated or is_selected:
                statistics["checkpoints"].append(entry)

    # If a deadline interrupted the starting model's evaluation, it is validated when the run continues.
    if not any(cycle.get("complete") for cycle in statistics["cycles"]):
        statistics["checkpoints"] = []


def _rename_cycle_files(folder: Folder) -> None:
    """Rename the test files of mid-cycle checkpoints, which earlier releases stored under the cycle's own names."""
    for entry in folder.statistics["checkpoints"]:
        checkpoint = get_checkpoint(entry)
        if entry.pop("has_cycle_files", False):
            former_files = folder.evaluation_rows(Checkpoint(checkpoint.cycle))
            for former, file in zip(former_files, folder.evaluation_rows(checkpoint), strict=True):
                if former.path.exists():
                    former.path.replace(file.path)
            folder.save()


def _copy_validation_files(folder: Folder) -> None:
    """Copy the test files as validation files. Earlier releases selected by a held-out set, and wrote only those."""
    for entry in folder.statistics["checkpoints"]:
        checkpoint = get_checkpoint(entry)
        samples, verdicts = folder.validation_rows(checkpoint)
        test_samples, test_verdicts = folder.evaluation_rows(checkpoint)
        if test_verdicts.path.exists() and not samples.path.exists():
            _copy_rows(test_verdicts, verdicts)
            _copy_rows(test_samples, samples)  # last, so that an interrupted copy is repeated


def _copy_rows(source: RowFile, target: RowFile) -> None:
    write_text(target.path, "".join(map(format_json_line, source.read())))


def _recover_split(folder: Folder) -> Split:
    """Reconstruct the split. A run without validation tasks selected by its first held-out set, and still does."""
    run = folder.statistics["run"]
    sets = _list_held_out(folder)
    validation = run.pop("validation", [])

    split = make_split()
    split["test"] = sets.get("heldout", [])
    if not validation:
        split["validation_set"] = next(iter(sets), None)
    elif run.pop("validation_is_held_out", False):
        split["validation_set"] = "validation"
    else:
        split["validation"] = validation
    return split


def _list_held_out(folder: Folder) -> dict[str, list[str]]:
    """Return the ids of the held-out tasks by set: from the excerpts, or for the first releases from the answers."""
    sets: dict[str, list[str]] = {}
    for row in RowFile(folder.path / EXCERPTS_FILE).read():
        if not row["held_out"]:
            break  # the training tasks come last
        sets.setdefault(row["held_out"], []).append(row["id"])
    if sets:
        return sets

    names = next((list(entry["eval"]) for entry in folder.statistics["cycles"] if "eval" in entry), [])
    samples, _ = folder.evaluation_rows(Checkpoint(0))
    answered = {row["prompt_id"] for row in samples.read()}
    return dict.fromkeys(names, sorted(answered))


def _recover_checkpoints(folder: Folder, cycle: dict[str, Any]) -> Iterator[CheckpointEntry]:
    """Yield the measured models of one cycle whose weights are still there."""
    number = cycle["cycle"]
    figures_by_update: dict[int, dict[str, Any]] = {
        int(update_key): {"eval": sets} for update_key, sets in cycle.get("earlier_evals", {}).items()
    }
    if latest_update := cycle.pop("eval_update", None):
        figures_by_update[latest_update] = {"has_cycle_files": True}
        for key in cycle.keys() & {"eval", "eval_unfinished", "validation"}:
            figures_by_update[latest_update][key] = cycle.pop(key)

    entries: list[dict[str, Any]] = []
    for update, figures in sorted(figures_by_update.items()):
        if folder.locate(Checkpoint(number, update)).exists():
            samples = count_samples(folder.statistics, number, folder.read_updates([number])[:update])
            entries.append({"update": update, "samples": samples, **figures})
    if not number or cycle.get("trained"):
        rate = {"validation": cycle["validation"]} if "validation" in cycle else {}
        entries.append(
            {"update": None, "samples": count_samples(folder.statistics, number), "position": number, **rate}
        )

    for entry in entries:
        if cycle.get("references") == "dropped" and Checkpoint(number, entry["update"]) != get_best(folder.statistics):
            entry |= {"is_abandoned": True, "is_removed": True}
        yield cast(CheckpointEntry, {"cycle": number, **entry})
