"""The steps between the formats of a RAFT run's folder.

Format 1 stands for everything that releases up to 0.6 wrote. They added keys without raising the number, so the step
to format 2 tells them apart by the keys that a folder lacks.
"""

from __future__ import annotations

from haloforge.migrations.format import Files, Record
from haloforge.migrations.runs import figures, selection, settings, tasks


def to_2(statistics: Record, files: Files) -> None:
    """Store as plain data all that the release of a run implied."""
    run = statistics["run"]
    is_before_0_5 = "checkpoints" not in statistics
    config = settings.upgrade_config(files)

    if "identity" in run:
        tasks.record_task_rules(run, is_before_0_5)
        settings.upgrade_run(run, config)

    figures.complete_updates(statistics, files)
    if is_before_0_5:
        tasks.rebuild_excerpts(statistics, config, files)
        selection.recover_selection(statistics, files)
    _add_empty_entries(run)

    selection.rename_test_files(statistics, files)
    selection.copy_validation_files(statistics, files)
    figures.complete_figures(statistics)


def _add_empty_entries(run: Record) -> None:
    empty: Record = {
        "name": "",
        "base": "",
        "identity": {},
        "set_keys": [],
        "split": selection.make_split(),
        "left_out": {},
        "unjudged": {},
        "dropped": [],
        "hidden_fields": [],
        "evaluated": {},
        "trainers_form": True,
        "provenance": {},
        "reward_changes": [],
        "best_update": None,
        "is_open": False,
        "noise": None,
        "seconds": {},
    }
    for key, value in empty.items():
        run.setdefault(key, value)

    for change in run["reward_changes"]:
        change.setdefault("what", "the reward")
    if run["noise"] is not None:
        run.setdefault("noise_context", None)  # it was measured on whole samples
