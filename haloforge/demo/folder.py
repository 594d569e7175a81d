"""The folder under HALOFORGE_HOME that holds a demo's tasks and base model, named after its recipe's digest.

build.py and vision/build.py generate the contents, and haloforge/actors/demo_base.py trains the base model.
"""

from __future__ import annotations

import hashlib
import json
from abc import ABC, abstractmethod
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Self

from haloforge.core.files import make_folder
from haloforge.model.checkpoint import StartPoint


class DemoFolder(ABC):
    """The data and base model of a demo under `home`/practice, made once per recipe."""

    def __init__(self, home: Path, steps: int) -> None:
        self.steps = steps
        """The number of optimizer steps that train the base."""
        self.folder = home / "practice" / self.digest

    @cached_property
    @abstractmethod
    def record(self) -> dict[str, object]:
        """Everything that the base model depends on, as stored in recipe.json."""

    @abstractmethod
    def fill(self, folder: Path) -> None:
        """Write the task sets into `folder`, and the untrained model (weights optional) into `folder`/random."""

    @cached_property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps(self.record, sort_keys=True).encode()).hexdigest()[:16]

    @property
    def base(self) -> Path:
        """The trained base model's folder. It is renamed into place, so if it exists it is complete."""
        return self.folder / "base"

    @property
    def untrained(self) -> Path:
        """The folder of the randomly initialised model, which a run's preflight checks use until there is a base."""
        return self.folder / "random"

    @property
    def start(self) -> DemoStart:
        return DemoStart(str(self.base if self.is_built() else self.untrained), demo=self)

    def is_built(self) -> bool:
        return (self.base / "config.json").is_file()

    def write_data(self) -> Self:
        """Atomically write the recipe, the tasks and the untrained model, unless the folder exists."""
        if not self.folder.is_dir():
            with make_folder(self.folder, shared=True) as temp_folder:
                (temp_folder / "random").mkdir(parents=True)
                (temp_folder / "recipe.json").write_text(json.dumps(self.record, indent=2) + "\n", encoding="utf-8")
                self.fill(temp_folder)
        return self


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoStart(StartPoint):
    """A demo's base model, as the model that a run starts from.

    The base model is trained only once Ray is running. Until then, config and tokenizer come from the untrained model.
    """

    demo: DemoFolder

    @property
    def base_name(self) -> str:
        return "the practice base"

    @property
    def digest(self) -> str:
        return self.demo.digest

    @property
    def has_weights(self) -> bool:
        """Always True, because the weights are trained locally when needed, and never downloaded."""
        return True

    def fetch_weights(self) -> None:
        """Do nothing, because the demo's weights are not on the hub."""

    def with_permanent_folders(self) -> StartPoint:
        return self
