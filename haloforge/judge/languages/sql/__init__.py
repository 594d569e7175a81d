"""SQL's record. Its tasks are a kind of their own (kinds/sql/)."""

from haloforge.judge.languages.record import KnownLanguage

RECORDS = (
    KnownLanguage(
        "sql",
        "SQL",
        "query.sql",
        called="sqlite",
        also="sqlite3",
        named_by=r"(?i)\bsql(?:ite)?\b",
        is_last_choice=True,
    ),
)
