"""LlamaHome's `ModelManager` and `TrainingManager`, implemented with haloforge's registry and trainer.

Every method runs synchronously. Under a running event loop, as in a notebook, its result may also be awaited:

    folder = ModelManager().download_model("llama", "3.2-1b")
    folder = await ModelManager().download_model("llama", "3.2-1b")
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
from collections.abc import Callable, Coroutine, Generator
from functools import wraps
from pathlib import Path, PosixPath
from typing import Any, NoReturn, Self

from haloforge.core.errors import BadInput, RunStopped
from haloforge.model.known import PROJECT_REGISTRY, find_known_model
from haloforge.registry import files

FolderName = str | Path
SAMPLES = Path("data/training/samples")


_ARGUMENTS = {"model_name": "family", "model_version": "version"}
"""Keyword in LlamaHome's documentation → the parameter's name here."""
_SETTINGS = {
    "num_epochs": "training.epochs",
    "learning_rate": "training.learning_rate",
    "batch_size": "training.batch_size",
}
"""Keyword in LlamaHome's documentation → the key of the SFT config."""


def allow_await(method: Callable[..., Any]) -> Callable[..., Any]:
    """Under a running event loop, make the method's result usable both with `await` and without."""

    @wraps(method)
    def call(*arguments: Any, **keywords: Any) -> Any:
        result = method(*arguments, **{_ARGUMENTS.get(name, name): value for name, value in keywords.items()})
        try:
            asyncio.get_running_loop()
        except RuntimeError:
            return result
        return AwaitablePath(result) if isinstance(result, Path) else AwaitableBool(result)

    return call


class AwaitablePath(PosixPath, Coroutine[None, None, Path]):
    """A path that is also a finished coroutine, so that `await` and `asyncio.create_task` accept it."""

    def __await__(self) -> Generator[None, None, Path]:
        yield from ()
        return Path(self)

    def send(self, value: None) -> NoReturn:
        raise StopIteration(Path(self))

    def throw(self, error: Any, *more: Any) -> NoReturn:
        raise error

    def close(self) -> None:
        pass


class AwaitableBool(int):
    """A truth value that can also be awaited. None counts as false."""

    def __new__(cls, answer: bool | None) -> Self:
        return super().__new__(cls, bool(answer))

    def __await__(self) -> Generator[None, None, bool]:
        yield from ()
        return bool(self)


class ModelManager:
    """Manages `data/models/<family>/<version>`: symlinks into the hub cache, so that nothing is stored twice."""

    def __init__(self, data_dir: FolderName = "data/models") -> None:
        self.data_dir = self.models_dir = Path(data_dir)
        self.workspace_root = Path.cwd()
        self.config_file = self.workspace_root / PROJECT_REGISTRY

    def path(self, family: str, version: str | None = None) -> Path:
        """Return the path of the model's symlink. Raises BadInput if the registry does not know the model."""
        model = find_known_model(family, version)
        if model is None:
            raise BadInput(f"{family} is no family of the registry; see haloforge models list")
        return self.data_dir / model.family / model.version

    @allow_await
    def download_model(self, family: str, version: str | None = None, anyway: bool = False) -> Path:
        """Fetch a model, check its files, and return its folder. See `haloforge.registry.files.download_model`."""
        link = self.path(family, version)
        folder = files.download_model(family, version, anyway)
        link.parent.mkdir(parents=True, exist_ok=True)
        link.unlink(missing_ok=True)
        link.symlink_to(folder)
        return link

    @allow_await
    def validate_model_files(self, family: str, version: str | None = None) -> bool:
        """Whether all of the model's files are present and intact, and haloforge can use the model."""
        link = self.path(family, version)
        return link.exists() and all(check.good for check in files.examine_model(link.resolve()))

    @allow_await
    def cleanup_model_files(self, family: str, version: str | None = None) -> None:
        """Delete the model's files. Raises BadInput where there are none."""
        link = self.path(family, version)
        files.remove_model(family, version)
        link.unlink(missing_ok=True)


class TrainingManager:
    """Fine-tuning as `haloforge sft train` does it, from data in `data/training/samples`."""

    def __init__(self, output_dir: FolderName = "data/models/finetuned") -> None:
        self.output_dir = Path(output_dir)

    @allow_await
    def train_model(
        self, family: str, version: str | None = None, data: FolderName | None = None, **settings: Any
    ) -> Path:
        """Fine-tune a model on a JSONL file, and return the folder of the result.

        Args:
            data: the training file. None: the only file in `data/training/samples`.
            settings: keys of the SFT config, with `__` for the dot: `training__warmup_ratio=0.1`. The short names
                `num_epochs`, `learning_rate` and `batch_size` also work.

        Raises:
            BadInput: no such model or data.
            RunStopped: the training failed; it has printed why.
        """
        model = find_known_model(family, version)
        name = model.id if model else family
        label = f"{model.family}-{model.version}" if model else family.rpartition("/")[2]
        output = self.output_dir / label

        overrides = {_SETTINGS.get(key, key).replace("__", "."): value for key, value in settings.items()}
        command = ["--model", str(name), "--data", str(data or find_only_sample()), "--output", str(output)]
        for key, value in overrides.items():
            command += ["--set", f"{key}={value}"]

        exit_code = subprocess.run([sys.executable, "-m", "haloforge.sft", *command]).returncode
        if exit_code:
            raise RunStopped(f"the training of {name} ended with exit code {exit_code}")
        return output / "final_model"


def find_only_sample() -> Path:
    """Return the only JSONL file in LlamaHome's samples folder. Raises BadInput unless there is exactly one."""
    sample_files = sorted(SAMPLES.glob("*.jsonl"))
    if len(sample_files) != 1:
        raise BadInput(f"{SAMPLES} has {len(sample_files)} JSONL files: name one as data")
    return sample_files[0]
