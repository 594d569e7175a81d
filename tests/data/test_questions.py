"""A spreadsheet of questions and queries becomes SQL tasks."""

from __future__ import annotations

import zipfile
from pathlib import Path

import pytest

from haloforge.core import texts
from haloforge.core.errors import BadInput
from haloforge.data.questions import ShownDatabase, read_questions
from haloforge.judge.kinds import get_subject
from tests.support.shop import write_database

NAMES, CITIES = "SELECT name FROM customers", "SELECT city FROM customers"


@pytest.fixture
def convert(tmp_path, home):
    def convert(content, name="questions.csv"):
        (tmp_path / name).write_bytes(content.encode() if isinstance(content, str) else content)
        tasks = read_questions(tmp_path / name, database)
        return [(get_subject(task), task.reference, *task.database.other_references) for task in tasks]

    database = ShownDatabase(write_database(tmp_path / "shop.db"))
    return convert


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "header", ["Question,Query", "query,SQL", "Frage,Antwort", "prompt,answer,author", "", "Title"]
)
@pytest.mark.parametrize("question", ["Who buys?", "Select all names from the list"])
def test_question_and_query_are_found_under_any_heading_or_none(convert, header, question):
    row = f"{question},{NAMES}" + ",me" * header.endswith("author")
    assert convert(f"{header}\n{row}\n{row}\n") == [(question, NAMES)]


@pytest.mark.few(3)
@pytest.mark.parametrize(
    ("text", "task"),
    [
        (f"question,query,Instructions\nWho?,{NAMES},By name.", ("Who?\n\nBy name.", NAMES)),
        (f"question,query,hint\nWho?,{NAMES},Select one from each.", ("Who?\n\nSelect one from each.", NAMES)),
        (f"question,generated_sql,gold_sql\nWho?,{CITIES},{NAMES}", ("Who?", NAMES)),
        (f"question,query\nWho?,{NAMES};{CITIES};", ("Who?", NAMES, CITIES)),
        (f"question,Alternative SQL,SQL\nWho?,{CITIES},{NAMES}", ("Who?", NAMES, CITIES)),
        (f"question,query\nWho?,{NAMES}\nWho?,{CITIES}", ("Who?", NAMES, CITIES)),
        (f"prompt,question,sql\nBe exact.,Who?,{NAMES}\nBe exact.,Why?,", ("Who?", NAMES)),
        (f"Question,Question text,SQL\nQ1,Who?,{NAMES}", ("Who?", NAMES)),
        (f"Author:,Ann,2024\nquestion,query,hint\nWho?,{NAMES},All.", ("Who?\n\nAll.", NAMES)),
        (f"1,easy,{NAMES},Who is there?", ("Who is there?", NAMES)),
        (f'q,a\nWho?,"```sql\n-- all\n{NAMES}\n```"', ("Who?", f"-- all\n{NAMES}")),
        (f"Who?\t{NAMES};\nWho?\t{NAMES};", ("Who?", f"{NAMES};")),
        (f"Who?,{NAMES};{CITIES};", ("Who?", NAMES, CITIES)),
        ("Who?;SELECT id, name, city FROM customers", ("Who?", "SELECT id, name, city FROM customers")),
        (f"Frage;SQL\nWer, wo, wie?;{NAMES}\nWer, wo, wie?;{NAMES}", ("Wer, wo, wie?", NAMES)),
    ],
)
def test_each_column_gets_its_role(convert, text, task):
    assert convert(text) == [task]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (f"question,ours,theirs\nWho?,{NAMES},{CITIES}", "'ours' and 'theirs' could each be the reference"),
        (f"question,sql,corrected\nWho?,{NAMES},{CITIES}", "'sql' and 'corrected' could each be the reference"),
        (f"de,en,sql\nWer kauft?,Who buys?,{NAMES}", "'de' and 'en' could each hold the questions"),
        ("question,answer\nWho?,Ada", "no column of queries"),
        (f"question,query,hint\n,{NAMES},By name.", "no column seems to hold the questions"),
        ("", "no column of queries"),
    ],
)
def test_unclear_columns_are_named(convert, text, message):
    with pytest.raises(BadInput, match=message):
        convert(text)


def test_a_windows_encoding_is_refused_with_advice(convert):
    with pytest.raises(BadInput, match=r'is not UTF-8 \(line 2\).*"CSV UTF-8"'):
        convert(f"question,query\r\nWer zählt €?,{NAMES}\r\n".encode("cp1252"))


def test_a_workbook_is_read_from_the_sheet_that_has_queries(convert, caplog):
    workbook = Path(__file__).with_name("questions.xlsx").read_bytes()
    assert convert(workbook, "a.xlsx") == [("Wer zählt?\n\n100", NAMES)]
    assert "'line 5': it has no query" in caplog.text
    with pytest.raises(BadInput, match="cannot read the workbook"):
        convert(workbook[:999], "a.xlsx")


def test_rows_that_teach_nothing_are_named_by_their_lines(convert, caplog):
    rows = f"question,query\nWhy?,\nWhere?,SELECT town FROM customers\nWho is 99?,{NAMES} WHERE age = 99\n"
    with pytest.raises(BadInput, match="has no question with a query that finds something"):
        convert(rows)
    assert len(convert(f"{rows}Who?,{NAMES}\n")) == 1
    assert "line 2: it has no query" in caplog.text
    assert "line 3: its reference is not valid on this database: no such column: town" in caplog.text
    assert "line 4: any query that finds nothing would pass" in caplog.text


def test_a_query_that_finds_rows_only_on_a_changed_copy_is_left_out(tmp_path, home, caplog):
    rows = ", ".join(f"({number}, {1 + (number > 5)}, {7 * number})" for number in range(1, 61))
    script = f"CREATE TABLE bills(id INTEGER PRIMARY KEY, state INT, total INT); INSERT INTO bills VALUES {rows};"
    (tmp_path / "a.sql").write_text(script)
    (tmp_path / "a.csv").write_text("All?,SELECT id FROM bills\nBig?,SELECT id FROM bills WHERE state=1 AND total>100")
    assert len(read_questions(tmp_path / "a.csv", ShownDatabase(tmp_path / "a.sql"))) == 1
    assert "'line 2': any query that finds nothing" in caplog.text


@pytest.mark.parametrize(
    ("heading", "second", "ids"),
    [
        ("ID", "q9", ["q7", "q9"]),
        ("Question id", "9", ["q7", "9"]),
        ("id", "", ["q7", "line 3"]),
        ("id", "q7", ["line 2", "line 3"]),
    ],
)
def test_a_sheets_own_ids_name_its_tasks_unless_they_repeat(tmp_path, home, caplog, heading, second, ids):
    (tmp_path / "a.csv").write_text(f"{heading},question,query\nq7,Who?,{NAMES}\n{second},Where?,{CITIES}\n")
    tasks = read_questions(tmp_path / "a.csv", ShownDatabase(write_database(tmp_path / "shop.db")))
    assert [task.id for task in tasks] == ids
    assert ("2 questions have the id 'q7'" in caplog.text) == (second == "q7")


def test_a_tsv_is_split_at_its_tabs(convert):
    text = f"question\tquery, as written, by hand\nWho, and why, now?\t{NAMES}\n"
    assert convert(text, "a.tsv") == [("Who, and why, now?", NAMES)]


def test_a_workbook_that_unpacks_hugely_is_refused(convert, tmp_path, monkeypatch):
    monkeypatch.setattr(texts, "HARMLESS_BYTES", 1000)
    with zipfile.ZipFile(tmp_path / "big", "w", zipfile.ZIP_DEFLATED) as archive:
        archive.writestr("xl/sharedStrings.xml", "a" * (1 << 20))
    with pytest.raises(BadInput, match="unpacks to over"):
        convert((tmp_path / "big").read_bytes(), "a.xlsx")
