"""Options of `improve` and `benchmark run` for text-to-SQL tasks: a spreadsheet of questions about a database."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated

import typer

from haloforge.core import paths
from haloforge.core.errors import BadInput

if TYPE_CHECKING:
    from haloforge.data.questions import ShownDatabase

Database = Annotated[
    str | None, typer.Option(help="SQLite file or SQL script that a spreadsheet of questions and queries is about")
]
Tables = Annotated[str | None, typer.Option(help="with --database: the tables that prompts show: orders,items (all)")]
NoValues = Annotated[bool, typer.Option("--no-values", help="with --database: prompts show none of its values")]


def choose_database(database: str | None, tables: str | None, no_values: bool) -> ShownDatabase | None:
    """Return the database that the options name, if any. Raises BadInput."""
    if database is None:
        if tables or no_values:
            raise BadInput(f"{'--tables' if tables else '--no-values'} needs --database")
        return None

    from haloforge.data.questions import ShownDatabase
    from haloforge.judge.api.sql import refuse_address

    refuse_address(database)
    names = tuple(name.strip() for name in tables.split(",")) if tables else ()
    return ShownDatabase(paths.find_input(database, "database").resolve(), names, not no_values)
