"""Reconstructs, for format 2, the split and the list of checkpoints, which releases up to 0.4 did not store."""

from __future__ import annotations

from collections.abc import Iterator

from haloforge.migrations.format import Files, Record
from haloforge.migrations.runs.tasks import ALL_SETS, EXCERPTS_FILE

SAMPLES_PER_REFERENCE = 4


def make_split() -> Record:
    return {"test": [], "validation": [], "unused": [], "validation_set": None, "groups": {}}


def recover_selection(statistics: Record, files: Files) -> None:
    run = statistics["run"]
    has_validation_rows = bool(run.get("validation"))
    best = (statistics["best_cycle"], run.get("best_update"))
    run["split"] = _recover_split(statistics, files)

    checkpoints = []
    for cycle in statistics["cycles"]:
        for entry in _list_measured_models(statistics, cycle, files):
            is_selected = (entry["cycle"], entry["update"]) == best
            if cycle.get("references") == "dropped" and not is_selected:
                entry |= {"is_abandoned": True, "is_removed": True}

            figures = entry.get("eval") or ({} if entry["update"] else cycle.get("eval", {}))
            rate = figures.get(run["split"]["validation_set"], {}).get("greedy")
            if rate is not None:
                entry["validation"] = rate

            was_validated = files.exists(_name_rows(entry, "validation_verified")) if has_validation_rows else figures
            if was_validated or is_selected:
                checkpoints.append(entry)

    # If a deadline interrupted the starting model's evaluation, it is validated when the run continues.
    has_complete_cycle = any(cycle.get("complete") for cycle in statistics["cycles"])
    statistics["checkpoints"] = checkpoints if has_complete_cycle else []
    statistics["rollbacks"] = []


def rename_test_files(statistics: Record, files: Files) -> None:
    """Give a checkpoint from within a cycle its own test files. It had the names of the cycle's end."""
    for entry in statistics["checkpoints"]:
        if entry.pop("has_cycle_files", False):
            for rows in ("eval_samples", "eval_verified"):
                files.rename_rows(_name_rows(entry | {"update": None}, rows), _name_rows(entry, rows))


def copy_validation_files(statistics: Record, files: Files) -> None:
    """Copy the test files as validation files, for a run that selected by a held-out set and wrote only those."""
    if not statistics["run"]["split"]["validation_set"]:
        return

    for entry in statistics["checkpoints"]:
        was_tested = files.exists(_name_rows(entry, "eval_verified"))
        if was_tested and not files.exists(_name_rows(entry, "validation_samples")):
            for rows in ("verified", "samples"):  # the samples last, so that an interrupted copy is repeated
                test_rows = files.read_rows(_name_rows(entry, f"eval_{rows}"))
                files.write_rows(_name_rows(entry, f"validation_{rows}"), test_rows)


def _name_rows(checkpoint: Record, rows: str) -> str:
    suffix = f"_at_{checkpoint['update']}" if checkpoint["update"] else ""
    return f"cycle_{checkpoint['cycle']}_{rows}{suffix}.jsonl"


def _recover_split(statistics: Record, files: Files) -> Record:
    """A run without validation tasks selected by its first held-out set, and still does."""
    ids_by_set: dict[str, list[str]] = {}
    for excerpt in files.read_rows(EXCERPTS_FILE):
        if excerpt["held_out"]:
            ids_by_set.setdefault(excerpt["held_out"], []).append(excerpt["id"])
    measured_sets = [name for cycle in statistics["cycles"] for name in cycle.get("eval", {})]
    set_names = [name for name in (*ids_by_set, *measured_sets) if name != ALL_SETS]

    run = statistics["run"]
    validation = run.pop("validation", [])
    split = make_split()
    split["test"] = ids_by_set.get("heldout", [])
    if not validation:
        split["validation_set"] = next(iter(set_names), None)
    elif run.pop("validation_is_held_out", False):
        split["validation_set"] = "validation"
    else:
        split["validation"] = validation
    return split


def _list_measured_models(statistics: Record, cycle: Record, files: Files) -> Iterator[Record]:
    """Yield a checkpoint's entry for each measured model of one cycle whose weights are still there."""
    number = cycle["cycle"]
    figures_by_update: dict[int, Record] = {
        int(update): {"eval": sets} for update, sets in cycle.get("earlier_evals", {}).items()
    }
    if latest_update := cycle.pop("eval_update", None):
        moved_keys = [key for key in ("eval", "eval_unfinished", "validation") if key in cycle]
        figures_by_update[latest_update] = {"has_cycle_files": True} | {key: cycle.pop(key) for key in moved_keys}

    samples_before = sum(
        _weigh(entry) * entry.get("samples", 0) for entry in statistics["cycles"] if entry["cycle"] < number
    )
    for update, figures in sorted(figures_by_update.items()):
        if files.exists(f"cycle_{number}_at_{update}"):
            updates = files.read_rows(f"cycle_{number}_updates.jsonl")[:update]
            samples = samples_before + _weigh(cycle) * sum(sum(row["prompts"].values()) for row in updates)
            yield {"cycle": number, "update": update, "samples": samples, **figures}

    if not number or cycle.get("trained"):
        samples = samples_before + _weigh(cycle) * cycle.get("samples", 0)
        rate = {"validation": cycle["validation"]} if "validation" in cycle else {}
        yield {"cycle": number, "update": None, "samples": samples, "position": number, **rate}


def _weigh(cycle: Record) -> int:
    """Return for how many samples each of the cycle's counts."""
    return SAMPLES_PER_REFERENCE if "references" in cycle else 1
