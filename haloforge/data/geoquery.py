"""GeoQuery: people's questions about the geography of the United States, with queries and one SQLite database.

By Zelle and Mooney (1996), in the edition of Finegan-Dollak et al. (2018). Its repository lists no licence, so it is
fetched and never shipped.
"""

from __future__ import annotations

import json
import random
import re
from collections.abc import Iterator
from pathlib import Path

from haloforge.core.errors import BadInput
from haloforge.data.hub import fetch_pinned_files
from haloforge.judge.api.importers import parse_task
from haloforge.judge.api.sql import SqlVerifier
from haloforge.judge.api.tasks import GEOQUERY, Row

REPOSITORY = "jkkummerfeld/text2sql-data"
COMMIT = "5050bad2309a93636ea4788d3660c9202bf11e0e"
URL = f"https://raw.githubusercontent.com/{REPOSITORY}/{COMMIT}/data"
QUESTIONS = "geography.json"
DATABASE = "geography-db.added-in-2020.sqlite"
SHA256 = {
    QUESTIONS: "b20ad8ed357029c9efa49aa64434729f624591850f66b1137cabcc0e45273c1b",
    DATABASE: "98955372123cd9a8e761b00c2c67fbf221f1b8699927add538b53154c702dd3c",
}
SPLITS = ("train", "dev", "test", "examples")
SET_ASIDE = 100
"""How many of the published training questions join the 48 of the dev split."""
EXAMPLES = ("geoquery/10/17", "geoquery/169/0", "geoquery/15/10")
"""The few-shot examples: a lookup, a nested query and a superlative. They use the columns `traverse` and `border`,
whose meaning a small model does not guess. No held-out question has one of their queries."""


def read_split(split: str, folder: Path | None) -> list[Row]:
    """Return the tasks of a split, without those whose query fails or finds nothing.

    Args:
        folder: a folder with the dataset's two files. If None, they are downloaded.

    Raises:
        BadInput: the files cannot be fetched or found.
    """
    folder = folder or fetch_pinned_files("GeoQuery", URL, COMMIT, SHA256)
    database = next(folder.glob("geography*.sqlite"), None)
    if database is None or not (folder / QUESTIONS).is_file():
        raise BadInput(f"--input is {folder}; expected a folder with {QUESTIONS} and {DATABASE} of {REPOSITORY}")

    rows = list(_read_questions(folder / QUESTIONS, database.absolute()))
    if split == "test":
        return _keep_usable(rows, "test")

    train = _keep_usable(rows, "train")
    random.Random(0).shuffle(train)
    moved_to_dev = train[:SET_ASIDE]
    train = train[SET_ASIDE:]
    if split == "dev":
        return [*_keep_usable(rows, "dev"), *moved_to_dev]

    if split == "examples":
        by_id = {row["id"]: row for row in train}
        return [by_id[id_] for id_ in EXAMPLES if id_ in by_id]
    return [row for row in train if row["id"] not in EXAMPLES]


def _keep_usable(rows: list[Row], split: str) -> list[Row]:
    chosen = [row for row in rows if row["published_split"] == split]
    unusable = SqlVerifier(copies=False, allow_weak=True).find_unusable([*map(parse_task, chosen)])
    return [row for row in chosen if row["id"] not in unusable]


def _read_questions(file: Path, database: Path) -> Iterator[Row]:
    """Yield a task for each question.

    The dataset groups questions by the form of their query, with variables in place of names. `tags` names the form.
    """
    for form, query in enumerate(json.loads(file.read_bytes())):
        for number, sentence in enumerate(query["sentences"]):
            text = sentence["text"]
            sql = _shorten(query["sql"][0])
            values = {variable["name"]: variable["example"] for variable in query["variables"]} | sentence["variables"]
            for name, value in values.items():
                text = text.replace(name, value)
                sql = sql.replace(f'"{name}"', f"'{value}'")

            yield {
                "id": f"geoquery/{form}/{number}",
                "prompt": text,
                "database": str(database),
                "show_values": True,
                "graded_as": GEOQUERY,
                "reference": sql,
                "tags": [f"form {form}"],
                "published_split": sentence["question-split"],
            }


def _shorten(sql: str) -> str:
    """Write a query as people do: names in lower case, and no aliases where each FROM has one table."""
    if not re.search(r"DERIVED|JOIN|AS \w+alias\d+ ,", sql):
        sql = re.sub(r" AS \w+alias\d+|\w+alias\d+\.", "", sql)
    keywords = "SELECT|DISTINCT|FROM|AS|LEFT|OUTER|JOIN|ON|WHERE|AND|OR|NOT|IN|ALL|GROUP|ORDER|BY|HAVING|DESC|ASC|LIMIT"
    sql = re.sub(rf"\b(?!(?:{keywords})\b)\w+\b(?!\()", lambda name: name[0].lower().replace("alias", ""), sql)
    return re.sub(r"(?<=\() | (?=[),;])", "", sql)
