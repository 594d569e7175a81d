"""Limits on a coding assistant: only paths inside the working directory, and no code outside the sandbox."""

from __future__ import annotations

import os
from pathlib import Path

from haloforge import config as schema
from haloforge.assistant.allowed_settings import INPUT_KEYS, is_allowed
from haloforge.config import RaftConfig, ResolvedConfig
from haloforge.config.blocks import list_sources
from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.jobs.preparation.commits import SOURCE_KEYS
from haloforge.judge.api.importers import list_read_files

MAX_TEXT_BYTES = 2**20
"""The size limit of code, of tests, and of a prompt."""


def resolve_inside(name: str | Path) -> Path:
    """Return the path with symlinks resolved. Raises BadInput if it is outside the working directory."""
    path = Path(os.path.realpath(os.path.expanduser(name)))
    if not path.is_relative_to(Path.cwd()):
        raise BadInput(f"{name} leads out of {Path.cwd()}, the folder that this server works in; name a path below it")
    return path


def find_text_file(name: str) -> Path:
    """Resolve the path of a regular file in the working directory. Raises BadInput, also above MAX_TEXT_BYTES."""
    path = resolve_inside(name)
    if not path.is_file():
        raise BadInput(f"{name} is no file in {Path.cwd()}")
    require_size(name, path.stat().st_size)
    return path


def require_size(what: str, size: int) -> None:
    if size > MAX_TEXT_BYTES:
        raise BadInput(f"{what} has {size} bytes, and {MAX_TEXT_BYTES} are taken: use the command `haloforge verify`")


def resolve_run_folder(name: str) -> Path:
    """Check a folder and its symlinks with `resolve_inside`. `final_model` is exempt: it may link to the base model."""
    folder = resolve_inside(name)
    for entry in folder.glob("*"):
        if entry.is_symlink() and entry.name != "final_model":
            resolve_inside(entry)
    return folder


def find_config_inside(name: str) -> Path:
    """Find a config file inside the working directory, or among those shipped with haloforge."""
    resolve_inside(name)
    file = schema.find_config(name)
    return file if file.parent == schema.shipped_configs() else resolve_inside(file)


def require_bounded_run(resolved: ResolvedConfig[RaftConfig], allow_weak: bool) -> None:
    """Raise BadInput if a setting breaks these limits. Config files count too: the assistant may have written them."""
    resolve_run_folder(resolved.config.output_dir)
    changed = schema.find_changed_values(RaftConfig, resolved.config.model_dump(mode="json"))
    for key, value in changed.items():
        if key in INPUT_KEYS:
            names = value.values() if isinstance(value, dict) else list_sources(value)
            for name in names:
                _require_input_inside(name, key in SOURCE_KEYS)

        is_granted_by_user = key == "allow_weak" and allow_weak
        if not (is_allowed(key, value) or is_granted_by_user or _is_shipped(resolved, key)):
            raise BadInput(
                f"this value of {key} may reach beyond the sandbox: leave it out, or ask the user to start the run "
                "with `haloforge raft train`"
            )


def _is_shipped(resolved: ResolvedConfig[RaftConfig], key: str) -> bool:
    """Whether the key's value, including nested keys, comes entirely from configs shipped with haloforge."""
    sources = [source for name, source in resolved.sources.items() if f"{name}.".startswith(f"{key}.")]
    return {Path(source).parent for source in sources} == {schema.shipped_configs()}


def _require_input_inside(name: str, names_rows: bool) -> None:
    """Raise BadInput if the input resolves outside the working directory, also by way of HALOFORGE_HOME.

    A name that exists in neither place is allowed: it is a hub id, or the run will reject it.
    """
    in_working_directory = resolve_inside(name.removeprefix(paths.BUILTIN_PREFIX))
    for source in (in_working_directory, paths.home() / name):
        files = [file for file in list_read_files(source) if file.exists()]
        if source.exists() or files:
            resolve_inside(source)
            if names_rows:
                for file in files:  # a shard may be a link
                    resolve_inside(file)
            return
