"""Aligns rows of text in columns, for tables that are plain lines in a terminal or a file."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Sequence
from typing import Literal


def format_columns(rows: Iterable[Sequence[object]], justify: Literal["left", "right"] = "left") -> list[str]:
    """Return a line for each row, which is never wrapped. `justify` is for all columns but the first."""
    from rich.console import Console
    from rich.table import Table
    from rich.text import Text

    table = Table.grid(padding=(0, 2))
    for row in rows:
        table.add_row(*(Text(str(cell)) for cell in row))
    for column in table.columns[1:]:
        column.justify = justify

    lines = Console(width=sys.maxsize).render_lines(table, pad=False)
    return ["".join(segment.text for segment in line).rstrip() for line in lines]
