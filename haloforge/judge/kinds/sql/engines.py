"""Recognise the addresses, files and dumps of other database engines, to explain that only SQLite is supported."""

from __future__ import annotations

import os
import re

from haloforge.core.errors import BadInput

_ADDRESS = re.compile(r"\w\w:/|jdbc:|[:/][^/]*@|\b(?:password|pwd|host|server|dbname)\s*=", re.I)
_SIGNS = {
    "DuckDB": r"^.{8}DUCK|duckdb:",
    "PostgreSQL": r"^PGDMP|postgres|pg_catalog|from stdin;|\btable (?:if exists )?public\.|\bdbname=",
    "MySQL or MariaDB": r"mysql|mariadb|\bengine\s*=|\bauto_increment\b",
    "SQL Server": r"^TAPE|mssql|sqlserver|\[dbo\]|\nGO\r?\n",
    "Oracle": r"oracle[:+]|\bvarchar2\b",
    "Microsoft Access": r"^.{4}Standard (?:Jet|ACE) DB",
}
ONLY_SQLITE = "haloforge runs only SQLite: copy the tables into an SQLite file, and write the queries in its dialect"


def is_address(name: str) -> bool:
    """Whether `name` is a URL or a connection string. That may hold a password, so it must never be printed."""
    return bool(_ADDRESS.search(name)) and not os.path.exists(name)


def refuse_address(name: str) -> None:
    """Raise BadInput, without quoting it, for a URL or a connection string."""
    if re.search(r"\bsqlite[\w+]*:/", name):
        raise BadInput("the database is given as a URL; give the path of its SQLite file")
    if is_address(name):
        engine = _find_engine(name)
        server = f"a server ({engine})" if engine else "a server"
        raise BadInput(f"the database is the address of {server}, but {ONLY_SQLITE}")


def refuse_other_engine(content: str, name: str) -> None:
    """Raise BadInput if a file that SQLite cannot read has the signs of another engine."""
    if engine := _find_engine(content):
        raise BadInput(f"{name} is made for {engine}, but {ONLY_SQLITE}") from None


def _find_engine(text: str) -> str:
    """Return the engine whose sign comes first in the text, or ""."""
    positions = {}
    for name, signs in _SIGNS.items():
        sign = re.search(signs, text, re.I | re.S)
        if sign:
            positions[name] = sign.start()
    return min(positions, key=positions.__getitem__, default="")
