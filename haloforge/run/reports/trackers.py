"""Weights & Biases and MLflow behind one interface. tracking.py decides what they are sent, and when."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, Protocol

PROJECT = "haloforge"
"""The project's name, unless the tracker's own environment variables give one."""


class Tracker(Protocol):
    """A tracker is created in the main thread, where it may ask for a login. Its methods may wait for the network."""

    def open(self, folder: Path, settings: Mapping[str, Any], id: str | None) -> str:
        """Begin a run, or continue the one with this id. Returns its id."""

    def log(self, axis: str, position: int, figures: Mapping[str, float]) -> None:
        """Add a point to curves whose x is `axis`: cycle or step."""

    def close(self, finished: bool) -> None: ...


class WandbTracker:
    def __init__(self) -> None:
        import wandb

        self._wandb = wandb
        self._curves: set[str] = set()
        if wandb.setup().settings.mode == "online":
            wandb.login()

    def open(self, folder: Path, settings: Mapping[str, Any], id: str | None) -> str:
        self._run = self._wandb.init(
            project=os.environ.get("WANDB_PROJECT", PROJECT),
            name=os.environ.get("WANDB_NAME", folder.name),
            dir=os.environ.get("WANDB_DIR", folder),
            config=dict(settings),
            id=id,
            resume="allow" if id else None,
            # Upload neither the console, which has the programs' output, nor the command line, which may have secrets.
            settings=self._wandb.Settings(console="off", quiet=True, x_disable_meta=True, disable_git=True),
        )
        return self._run.id

    def log(self, axis: str, position: int, figures: Mapping[str, float]) -> None:
        for name in figures.keys() - self._curves:
            self._run.define_metric(name, step_metric=axis)
            self._curves.add(name)
        self._run.log({axis: position, **figures})

    def close(self, finished: bool) -> None:
        self._run.finish(exit_code=0 if finished else 1)


class MlflowTracker:
    def __init__(self) -> None:
        import mlflow

        self._mlflow = mlflow

    def open(self, folder: Path, settings: Mapping[str, Any], id: str | None) -> str:
        client = self._client = self._mlflow.MlflowClient()
        if id is None:
            name = os.environ.get("MLFLOW_EXPERIMENT_NAME", PROJECT)
            existing = client.get_experiment_by_name(name)
            experiment = existing.experiment_id if existing else client.create_experiment(name)
            id = client.create_run(experiment, run_name=folder.name).info.run_id
            client.log_batch(id, params=[self._mlflow.entities.Param(key, str(v)) for key, v in settings.items()])
        else:
            client.update_run(id, status="RUNNING")
        self._id = id
        return id

    def log(self, axis: str, position: int, figures: Mapping[str, float]) -> None:
        now_ms = int(time.time() * 1000)
        points = [self._mlflow.entities.Metric(name, value, now_ms, position) for name, value in figures.items()]
        self._client.log_batch(self._id, metrics=points)

    def close(self, finished: bool) -> None:
        self._client.set_terminated(self._id, "FINISHED" if finished else "KILLED")


TRACKERS: dict[str, Callable[[], Tracker]] = {"wandb": WandbTracker, "mlflow": MlflowTracker}
"""The trackers by their names in `watching.trackers`, which also name their modules and haloforge's extras."""
