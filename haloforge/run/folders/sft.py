"""The output folder of an SFT: its identity, its rows, its checkpoints, its metrics, and whether it is complete.

Only the driver writes it. Checkpoints are complete when they appear. The metrics row of a step is written before that
step's checkpoint, so a training that resumes from a checkpoint drops the later rows and repeats none. Not here:
training (haloforge.trainer.sft), and sending folders between nodes (haloforge.actors.sft).
"""

from __future__ import annotations

import logging
import re
import shutil
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge import config as schema
from haloforge import migrations
from haloforge.config import SftConfig
from haloforge.core.errors import BadInput
from haloforge.core.files import RowFile, format_json_line, stop_on_write_error
from haloforge.core.ownership import choose_backup_path
from haloforge.data.history import TaskHistory
from haloforge.run.folders import layouts
from haloforge.run.folders.output import LOGS_FOLDER, METRICS_FILE, METRICS_KEYS, OutputFolder
from haloforge.run.folders.task_store import Row, Source, read_store, write_store
from haloforge.run.folders.tensorboard_log import TensorBoardLog, remove_event_files
from haloforge.trainer import checkpoints
from haloforge.trainer.sft import FINAL_MODEL, SftReport

log = logging.getLogger("haloforge")

STATISTICS = layouts.SFT.record
LOG_FILE = layouts.SFT.first_file
OWN_FILES = re.compile(rf"(checkpoint-\d+|{FINAL_MODEL})(\.part)?")
"""The names of the folders that a training writes here."""


@dataclass(frozen=True)
class Beginning:
    """What the folder stores when a training begins or resumes."""

    run: dict[str, Any]
    """The entries of `run` in the statistics, among them `identity`."""
    config: dict[str, Any]
    versions: dict[str, str]
    history: TaskHistory | None
    """None: the folder has it already."""
    sources: Mapping[str, Source]
    rows: Sequence[Row] | None
    """What was imported from the sources. None: the folder has it already."""


class SftFolder(OutputFolder):
    """All reading and writing of one SFT's output folder."""

    LAYOUT = layouts.SFT

    def __init__(self, path: Path) -> None:
        super().__init__(path)
        self.statistics: dict[str, Any] = migrations.SFT.stamp({"run": {}, "finished": False, "cut_short": False})
        self._beginning: Beginning | None = None
        self._metrics = RowFile(path / METRICS_FILE)
        self._board: TensorBoardLog | None = None

    def migrate(self) -> None:
        if (self.path / STATISTICS).exists():
            migrations.SFT.migrate(self.path / STATISTICS)

    def load(self) -> None:
        """Read the statistics, if there are any."""
        if (self.path / STATISTICS).exists():
            self.statistics, _ = migrations.SFT.read(self.path / STATISTICS)

    def read_rows(self, sources: Mapping[str, Source]) -> list[Row] | None:
        """Return the stored rows. None: they must be imported again. Raises BadInput as `read_store` does."""
        parts = read_store(self.path, sources, reading={})  # the settings for reading are a part of the identity
        return parts["rows"] if parts else None

    def list_foreign_entries(self) -> list[Path]:
        """Also lists the models that another trainer has saved here since this command first used the folder."""
        if foreign := super().list_foreign_entries():
            return foreign
        models = [path for path in layouts.SFT.list_entries(self.path) if OWN_FILES.fullmatch(path.name)]
        if not (self.path / STATISTICS).exists():  # our models are always written after the statistics
            return models
        return [path for path in models if checkpoints.is_of_another_trainer(path)]

    def close(self) -> None:
        self._metrics.close()
        super().close()

    @property
    def final_model(self) -> Path:
        return self.path / FINAL_MODEL

    @property
    def complete(self) -> bool:
        return bool(self.statistics["finished"]) and self.final_model.is_dir()

    @property
    def is_cut_short(self) -> bool:
        """Whether a deadline ended the training."""
        return bool(self.statistics["cut_short"])

    def begin(self, beginning: Beginning) -> None:
        """Register what the training begins with.

        It is written only with the first log row, when the trainer has accepted all settings. That way the next
        command does not inherit a setting that was refused.

        Raises:
            BadInput: the folder holds another training.
        """
        self.require_same_identity(beginning.run["identity"])
        self._beginning = beginning

    def _record(self) -> None:
        beginning = self._beginning
        if beginning is None:
            return

        if beginning.rows is not None:
            write_store(self.path, beginning.sources, reading={}, parts={"rows": beginning.rows})
        if beginning.history is not None:
            beginning.history.write(self.path)
        self.write_config(beginning.config)
        self.write_json("versions.json", beginning.versions)

        self.statistics["run"] |= beginning.run | {"name": self.path.name}
        self.write_json(STATISTICS, self.statistics)
        self._beginning = None

    def require_same_identity(self, identity: Mapping[str, Any]) -> None:
        before = self.statistics["run"].get("identity")
        self.require_same(before and schema.fill_defaults(before, schema.select_sft_identity(SftConfig())), identity)

    def find_newest_checkpoint(self) -> Path | None:
        """The newest complete checkpoint, from which a training resumes by default."""
        return next(reversed(checkpoints.list_complete_checkpoints(self.path)), None)

    def find_resume_point(self, asked: Path | None) -> tuple[Path | None, Path | None]:
        """Prepare to resume from the checkpoint `asked`, else from the newest complete one, else from the start.

        Later checkpoints and their final model are moved aside. What a killed driver left is removed: partly
        transferred folders, broken checkpoints, and metrics rows of later steps.

        Returns:
            The checkpoint to resume from, and the best one so far by eval_loss.

        Raises:
            BadInput: `asked` is not a complete checkpoint of this folder, or its best checkpoint is gone.
        """
        if asked is not None:
            checkpoints.require_complete(asked)
        chosen = self.path / asked.name if asked else self.find_newest_checkpoint()
        step = (checkpoints.parse_step(chosen) or 0) if chosen else 0

        best = checkpoints.read_eval_history(chosen).best if chosen else None
        best_path = checkpoints.get_checkpoint_path(self.path, best[0]) if best else None
        reason = checkpoints.explain_incomplete(best_path) if best_path else None
        if best_path and reason:
            raise BadInput(
                f"{chosen} needs the best checkpoint so far, {best_path.name}, but {reason}; resume from an earlier "
                "checkpoint, or start again with --fresh"
            )

        with stop_on_write_error(self.path):
            self._set_aside_later_than(step)
            self._remove_leftovers()
            self._open_metrics(step)
        return chosen, best_path

    def _set_aside_later_than(self, step: int) -> None:
        complete_checkpoints = checkpoints.list_complete_checkpoints(self.path)
        later = [path for path in complete_checkpoints if (checkpoints.parse_step(path) or 0) > step]
        if not later:
            return

        backup = choose_backup_path(self.path.resolve())
        backup.mkdir()
        if (self.path / METRICS_FILE).exists():
            shutil.copy(self.path / METRICS_FILE, backup)
        for path in filter(Path.exists, (*later, self.final_model)):
            shutil.move(path, backup)
        log.info("the training continues from step %d; the later models are now in %s", step, backup)

    def _remove_leftovers(self) -> None:
        kept = set(checkpoints.list_complete_checkpoints(self.path))
        if self.is_cut_short:  # the deadline's model stays usable until a new one replaces it
            kept.add(self.final_model)

        for path in list(self.path.iterdir()):
            if path not in kept and OWN_FILES.fullmatch(path.name):
                shutil.rmtree(path)

    def _open_metrics(self, step: int) -> None:
        """Keep the rows up to a step, in metrics.jsonl and in logs/, and append from there on."""
        self._metrics.close()  # it is open after a restart
        kept = [row for row in self._metrics.read() if row["step"] <= step] if step else []
        self.write_text(METRICS_FILE, "".join(map(format_json_line, kept)))

        remove_event_files(self.path / LOGS_FOLDER)
        self._board = TensorBoardLog(self.path / LOGS_FOLDER)
        for row in kept:
            self._board.add(int(row["step"]), _select_scalars(row))

    def on_log(self, row: Mapping[str, float]) -> None:
        """Append a row to metrics.jsonl and to logs/."""
        assert self._board is not None, "find_resume_point comes first"
        self._record()
        self._metrics.append({name: row.get(name) for name in METRICS_KEYS})
        with stop_on_write_error(self.path):
            self._board.add(int(row["step"]), _select_scalars(row))

    def on_checkpoint(self, arrived: Path, limit: int | None) -> None:
        """Keep the newest `limit` checkpoints and the best one; None keeps all."""
        best = checkpoints.read_eval_history(arrived).best
        complete_checkpoints = checkpoints.list_complete_checkpoints(self.path)
        with stop_on_write_error(self.path):
            for path in checkpoints.select_superfluous(complete_checkpoints, limit, best[0] if best else None):
                shutil.rmtree(path)

    def finish(self, report: SftReport) -> None:
        """Record the result. The folder is then complete, unless a deadline has cut the training short."""
        self._record()
        self.statistics |= {
            "finished": not report.cut_short,
            "cut_short": report.cut_short,
            "train_rows": report.train_rows,
            "eval_rows": report.eval_rows,
            "too_long": report.too_long,
            "optimizer_steps": report.update.optimizer_steps,
            "stopped_early": report.stopped_early,
            "best_step": report.best_step,
            "eval_loss_before": report.start_eval_loss,
            "eval_loss": report.eval_loss,
            "loss_before": report.update.loss_before,
            "loss_after": report.update.loss_after,
            "weight_change": report.update.weight_change,
            "seconds": report.update.seconds,
            "notices": [*report.notices, *report.update.notices],
        }
        self.write_json(STATISTICS, self.statistics)


def _select_scalars(row: Mapping[str, Any]) -> dict[str, float]:
    return {name: value for name, value in row.items() if name in METRICS_KEYS[1:] and value is not None}
