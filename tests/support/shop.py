"""A small database of a shop, for the tests of SQL."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from pathlib import Path

from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.verifiers import get_verifier

COUNT_UP = "WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n)"
SHOP_SCRIPT = """
CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT UNIQUE, city TEXT, age INTEGER);
CREATE TABLE orders (id INTEGER PRIMARY KEY, customer_id INTEGER REFERENCES customers (id), total REAL);
INSERT INTO customers VALUES (1, 'Ada', 'Oslo', 36), (2, 'Bo', 'Oslo', 52), (3, 'Cy', 'Rome', 36),
    (4, 'Di', 'Lima', 19), (5, 'Ed', 'Rome', 44), (6, 'Flo', 'Bern', 61);
INSERT INTO orders VALUES (1, 1, 0.1), (2, 1, 0.2), (3, 2, 0.3), (4, 3, 70),
    (5, 5, 12.5), (6, 6, 99), (7, 6, 8), (8, 6, 5);
"""


def write_database(path: Path, script: str = SHOP_SCRIPT) -> Path:
    path.parent.mkdir(parents=True, exist_ok=True)
    with closing(sqlite3.connect(path)) as connection:
        connection.executescript(script)
    return path


def make_task(database, reference, **more):
    return parse_prompt({"prompt": "?", "database": str(database), "reference": reference, **more})


def judge(database, reference, answer, **more):
    return get_verifier("auto", max_workers=1).verify(answer, make_task(database, reference, **more))
