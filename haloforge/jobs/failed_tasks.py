"""Writes the tasks that a run fails with one message to a file that `--tasks` reads."""

from __future__ import annotations

from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.core.escapes import quote_text
from haloforge.core.ownership import remember_written, require_own_file, was_written
from haloforge.core.paths import format_path
from haloforge.jobs.preparation.run_store import read_stored_tasks
from haloforge.judge.api.importers import write_prompts
from haloforge.run.folders.damage import find_damage
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.failures import SetName, read_failures

_COMMAND = "status --failure"


def write_failed_tasks(run: RunFolder, among: SetName, message: str, file: Path) -> int:
    """Write the tasks, with their tests and references, and return their number.

    Raises:
        BadInput: no task fails with this message, the run has not stored its tasks, or the file cannot be written.
    """
    if file.suffix != ".jsonl":
        raise BadInput(f"--output {file} is for tasks; expected a name that ends in .jsonl")
    require_own_file(file, lambda existing: was_written(existing, _COMMAND))
    ids = _find_ids(run, among, message)

    inputs = read_stored_tasks(run.path)
    stored = dict(inputs.tasks) if inputs else {}
    if inputs and among != "training":
        stored |= {id_: task for members in inputs.held_out.values() for id_, task in members.items()}
    if not stored.keys() >= set(ids):
        raise BadInput(f"{format_path(run.path)} has not stored these tasks; `haloforge status --json` lists their ids")

    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        write_prompts(file, [stored[id_] for id_ in ids])
    except OSError as e:
        raise BadInput(f"cannot write {file}: {e.strerror}; choose another --output") from e
    remember_written(file, _COMMAND)
    return len(ids)


def _find_ids(run: RunFolder, among: SetName, message: str) -> list[str]:
    damage = find_damage(run)
    ids_by_set = {failures.name: failures.find_tasks(message) for failures in read_failures(run, damage)}
    if ids_by_set.get(among):
        return ids_by_set[among]
    if damage and among not in ids_by_set:
        raise BadInput(f"no failures of {among} tasks are known; {'; '.join(damage.values())}")

    options = [f"--among {name}" for name, ids in ids_by_set.items() if ids]
    advice = f"try {' or '.join(options)}" if options else "`haloforge status` lists the messages"
    raise BadInput(f"no {among} task fails with {quote_text(message)}; {advice}")
