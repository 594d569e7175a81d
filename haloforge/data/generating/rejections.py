"""The file beside a command's output that keeps the replies which were of no use, so that none is paid for twice."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

from haloforge import migrations
from haloforge.core.files import RowFile


class Rejections(RowFile):
    def __init__(self, output: Path) -> None:
        super().__init__(output.with_name(f"{output.stem}.rejected.jsonl"))

    def read(self) -> Iterator[dict[str, Any]]:
        return (migrations.REJECTION.upgrade(row, self.path) for row in super().read())

    def append(self, row: Mapping[str, Any]) -> None:
        super().append(migrations.REJECTION.stamp(dict(row)))
