"""What the user asks `haloforge sweep` for, and the check of it before anything starts."""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.config import RaftConfig, ResolvedConfig
from haloforge.core.errors import BadInput
from haloforge.jobs import raft
from haloforge.jobs.preparation.raft import check_run
from haloforge.run.folders.run import RunFolder
from haloforge.sweep.candidates import Candidate

log = logging.getLogger("haloforge")


@dataclass(frozen=True)
class Request:
    output: Path
    config: str | None
    """The config file of all candidates."""
    shared: Mapping[str, Any]
    """Their typed settings, by dotted key."""
    candidates: Mapping[str, Candidate]
    """By name."""

    def resolve(self, name: str) -> ResolvedConfig[RaftConfig]:
        """Return the settings of a candidate's run. Raises BadInput."""
        typed = {**self.shared, **self.candidates[name].settings, "output_dir": str(self.output / name)}
        return raft.resolve_config(self.config, typed)

    def describe(self) -> dict[str, Any]:
        """Return what must not change when the sweep is resumed."""
        candidates = {name: dict(candidate.settings) for name, candidate in self.candidates.items()}
        return {"config": self.config, "settings": dict(self.shared), "candidates": candidates}


def check_candidates(request: Request) -> None:
    """Raise BadInput unless every candidate's run can start, and all have the same validation and test tasks."""
    configs = {name: request.resolve(name).config for name in request.candidates}

    held_out = {}
    with _log_each_message_once():
        for name, config in configs.items():
            log.info("checking candidate %s", name)
            held_out[name] = _list_held_out(config, RunFolder.read(request.output / name))

    first, *others = held_out
    for name in others:
        if held_out[name] != held_out[first]:
            raise BadInput(
                f"{first} and {name} would hold out different tasks, because a model was trained on some of these "
                "tasks or validated on them; sweep on tasks that are new to all of the models"
            )


def _list_held_out(config: RaftConfig, folder: RunFolder) -> list[set[str]]:
    """Check a run, and return the ids of its validation set and of each test set. Raises BadInput."""
    _, prepared = check_run(config, folder.statistics["run"]["identity"])
    if not (prepared.validation and prepared.test_sets):
        raise BadInput(
            "a sweep needs validation tasks to choose a winner, and other tasks to test it on; give it more tasks, "
            "or set evaluation.validation_share and evaluation.holdout above 0"
        )
    return [set(tasks) for tasks in (prepared.validation, *prepared.test_sets.values())]


@contextmanager
def _log_each_message_once() -> Iterator[None]:
    """The candidates have the same tasks, so most notices would come once for each."""
    logged: set[str] = set()

    def is_new(record: logging.LogRecord) -> bool:
        was_logged = record.getMessage() in logged
        logged.add(record.getMessage())
        return not was_logged

    log.addFilter(is_new)
    try:
        yield
    finally:
        log.removeFilter(is_new)
