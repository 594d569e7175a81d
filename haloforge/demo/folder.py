"""Where the tasks and the base model of a demo are kept: a folder under HALOFORGE_HOME, named after its recipe.

Not here: what is in it (build.py, vision/build.py), and the training of the base (haloforge/actors/demo_base.py).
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
        """All that the base depends on, as it stands in recipe.json."""

    @abstractmethod
    def fill(self, folder: Path) -> None:
        """Write the task sets into `folder`, and into `folder`/random the untrained model, which may lack weights."""

    @cached_property
    def digest(self) -> str:
        return hashlib.sha256(json.dumps(self.record, sort_keys=True).encode()).hexdigest()[:16]

    @property
    def base(self) -> Path:
        """Where the trained base belongs; a folder here is complete, because it is renamed into place."""
        return self.folder / "base"

    @property
    def untrained(self) -> Path:
        """The folder of the base before its training, which a run is checked with."""
        return self.folder / "random"

    @property
    def start(self) -> DemoStart:
        return DemoStart(str(self.untrained), demo=self)

    def is_built(self) -> bool:
        return (self.base / "config.json").is_file()

    def write_data(self) -> Self:
        """Write all but the base, where it is not there yet: written aside and renamed, it is whole or absent."""
        if not self.folder.is_dir():
            with make_folder(self.folder, shared=True) as aside:
                (aside / "random").mkdir(parents=True)
                (aside / "recipe.json").write_text(json.dumps(self.record, indent=2) + "\n", encoding="utf-8")
                self.fill(aside)
        return self


@dataclass(frozen=True, slots=True, kw_only=True)
class DemoStart(StartPoint):
    """A demo's base as a start point. Until Ray runs and trains it, the untrained model gives size and tokenizer."""

    demo: DemoFolder

    @property
    def base_name(self) -> str:
        return "the practice base"

    @property
    def digest(self) -> str:
        return self.demo.digest

    @property
    def has_weights(self) -> bool:
        return True

    def fetch_weights(self) -> None:
        """Do nothing, because the demo's weights are not on the hub."""

    def with_permanent_folders(self) -> StartPoint:
        return self
