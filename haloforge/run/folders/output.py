"""An output folder, which belongs to one run, is locked while a command writes it, and has no half-written files.

This is the common part of RAFT's run folder and SFT's output folder. It also resolves a command's settings, because
those stored in the folder apply too. haloforge.run.folders.run and haloforge.run.folders.sft interpret the files.
"""

from __future__ import annotations

import contextlib
import errno
import logging
import os
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from haloforge import config as schema
from haloforge.config import Block, ConfigLayer, RaftConfig, ResolvedConfig, SftConfig
from haloforge.config.other_names import read_environment
from haloforge.core import files, paths
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json
from haloforge.core.launch import suggest_upload
from haloforge.core.ownership import choose_backup_path, refuse_foreign
from haloforge.core.sealing import seal_secrets
from haloforge.core.strict_yaml import format_yaml
from haloforge.migrations.format import Files, Record
from haloforge.run.folders.layouts import LAYOUTS, LOCK_FILE, Layout, find_owner

log = logging.getLogger("haloforge")

CONFIG_FILE = "resolved_config.yaml"
METRICS_FILE = "metrics.jsonl"
METRICS_KEYS = ("step", "epoch", "train_loss", "eval_loss", "learning_rate")
"""Keys of every row; a value that the row does not measure is null. Losses are in nats per completion token."""
LOGS_FOLDER = "logs"
ROOM_BYTES = 16 * 2**20
"""Bytes that must fit into the output folder before a run starts."""
DECIDED_KEYS = (
    "generation.dtype",
    "hardware.bf16",
    "lora.target_modules",
    "raft.prompts_per_update",
    "generation.project_form",
)
"""The keys whose `auto` is resolved only once, for the devices and the model that a run begins with."""
TASK_DIGESTS = {"prompts_digest": "tasks", "data_digest": "rows", "tools_digest": "tools"}
"""The keys of an identity that stand for what is trained on, with their names in messages."""
STORED_SOURCE = "run folder"
PYTHON_SOURCE = "Python arguments"


class OtherTasks(BadInput):
    """The output folder holds a run that began with other tasks or rows."""


class OutputFolder:
    """All writing of one command's output folder."""

    LAYOUT: Layout | None = None
    """The names that the command writes. Without a layout, the folder is only locked."""
    SPARED_FILES: tuple[str, ...] = ()
    """Files that are written with a backup copy, because nothing could rebuild them."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._lock: files.FileLock | None = None

    @contextlib.contextmanager
    def hold(self, fresh: bool) -> Iterator[None]:
        """Keep the folder open while the block runs. If `fresh`, an earlier one is moved aside first."""
        backup = self.set_aside() if fresh else None
        if backup:
            log.info("--fresh: the earlier run is now %s", backup)
        with contextlib.closing(self):
            self.open()
            yield

    def open(self) -> None:
        """Create, lock and load the folder.

        Raises:
            BadInput: it has foreign files under our names, another driver writes it, or it cannot be written.
        """
        self.require_own()
        try:
            self.path.mkdir(parents=True, exist_ok=True)
            with tempfile.TemporaryFile(dir=self.path) as probe:
                probe.write(bytes(ROOM_BYTES))
            self._lock = files.FileLock(self.path / LOCK_FILE)
            self._lock.write(files.name_this_process())
            if self.LAYOUT and not self.LAYOUT.owns(self.path):
                (self.path / self.LAYOUT.first_file).touch()
        except files.LockHeld as holder:
            raise BadInput(
                f"{self.path} is being written by {holder}; stop that run or choose another --output"
            ) from None
        except OSError as e:
            remedy = "make room there or choose" if e.errno == errno.ENOSPC else "choose"
            raise BadInput(
                f"cannot write {ROOM_BYTES >> 20} MiB to the output folder {self.path}: {e.strerror}; {remedy} another "
                "output_dir (--output)"
            ) from e
        self.migrate()
        self.load()

    def require_own(self, fresh: bool = False) -> None:
        """Raise BadInput if the command would replace something that it did not write. This check writes nothing.

        Args:
            fresh: the earlier run will be moved aside, so it is no conflict, even if another command wrote it.
        """
        foreign = self.list_foreign_entries()
        owner = find_owner(self.path)
        if foreign and owner not in (None, self.LAYOUT):
            if not fresh:
                raise BadInput(
                    f"{self.path} holds the results of another command; choose another --output, or use --fresh to "
                    "move them aside"
                )
            earlier_run = _list_earlier_run(self.path)
            foreign = [path for path in foreign if path not in earlier_run]
        refuse_foreign(foreign)

    def list_foreign_entries(self) -> list[Path]:
        return self.LAYOUT.list_foreign_entries(self.path) if self.LAYOUT else []

    def require_inputs_stay(self, inputs: Iterable[Path]) -> None:
        """Raise BadInput if --fresh would move one of the command's inputs."""
        moved_entries = _list_earlier_run(self.path)
        if not moved_entries:
            return

        folder = self.path.resolve()
        for given in inputs:
            # The path may pass through a link that is moved, or be a link to something that is moved.
            traversed_paths = [part.parent.resolve() / part.name for part in (given, *given.parents)]
            target = given.resolve()
            traversed_paths += [target, *target.parents]
            if target == folder or any(folder / entry.name in traversed_paths for entry in moved_entries):
                raise BadInput(
                    f"--fresh would move {given} aside with the earlier run, but this command reads it; choose "
                    "another --output, or use a copy that lies elsewhere"
                )

    def migrate(self) -> None:
        """Store the folder in today's format. Only `open` calls it, because it needs the lock."""

    def load(self) -> None:
        """Read the stored statistics. Subclasses whose folders have statistics override this."""

    def require_place(self) -> None:
        """Raises BadInput if the folder cannot be created or written. This check writes nothing."""
        parent = next(path for path in (self.path, *self.path.parents) if path.exists())
        if not parent.is_dir():
            raise BadInput(f"cannot create output folder {self.path}: {parent} is a file; choose another --output")
        if not os.access(parent, os.W_OK) or os.statvfs(parent).f_bavail == 0:
            raise BadInput(
                f"cannot write output folder {self.path}: {parent} is read-only or full; choose another --output"
            )

    def close(self) -> None:
        if self._lock is not None:
            self._lock.close()
            self._lock = None

    def set_aside(self) -> Path | None:
        """Move an earlier run to `<name>.before-<time>` (--fresh), and return that path; None if there is no run.

        Whatever else the folder has stays where it is.

        Raises:
            BadInput: the folder has foreign files under our names, a driver is writing it, or it cannot be moved.
        """
        self.require_own(fresh=True)
        if not _list_earlier_run(self.path):
            return None

        folder = self.path.resolve()
        backup = choose_backup_path(folder)
        with contextlib.closing(OutputFolder(folder)) as locked:
            locked.open()  # refused while another driver writes it
            earlier_run = _list_earlier_run(folder)
            has_other_entries = len(earlier_run) < len(list(folder.iterdir()))

            try:
                folder_must_stay = has_other_entries or self.path.is_symlink() or Path.cwd().is_relative_to(folder)
                if folder_must_stay:
                    backup.mkdir()
                    for entry in earlier_run:
                        entry.rename(backup / entry.name)
                else:
                    folder.rename(backup)
            except OSError as e:
                raise BadInput(
                    f"cannot move the run in {self.path} to {backup}: {e.strerror}; move it yourself, or choose "
                    "another --output"
                ) from e
        return backup

    def write_json(self, name: str, value: Any) -> None:
        self.write_text(name, format_json(value, indent=1) + "\n")

    def write_text(self, name: str, text: str) -> None:
        """Replace a file atomically. Raises RunStopped if it cannot be written."""
        with files.stop_on_write_error(self.path / name):
            if name in self.SPARED_FILES:
                files.write_text(self.path / f".{name}.spare", text)
            files.write_text(self.path / name, text)

    def find_whole_file(self, name: str) -> Path:
        """Return a file, or its backup copy if the file is truncated."""
        file = self.path / name
        backup = self.path / f".{name}.spare"
        if not backup.exists():
            return file

        text = file.read_bytes()
        backup_text = backup.read_bytes()
        is_truncated = text != backup_text and backup_text.startswith(text.rstrip(b"\0"))
        return backup if is_truncated else file

    def read_record(self) -> tuple[Record, Files]:
        """Return the statistics of the command that owns the folder, and its files, in today's format.

        Raises:
            BadInput: the folder has a newer format.
        """
        for layout in LAYOUTS:
            if layout.format and (self.path / layout.record).is_file() and layout.owns(self.path):
                return layout.format.read(self.find_whole_file(layout.record))
        return {}, Files(self.path)

    def read_config(self) -> dict[str, Any] | None:
        """The resolved config that this run was started with, or None in a new folder."""
        file = self.path / CONFIG_FILE
        if not file.is_file():
            return None

        _, stored_files = self.read_record()
        try:
            stored = yaml.safe_load(stored_files.read(self.find_whole_file(CONFIG_FILE).name)) or {}
        except (yaml.YAMLError, ValueError):
            stored = None
        if not isinstance(stored, dict):
            raise BadInput(f"{file} is not the settings of a haloforge run; choose another --output, or move it away")
        return stored

    def write_config(self, config: dict[str, Any]) -> None:
        self.write_text(CONFIG_FILE, format_yaml(seal_secrets(config, keep=True)))

    def require_same(self, before: Mapping[str, Any] | None, now: Mapping[str, Any]) -> None:
        """Raises BadInput, with the differences, if the folder was started with another identity (`before`)."""
        if before is None:
            return
        changed = list_differences(seal_secrets(before), now)
        settings = [line for line in changed if not line.startswith(tuple(TASK_DIGESTS))]
        inputs = [name for key, name in TASK_DIGESTS.items() if any(line.startswith(key) for line in changed)]
        if inputs:
            others = "".join(f"\n  {line}" for line in settings)
            raise OtherTasks(
                f"{self.path} cannot be resumed, because {' and '.join(inputs)} were added, removed or changed"
                + (f", and so were these settings:{others}" if others else ".")
                + "\nTo start over, use --fresh, which moves it aside, or choose another --output."
            )
        if changed:
            raise BadInput(
                f"{self.path} holds a run with other settings:\n  " + "\n  ".join(changed) + "\n"
                "  use --fresh to move it aside, choose another --output, or use the settings that it was started with"
            )


def list_named_paths(config: Block) -> list[Path]:
    """List the existing files and folders that the settings name, apart from the output folder."""
    named_paths = []
    stack: list[Any] = [config.model_dump(mode="json", exclude={"output_dir"}, exclude_defaults=True)]
    while stack:
        value = stack.pop()
        if isinstance(value, dict):
            stack += value.values()
        elif isinstance(value, list):
            stack += value
        elif isinstance(value, str) and value:
            with contextlib.suppress(BadInput, OSError, ValueError, RuntimeError):  # most strings are not paths
                named_paths.append(paths.find_input(value, "input"))
    return named_paths


def _list_earlier_run(folder: Path) -> list[Path]:
    """List the entries that --fresh moves."""
    owner = find_owner(folder)
    return owner.list_entries(folder) if owner else []


def resolve_config[ConfigT: RaftConfig | SftConfig](
    kind: type[ConfigT],
    config_name: str | None,
    typed: Mapping[str, Any],
    fresh: bool = False,
    typed_in: str = "command line",
) -> ResolvedConfig[ConfigT]:
    """Resolve a command's settings.

    In order of precedence: typed values, the config file, the output folder's settings (unless `fresh`), defaults. In a
    new folder, LlamaHome's environment variables override the defaults.
    """
    with suggest_upload(config_name or ""):
        file = schema.find_config(config_name) if config_name else None
    layers = [schema.read_layer(file)] if file else []
    layers.append(ConfigLayer(typed_in, typed))

    environment_values = read_environment(schema.list_keys(kind), os.environ)
    if any(layer.values.get("sft_checkpoint") for layer in layers):
        environment_values.pop("LLAMA_MODEL", None)  # the checkpoint knows its base
    environment_layers = [
        ConfigLayer(f"environment variable {name}", values) for name, values in environment_values.items()
    ]
    resolved = schema.resolve(kind, [*environment_layers, *layers])

    # Resolve again if the output folder holds a run, with that run's settings as the lowest layer.
    folder = OutputFolder(paths.resolve_output(resolved.config.output_dir))
    if fresh and file:
        folder.require_inputs_stay([file])
    stored = None if fresh else folder.read_config()
    if stored is not None:
        if set(stored) - set(kind.model_fields):
            raise BadInput(f"{folder.path} holds the results of another command; choose another --output")
        run_values = schema.find_changed_values(kind, stored)
        layers = [ConfigLayer(layer.source, _drop_decided_autos(layer.values, run_values)) for layer in layers]
        if file:
            layers[0] = ConfigLayer(layers[0].source, _drop_kept_keys(layers[0].values, file, folder))
        layers.insert(0, ConfigLayer(f"{STORED_SOURCE} {folder.path}", run_values))
        resolved = schema.resolve(kind, layers)
    return replace(resolved, file=file)


def _drop_kept_keys(values: Mapping[str, Any], file: Path, folder: OutputFolder) -> dict[str, Any]:
    """Drop the values that a shipped config has changed since the run began with it (`RunRecord.kept_despite`)."""
    statistics, _ = folder.read_record()
    kept_keys = statistics.get("run", {}).get("kept_despite", {}).get(file.name, ())
    return {key: value for key, value in values.items() if key not in kept_keys}


def _drop_decided_autos(values: Mapping[str, Any], run_values: Mapping[str, Any]) -> dict[str, Any]:
    """Drop each `auto` that the run has already resolved, so that the resolved value stays."""
    decided = {key for key in DECIDED_KEYS if key in run_values and values.get(key) in ("auto", "all-linear")}
    return {key: value for key, value in values.items() if key not in decided}
