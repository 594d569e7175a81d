"""Links `final_model` to the selected checkpoint, and removes the weights that the run needs no more."""

from __future__ import annotations

from pathlib import Path

from haloforge.run.folders.run import RunFolder
from haloforge.run.folders.statistics import Checkpoint, get_checkpoint, is_selectable
from haloforge.run.reports.model_card import make_portable

FINAL_MODEL = "final_model"
RESUMING_CYCLES = 2
"""A run resumes from its last cycle, and from the one before if that is damaged."""


def link_final_model(folder: RunFolder, selected: Checkpoint, start_adapter: Path | None) -> None:
    """Make this checkpoint the run's model, and save the statistics."""
    run = folder.statistics["run"]
    folder.statistics["best_cycle"] = selected.cycle
    run["best_update"] = selected.update
    run.pop("best_percent", None)
    if selected.percent < 100:
        run["best_percent"] = selected.percent

    target = folder.locate(selected) if selected.cycle else start_adapter or Path(run["base"])
    # A model that is linked already stays as it is, because another run may have begun from it.
    if (folder.path / FINAL_MODEL).resolve() != target.resolve():
        write_model_card(folder)
    folder.link(FINAL_MODEL, target)
    folder.save()


def write_model_card(folder: RunFolder) -> None:
    """Write a model card and tokenizer into the selected checkpoint. The starting model is never modified."""
    base = folder.statistics["run"]["base"]
    if folder.best.cycle and base:
        make_portable(folder.locate(folder.best), Path(base), folder.path.name, folder.statistics)


def remove_unneeded_models(folder: RunFolder, raft_start: Checkpoint) -> None:
    """Delete the weights that are no longer needed. A run with a fixed number of cycles keeps each cycle's."""
    statistics = folder.statistics
    selectable = [entry for entry in statistics["checkpoints"] if is_selectable(entry)]
    scaled = [version for entry in selectable for version in entry.get("scaled", ())]
    candidates = map(get_checkpoint, [*selectable, *scaled])
    needed = {folder.locate(checkpoint) for checkpoint in (*candidates, raft_start)}

    for model in (*folder.path.glob("cycle_*_at_*/"), *folder.path.glob("scaled_*_of_*/")):
        if model not in needed:
            folder.remove_model(model)

    trained = [entry["cycle"] for entry in statistics["cycles"] if entry.get("trained")]
    if statistics["run"]["num_cycles"] or len(trained) < RESUMING_CYCLES:
        return
    for entry in statistics["cycles"]:
        model = folder.final(entry["cycle"])
        if entry["cycle"] < trained[-RESUMING_CYCLES] and model not in needed and model.exists():
            # Record the removal first, or a resumed run would see the missing adapter and train the cycle again.
            entry["is_removed"] = True
            folder.save()
            folder.remove_model(model)
