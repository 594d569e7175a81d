"""Formats the command that starts a new run from the model of one that cannot be resumed, such as after more tasks."""

from __future__ import annotations

import json
import logging
import math
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import yaml

from haloforge import config as schema
from haloforge.config import RaftConfig, ResolvedConfig, SftConfig
from haloforge.config.blocks import list_sources
from haloforge.config.deadline import Deadline
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.launch import read_launch
from haloforge.core.sealing import seal_secrets
from haloforge.judge.api.importers import unpin_if_outdated
from haloforge.run.folders.output import PYTHON_SOURCE, STORED_SOURCE, OtherTasks, OutputFolder
from haloforge.run.folders.run import RunFolder
from haloforge.run.reports.status import list_deadline_options

if TYPE_CHECKING:
    from haloforge.run.folders.sft import SftFolder

log = logging.getLogger("haloforge")

FINAL_MODEL = "final_model"
REPLACED_KEYS = ("model.name", "model.base", "sft_checkpoint", "output_dir")
FLAGS = {"prompts": "--tasks", "data.train_file": "--data"}


def list_set_keys(resolved: ResolvedConfig[Any], folder: RunFolder | SftFolder) -> list[str]:
    """List the settings that the user has set, in this command or in an earlier one on this folder.

    The stored config cannot tell them from the values that the run has chosen, nor from defaults that were typed.
    """
    run = folder.statistics["run"]
    values = resolved.config.model_dump(mode="json")
    changed = schema.find_changed_values(type(resolved.config), values)
    typed = [key for key, source in resolved.sources.items() if not source.startswith(STORED_SOURCE)]

    keys = set(run.get("set_keys", ()))

    # A typed key may be a whole block, or lie inside a mapping such as `verifier.args`.
    for key in schema.flatten(values):
        is_touched = any(key.startswith(f"{name}.") or name.startswith(f"{key}.") for name in typed)
        if key in typed or (is_touched and key in changed):
            keys.add(key)
    return sorted(keys)


@contextmanager
def suggest_going_on(
    resolved: ResolvedConfig[Any], folder: RunFolder | SftFolder, deadline: Deadline | None
) -> Iterator[None]:
    """Add the command to the block's BadInput, if the folder's tasks have changed or its starting model is gone."""
    try:
        yield
    except BadInput as error:
        if not _can_go_on(resolved, folder) or not (isinstance(error, OtherTasks) or _is_start_gone(folder)):
            raise
        raise BadInput(f"{error}\n{_describe_way_on(resolved, folder, deadline)}") from error


def warn_of_newer_rows(
    resolved: ResolvedConfig[Any],
    config: RaftConfig | SftConfig,
    folder: RunFolder | SftFolder,
    deadline: Deadline | None,
) -> None:
    """Give the command if the hub's data set has changed. The run keeps its commit, and so would never notice.

    Args:
        config: the settings with the run's commit.
    """
    key = "prompts" if isinstance(config, RaftConfig) else "data.train_file"
    pinned = list_sources(schema.flatten(config.model_dump(mode="json"))[key])
    if not _can_go_on(resolved, folder):
        return

    names = [unpin_if_outdated(name) for name in pinned]
    if changed := [name for name in names if name not in pinned]:
        onward = replace(resolved, config=resolved.config.with_values({key: names}))
        log.warning(
            "%s has changed on the hub, and this run keeps the rows that it began with.\n%s",
            " and ".join(changed),
            _describe_way_on(onward, folder, deadline),
        )


def _can_go_on(resolved: ResolvedConfig[Any], folder: RunFolder | SftFolder) -> bool:
    config = resolved.config
    is_control = isinstance(config, RaftConfig) and config.raft.control_of
    has_begun = bool(folder.statistics["run"].get("identity"))
    return not is_control and has_begun and (folder.path / FINAL_MODEL).is_dir()


def _describe_way_on(resolved: ResolvedConfig[Any], folder: RunFolder | SftFolder, deadline: Deadline | None) -> str:
    model, output = _find_end_of_chain(folder)
    is_raft = isinstance(folder, RunFolder)

    options: list[str | Path] = []
    if resolved.file:
        # The next Ray job gets another copy of the working directory, so the file's name must be relative to that.
        is_uploaded = paths.is_temporary(resolved.file)
        options += ["--config", str(resolved.file.relative_to(Path.cwd())) if is_uploaded else resolved.file]
    options += ["--checkpoint" if is_raft else "--model", model, "--output", output]
    if deadline:
        options += deadline.format_option()
    elif isinstance(folder, RunFolder) and not resolved.config.raft.num_cycles:
        options += list_deadline_options(folder.statistics)
    options += _format_settings(resolved, folder)

    command = read_launch().format_training("raft" if is_raft else "sft", *options)
    text = f"To go on from the trained model in a new run, in which held-out tasks stay held out:\n  {command}"
    if PYTHON_SOURCE in resolved.sources.values():
        # `model` takes an adapter too, so the call needs no other argument than the one that it has.
        argument = "sft_checkpoint" if is_raft and resolved.config.sft_checkpoint else "model"
        text += f"\nIn Python, repeat the call with {argument}={str(model)!r}, output_dir={str(output)!r}"
    return text


def _format_settings(resolved: ResolvedConfig[Any], folder: RunFolder | SftFolder) -> Iterator[str]:
    """Yield the options for the user's settings that the config file does not give."""
    values = schema.flatten(seal_secrets(resolved.config.model_dump(mode="json"), keep=True))
    in_file = {key for key, source in resolved.sources.items() if source == str(resolved.file)}

    keys = (values.keys() & list_set_keys(resolved, folder)) - in_file - set(REPLACED_KEYS)
    for key in keys & FLAGS.keys():
        for name in list_sources(values[key]):
            yield from (FLAGS[key], name)
    for key in sorted(keys - FLAGS.keys()):
        yield from ("--set", _format_setting(key, values[key]))

    # The checkpoint knows its base, and the file may name another starting model.
    if isinstance(folder, RunFolder) and resolved.file and schema.read_layer(resolved.file).values.get("model.name"):
        yield from ("--set", "model.name=null")


def _format_setting(key: str, value: Any) -> str:
    """Format a value for `--set`, in the plainest spelling that is read back as the same value."""
    spellings = [json.dumps(value, ensure_ascii=False)]
    if isinstance(value, str) and re.fullmatch(r"[\w./:-]+", value):
        spellings.insert(0, value)
    for spelling in spellings:
        with suppress(BadInput):
            if schema.parse_setting(f"{key}={spelling}") == (key, value):
                return f"{key}={spelling}"
    # For example, JSON writes 1e-05, which is a text in YAML.
    return f"{key}={yaml.safe_dump([value], default_flow_style=True, width=math.inf, allow_unicode=True)[1:-2]}"


def _find_end_of_chain(folder: OutputFolder) -> tuple[Path, Path]:
    """Return the model to go on from, and a free output folder: `run-2` after `run`, then `run-3`.

    Whoever repeats the first day's command on the third day gets the second day's model.
    """
    model = folder.path / FINAL_MODEL
    numbered = re.fullmatch(r"(.+)-(\d+)", folder.path.name)
    stem = folder.path.name
    number = 1
    if numbered and Path(_read_start_name(folder)).name == FINAL_MODEL:
        stem = numbered[1]
        number = int(numbered[2])

    while True:
        number += 1
        output = folder.path.parent / f"{stem}-{number}"
        if not output.exists():
            return model, output
        with suppress(BadInput):  # the folder is something else
            start = paths.find_input(_read_start_name(OutputFolder(output)), "model")
            if start.samefile(model) and (output / FINAL_MODEL).is_dir():
                model = output / FINAL_MODEL


def _read_start_name(folder: OutputFolder) -> str:
    settings: Mapping[str, Any] = schema.flatten(folder.read_config() or {})
    return str(settings.get("sft_checkpoint") or settings.get("model.name") or "")


def _is_start_gone(folder: RunFolder | SftFolder) -> bool:
    """Whether the run began from an earlier run's model, which has been moved or deleted since."""
    start = folder.statistics["run"].get("start")
    return start is not None and not Path(start).exists()
