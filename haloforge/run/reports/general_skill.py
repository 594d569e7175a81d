"""Says what a run's model has kept of its general skill (run/loop/forgetting.py)."""

from __future__ import annotations

from haloforge.run.folders.statistics import Checkpoint, GeneralSkill, Statistics, find_checkpoint_entry, get_best


def format_skill(skill: GeneralSkill) -> str:
    return f"{skill['before']} → {skill['after']} of {skill['tasks']}"


def find_skill(statistics: Statistics, checkpoint: Checkpoint | None = None) -> GeneralSkill | None:
    """Return what was measured of a checkpoint, or else of `final_model`."""
    entry = find_checkpoint_entry(statistics, checkpoint or get_best(statistics))
    return entry.get("general") if entry else None


def describe_loss(statistics: Statistics) -> str:
    """Return the sentence that must stand beside any gain of `final_model`. "": it has not clearly lost skill."""
    skill = find_skill(statistics)
    if not (skill and skill["has_forgotten"]):
        return ""
    return f"It has lost general skill: {format_skill(skill)} general Python tasks."


def is_check_pending(statistics: Statistics) -> bool:
    """Whether the run checks general skill, and has not yet got to its `final_model`."""
    run = statistics["run"]
    return "check_tasks" in run.get("general", {}) and run["is_open"] and find_skill(statistics) is None


def describe_kept_skill(statistics: Statistics) -> str:
    """Return the line on a `final_model` that has no clear loss. "": it has one, or was not measured."""
    entry = find_checkpoint_entry(statistics, get_best(statistics))
    if not entry or "general" not in entry or entry["general"]["has_forgotten"]:
        return ""

    line = f"General skill: {format_skill(entry['general'])} general Python tasks, no clear loss"
    if "instead_of" in entry:
        replaced = Checkpoint(*entry["instead_of"])
        if lost := find_skill(statistics, replaced):
            line += f"; the model {replaced.moment} was passed over, because it solves only {lost['after']}"
    return line
