"""The output folder of `haloforge improve`: the paths of each step's files, and the request that created it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from enum import StrEnum
from pathlib import Path
from typing import Any

from pydantic import BaseModel

from haloforge import config as schema
from haloforge.benchmark.experiment import AFTER, BEFORE, list_cycle_models
from haloforge.benchmark.samples_folder import find_samples_folder
from haloforge.benchmark.steps import STEPS_FILE
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.files import hold_output, stop_on_write_error, write_text
from haloforge.core.ownership import is_json_with, remember_written
from haloforge.core.sealing import seal_secrets
from haloforge.core.strict_yaml import format_yaml
from haloforge.data.files import SPLIT_COMMAND
from haloforge.data.questions import ShownDatabase
from haloforge.improve import defaults
from haloforge.improve.planning import UNPLANNED, Plan
from haloforge.judge.importers.sources.sources import list_source_files, read_source_rows
from haloforge.model.metadata import read_json_object
from haloforge.model.project_form import set_form
from haloforge.run.folders.run import VALIDATION_SET

REQUEST_FILE = "request.json"
TABLES_KEY = "choice of tables"
VALUES_KEY = "choice of values"
SPLIT_STEP = "hold some out"
FINE_TUNE_STEP = "fine-tune"
REPORT_STEP = "report"
EXPORT_STEP = "export"


class Measurement(StrEnum):
    """A measurement, named as its result file. The first five use the held-out tasks."""

    START = BEFORE
    FEW_SHOT = "few-shot"
    FINE_TUNED = "fine-tuned"
    RAFT = AFTER
    SCALED = "scaled"
    VALIDATION_START = "validation-before"
    VALIDATION_FINE_TUNED = "validation-fine-tuned"
    ORDINARY_START = "ordinary-before"
    ORDINARY_END = "ordinary-after"
    ORDINARY_VALIDATION_START = "ordinary-validation-before"
    REPLAY = "replay"


class ImproveFolder:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.settings = path / "settings.yaml"
        self.train = path / "train.jsonl"
        self.held_out = path / "heldout.jsonl"
        self.validation = path / "validation.jsonl"
        """The tasks used to select the checkpoint and its quantisation. Older folders lack this file."""
        self.run = path / "run"
        self.export = path / "export"
        self.teacher_answers = path / "teacher.jsonl"
        self.sft = path / "sft"
        self.sft_settings = path / "sft.yaml"
        self.raft_settings = path / "raft.yaml"
        """The three paths above exist only in folders of 0.3.0, where SFT was a separate step before RAFT."""
        self.provisional = path / "provisional.json"
        """Marks that training has failed, so that the same command tries it again."""
        self.plan = path / "plan.json"
        self.choice = path / "choice.json"
        self.report = path / "report.html"
        self.speed = path / "speed"
        """The folder of the initial timing runs. Their samples do not prevent restarting with a different request."""
        self.replay_tasks = path / "replay-tasks.jsonl"
        self.replay = path / "replay.jsonl"
        self.ordinary_validation = path / "ordinary-validation.jsonl"
        self.snapshot = path / "tasks.sqlite"
        self.validation_set = {VALIDATION_SET: str(self.validation)}
        """The run's `evaluation.prompts`."""

    def locate_result(self, name: Measurement) -> Path:
        return self.path / f"{name}.json"

    def read_plan(self) -> Plan:
        return Plan(**read_json_object(self.plan)) if self.plan.exists() else UNPLANNED

    def list_cycles(self) -> list[Path]:
        return list_cycle_models(self.run)

    def hold(self) -> AbstractContextManager[None]:
        """Keep other commands out of the folder. Raises BadInput if one is in it, or it holds something else."""
        self._require_own()
        return hold_output(self.path / REQUEST_FILE)

    def _require_own(self) -> None:
        entries = [entry for entry in self.path.glob("*") if entry.name != f".{REQUEST_FILE}.lock"]
        if not self._is_ours() and (self.path.is_file() or entries):
            raise BadInput(f"{self.path} is not empty: choose another --output")

    def load_settings(self, request: Mapping[str, Any]) -> RaftConfig | None:
        """Return the stored settings, or None if nothing has been sampled yet and the folder may start over.

        Raises:
            BadInput: the folder holds something else, or was created by a different request.
        """
        file = self.path / REQUEST_FILE
        self._require_own()
        has_samples = any(self.run.glob("cycle_*")) or any(self.path.glob("*.samples/*.jsonl"))
        if not has_samples:
            return None

        stored = seal_secrets(read_json_object(file))
        changed = [key for key, value in seal_secrets(request).items() if stored.get(key) != value]
        if changed:
            raise BadInput(f"{self.path} was begun with another {changed[0]}: choose another --output")

        config = schema.resolve(RaftConfig, [schema.read_layer(self.settings)]).config
        # An earlier release evaluated the base model here, with quoted prompts. Keep that form.
        if "project_form" not in config.generation.model_fields_set:
            config = set_form(config, "quoted")
            write_settings(self.settings, config)
        return config

    def read_source_name(self) -> str | None:
        """Return the project or the tasks that the folder was begun with, if any."""
        return read_json_object(self.path / REQUEST_FILE).get("source")

    def _is_ours(self) -> bool:
        """Whether `create` made this folder, even if it was interrupted between writing request and settings."""
        request = self.path / REQUEST_FILE
        if request.exists() and find_samples_folder(self.locate_result(Measurement.START)).is_dir():
            return True
        if not is_json_with(request, "source"):
            return False
        return self.settings.exists() or list(self.path.glob("[!.]*")) == [request]

    def create(self, request: Mapping[str, Any], overrides: Mapping[str, Any]) -> RaftConfig:
        """Store the request and its settings. `overrides` are the user's settings for `raft train`, by dotted key."""
        has_own_sets = any(key.startswith(("evaluation.holdout", "evaluation.prompts")) for key in overrides)
        # Later steps evaluate the test tasks, so the run itself holds out nothing.
        default_split = {"evaluation.prompts": self.validation_set, "evaluation.holdout": 0.0}
        settings: dict[str, Any] = {} if has_own_sets else default_split
        settings |= defaults.choose_settings(overrides)
        settings |= {"prompts": str(self.train), "output_dir": str(self.run)}
        config = schema.resolve(RaftConfig, [schema.ConfigLayer("command line", settings)]).config
        config = defaults.turn_off_reasoning(config)

        # An earlier release did not record that it wrote the split files. Record them, so that they may be overwritten.
        if SPLIT_STEP in read_json_object(self.path / STEPS_FILE):
            for part in filter(Path.exists, (self.train, self.held_out, self.validation)):
                remember_written(part, SPLIT_COMMAND)

        with stop_on_write_error(self.path):
            self.path.mkdir(parents=True, exist_ok=True)
            (self.path / STEPS_FILE).unlink(missing_ok=True)
        write_text(self.path / REQUEST_FILE, format_json(seal_secrets(request), indent=1) + "\n")
        write_settings(self.settings, config)
        return config


def describe_options(
    mining: Sequence[str], teacher: Sequence[str], database: ShownDatabase | None, kinds: Sequence[str]
) -> dict[str, Any]:
    """Return the given options that must not change when a folder is resumed.

    The keys are phrases, because they complete the error message "was begun with another …".
    """
    options: dict[str, Any] = {
        "way to run the tests": list(mining) or None,
        "teacher": teacher[teacher.index("--model") + 1] if teacher else None,
        "choice of kinds": list(kinds) or None,
    }
    if database:
        options["database"] = str(database.path)
        options[TABLES_KEY] = list(database.tables) or None
        options[VALUES_KEY] = None if database.values else False
    return {key: value for key, value in options.items() if value is not None}


def write_settings(file: Path, config: BaseModel) -> None:
    write_text(file, format_yaml(seal_secrets(config.model_dump(mode="json", exclude_unset=True), keep=True)))


def count_rows(file: Path) -> int:
    if not any(part.exists() and part.stat().st_size for part in list_source_files(file)):
        return 0
    return sum(1 for _ in read_source_rows(file, "tasks"))
