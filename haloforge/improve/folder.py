"""The output folder of `haloforge improve`: the paths of each step's files, and the request that created it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge import migrations
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import hold_output, stop_on_write_error, write_text
from haloforge.core.ownership import is_json_with
from haloforge.core.sealing import seal_secrets
from haloforge.core.strict_yaml import format_yaml
from haloforge.improve import defaults
from haloforge.judge.api.importers import list_source_files, read_source_rows
from haloforge.model.metadata import read_json_object
from haloforge.run.folders.run import RunFolder

REQUEST_FILE = "request.json"


class Measurement(StrEnum):
    """A measurement on the test tasks, named as its result file."""

    START = "before"
    FEW_SHOT = "few-shot"
    TRAINED = "after"
    SCALED = "scaled"

    @property
    def step(self) -> str:
        return f"measure {self}"


@dataclass(frozen=True)
class Choice:
    """The model that is exported: choice.json."""

    checkpoint: list[int | None]
    """The cycle and update that the run had selected when this was chosen."""
    model: str | None = None
    """Its folder within the output folder. None if the starting model is best."""
    percent: int = 100
    """The strength of its adapter."""
    regression: str = ""
    """What the checkpoint lost on general coding tasks at full strength, such as "30 → 24 of 40"."""


class ImproveFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.record = path / REQUEST_FILE
        self.settings = path / "settings.yaml"
        self.steps = path / "steps.json"
        self.written_tasks = path / "written.jsonl"
        """The tasks that a teacher has written from docs. Its replies lie beside them."""
        self.tasks = path / "tasks.jsonl"
        self.snapshot = path / "tasks.sqlite"
        self.train = path / "train.jsonl"
        self.held_out = path / "heldout.jsonl"
        self.validation = path / "validation.jsonl"
        """These three are the parts of the split, for the measurements and the export that follow the run."""
        self.search = path / "search"
        """The run that looks for the tasks to ask the teacher about."""
        self.unsolved = path / "unsolved.jsonl"
        self.teacher_answers = path / "teacher.jsonl"
        self.run = path / "run"
        self.choice = path / "choice.json"
        self.report = path / "report.html"
        self.export = path / "export"

    def locate_result(self, name: Measurement) -> Path:
        return self.path / f"{name}.json"

    def read_request(self) -> dict[str, Any]:
        """Return what the folder was begun with, if it was. Raises BadInput if its format is newer than ours."""
        return migrations.IMPROVE.read(self.record)[0] if is_json_with(self.record, "source") else {}

    def read_choice(self) -> Choice | None:
        stored = read_json_object(self.choice)
        return Choice(**stored) if stored else None

    def hold(self) -> AbstractContextManager[None]:
        """Keep other commands out of the folder. Raises BadInput if one is in it, or it holds something else."""
        entries = [entry for entry in self.path.glob("*") if entry.name != f".{REQUEST_FILE}.lock"]
        if not self._is_ours() and (self.path.is_file() or entries):
            raise BadInput(f"{self.path} is not empty: choose another --output")
        return hold_output(self.record)

    def _is_ours(self) -> bool:
        """Whether `create` made this folder, even if it was interrupted between writing request and settings."""
        if not self.read_request():
            return False
        return self.settings.exists() or list(self.path.glob("[!.]*")) == [self.record]

    @property
    def has_samples(self) -> bool:
        return any(self.path.glob("*/cycle_*")) or any(self.path.glob("*.samples/*.jsonl"))

    @property
    def has_run_begun(self) -> bool:
        """Whether the run has stored its settings and the digest of its starting model, which cannot change then."""
        return bool(RunFolder.read(self.run).statistics["run"]["identity"])

    def resume(self, request: Mapping[str, Any]) -> RaftConfig | None:
        """Return the stored settings, or None if nothing has been sampled yet and the folder may start over.

        Raises:
            BadInput: the folder was created by a different request.
        """
        if not self.has_samples:
            return None

        stored, _ = migrations.IMPROVE.migrate(self.record)
        stored = seal_secrets(stored)
        changed = [key for key, value in seal_secrets(request).items() if stored.get(key) != value]
        if changed:
            raise BadInput(f"{self.path} was begun with another {changed[0]}: choose another --output")

        config = self._read_settings()
        if Path(config.output_dir) != self.run:
            self._follow_move(Path(config.output_dir).parent)
        return self._read_settings()

    def _read_settings(self) -> RaftConfig:
        return schema.resolve(RaftConfig, [schema.read_layer(self.settings)]).config

    def _follow_move(self, old_path: Path) -> None:
        """Point the paths in the settings, and in the run's record of them, at the folder's new place."""
        old_prefix, new_prefix = (json.dumps(f"{path}/").removesuffix('"') for path in (old_path, self.path))

        def relocate(settings: Mapping[str, Any]) -> Any:
            return json.loads(json.dumps(settings).replace(old_prefix, new_prefix))

        run = RunFolder.read(self.run)
        if identity := run.statistics["run"]["identity"]:
            with run.hold(fresh=False):
                run.statistics["run"]["identity"] = relocate(identity)
                run.save()
        settings = relocate(self._read_settings().model_dump(mode="json", exclude_unset=True))
        self.write_settings(RaftConfig.model_validate(settings))

    def create(self, request: Mapping[str, Any], overrides: Mapping[str, Any]) -> RaftConfig:
        """Store the request and its settings. `overrides` are the user's settings for `raft train`, by dotted key."""
        settings = defaults.choose_settings(overrides) | {"prompts": str(self.tasks), "output_dir": str(self.run)}
        config = schema.resolve(RaftConfig, [schema.ConfigLayer("command line", settings)]).config
        config = defaults.turn_off_reasoning(config)

        with stop_on_write_error(self.path):
            self.path.mkdir(parents=True, exist_ok=True)
            self.steps.unlink(missing_ok=True)
        write_text(self.record, format_json(migrations.IMPROVE.stamp(seal_secrets(request)), indent=1) + "\n")
        self.write_settings(config)
        return config

    def write_settings(self, config: RaftConfig) -> None:
        settings = config.model_dump(mode="json", exclude_unset=True)
        write_text(self.settings, format_yaml(seal_secrets(settings, keep=True)))

    def is_split_by_run(self, config: RaftConfig) -> bool:
        """Whether the run gets all tasks. Otherwise it gets `train`, and the test tasks are measured apart from it."""
        return config.prompts == str(self.tasks)


def count_rows(file: Path) -> int:
    if not any(part.exists() and part.stat().st_size for part in list_source_files(file)):
        return 0
    return sum(1 for _ in read_source_rows(file, "tasks"))
