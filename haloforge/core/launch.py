"""Records how a command was started, and formats suggested commands to match: for a Ray job, as job submissions."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.escapes import format_json


@dataclass(frozen=True)
class Launch:
    folder: str = "."
    """The folder that relative inputs are in. For an uploaded folder, the path is known only from cluster/submit.sh."""
    head: str | None = None
    """The address of the Ray head, if the command is a submitted job."""
    is_uploaded: bool = False

    def format_job(self, *entrypoint: str | Path) -> str:
        upload: tuple[str, ...] = ("--working-dir", self.folder) if self.is_uploaded else ()
        if upload and self.folder != ".":  # as cluster/submit.sh does, so that the next job can name it too
            upload += ("--metadata-json", format_json({"submitted_from": self.folder}))
        submit = format_command("ray", "job", "submit", "--address", str(self.head), *upload, "--", *entrypoint)
        return f"RAY_AUTH_MODE=token {submit}" if os.environ.get("RAY_AUTH_MODE", "token") == "token" else submit

    def format_raft(self, *options: str | Path) -> str:
        return self.format_training("raft", *options)

    def format_training(self, kind: Literal["raft", "sft"], *options: str | Path) -> str:
        """Format the command that starts a training as this launch did. Paths among the options must be absolute."""
        if self.head:
            return self.format_job("python", "-m", f"haloforge.{kind}", *map(str, options))
        if Path(self.folder).is_dir() and not Path.cwd().samefile(self.folder):
            command = shlex.join([sys.executable, "-m", f"haloforge.{kind}", *map(str, options)])
            return f"cd {shlex.quote(self.folder)} && {command}"
        return format_command("haloforge", kind, "train", *options)


def read_launch() -> Launch:
    """Describe how this process was started."""
    if not paths.is_in_job():
        return Launch(str(Path.cwd()))
    if not paths.is_temporary(Path.cwd()):
        return Launch(str(Path.cwd()), os.environ.get("RAY_ADDRESS"))
    metadata = json.loads(os.environ["RAY_JOB_CONFIG_JSON_ENV_VAR"]).get("metadata") or {}
    return Launch(metadata.get("submitted_from", "."), os.environ.get("RAY_ADDRESS"), is_uploaded=True)


@contextmanager
def suggest_upload(name: str) -> Iterator[None]:
    """Add an upload command to the block's BadInput, if `name` is relative and this Ray job uploaded no folder."""
    try:
        yield
    except BadInput as missing:
        launch = read_launch()
        is_job_without_upload = launch.head and not launch.is_uploaded
        if not is_job_without_upload or Path(name).expanduser().is_absolute():
            raise
        command = Launch(".", launch.head, is_uploaded=True).format_job("python", *sys.orig_argv[1:])
        raise type(missing)(f"{missing}. To send your folder along with the job, type there:\n  {command}") from None


def format_command(program: str, *arguments: str | Path) -> str:
    """Format a command for the user's shell. A program of this environment gets its full path unless PATH finds it.

    In a job the full path is always used, because the job has the head node's PATH, not the user's.
    """
    environment_program = Path(sys.executable).with_name(program)
    on_path = None if paths.is_in_job() else shutil.which(program)
    needs_path = environment_program.exists() and not (on_path and environment_program.samefile(on_path))
    words = (environment_program if needs_path else program, *arguments)
    return shlex.join(paths.format_path(word) if isinstance(word, Path) else word for word in words)
