"""The option that maps a file's columns to haloforge's fields, for every command that reads rows."""

from __future__ import annotations

from typing import Annotated

import typer

from haloforge.core.errors import BadInput

Columns = Annotated[
    list[str] | None,
    typer.Option(
        "--column",
        metavar="FIELD=COLUMN",
        help="read a field from this column, as in prompt=input; FIELD= leaves it unread (repeatable)",
    ),
]


def parse_columns(typed: list[str] | None) -> dict[str, str]:
    """Return the mapping of the `--column` options. Raises BadInput."""
    columns: dict[str, str] = {}
    for pair in typed or ():
        field, equals, column = pair.partition("=")
        if not field or not equals:
            raise BadInput(f"--column is {pair!r}; expected FIELD=COLUMN, such as prompt=input")
        if columns.setdefault(field, column) != column:
            raise BadInput(f"--column maps {field} twice, to {columns[field]!r} and {column!r}; choose one")
    return columns
