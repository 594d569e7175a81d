"""Says what a run's model has kept of its general skill (run/loop/forgetting.py)."""

from __future__ import annotations

from haloforge.run.folders.statistics import Checkpoint, GeneralSkill, Statistics, find_checkpoint_entry, get_best


def format_skill(skill: GeneralSkill) -> str:
    return f"{skill['before']} → {skill['after']} of {skill['tasks']}"


def find_skill(statistics: Statistics, checkpoint: Checkpoint | None = None) -> GeneralSkill | None:
    """Return what was measured of a checkpoint, or else of `final_model`."""
    entry = find_checkpoint_entry(statistics, checkpoint or get_best(statistics))
    return entry.get("general") if entry else None


def has_clear_loss(statistics: Statistics) -> bool:
    skill = find_skill(statistics)
    return bool(skill and skill["has_forgotten"])


def is_check_pending(statistics: Statistics) -> bool:
    """Whether the run checks general skill, and has not yet got to its `final_model`."""
    run = statistics["run"]
    return "check_tasks" in run.get("general", {}) and run["is_open"] and find_skill(statistics) is None


def describe_loss(statistics: Statistics) -> str:
    """Return the sentence that must stand beside any gain of `final_model`. "": nothing hints at a loss."""
    skill = find_skill(statistics)
    if not (skill and skill["may_have_forgotten"]):
        return ""
    verb = "has lost" if skill["has_forgotten"] else "may have lost"
    return f"It {verb} general skill: {_describe_change(statistics, skill)}."


def describe_kept_skill(statistics: Statistics) -> str:
    """Return the line on a `final_model` with no hint of a loss. "": it has one, or was not measured."""
    skill = find_skill(statistics)
    if not skill or skill["may_have_forgotten"]:
        return ""
    return f"General skill: {_describe_change(statistics, skill)}"


def _describe_change(statistics: Statistics, skill: GeneralSkill) -> str:
    """Give the interval too, because so few tasks always leave some loss possible."""
    low, high = (round(100 * end) for end in skill["interval"])
    text = f"{format_skill(skill)} general Python tasks (95% interval: {low:+d} to {high:+d} points)"

    entry = find_checkpoint_entry(statistics, get_best(statistics))
    if entry and "instead_of" in entry:
        replaced = Checkpoint(*entry["instead_of"])
        if lost := find_skill(statistics, replaced):
            text += f"; the model {replaced.moment} was passed over, because it solves only {lost['after']}"
    return text
