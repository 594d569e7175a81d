"""A changed copy is a database that its owner could have."""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from haloforge.judge.kinds.sql import databases
from tests.support.shop import COUNT_UP, judge, make_task, write_database

pytestmark = pytest.mark.usefixtures("home")

SPENT = "SELECT {} FROM bills JOIN clients ON clients.id = client_id WHERE name = '{}'"
FAULTS = {
    "a code has another meaning": "SELECT * FROM statuses EXCEPT VALUES (1, 'open'), (2, 'paid'), (3, 'void')",
    "a bill has no client": "SELECT id FROM bills WHERE client_id NOT IN (SELECT id FROM clients)",
    "a line has no bill": "SELECT * FROM lines WHERE bill_id NOT IN (SELECT id FROM bills)",
    "a client has no bill": "SELECT id FROM clients WHERE id NOT IN (SELECT client_id FROM bills)",
    "a total is wrong": "SELECT id, total FROM bills EXCEPT SELECT bill_id, SUM(price * units) FROM lines GROUP BY 1",
    "a rowid has changed": "SELECT * FROM lines WHERE (rowid + 1) / 2 != bill_id",
    "a table is empty": "SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM statuses, clients, bills, lines INDEXED BY by_bill)",
    "the full-text index is stale": "SELECT id FROM clients EXCEPT SELECT rowid FROM words('client')",
}


def write_billing(path, clients, declared=True):
    client, status, bill = (f"REFERENCES {name}" * declared for name in ("clients", "statuses", "bills"))
    script = f"""
        CREATE TABLE statuses (id INTEGER PRIMARY KEY, label TEXT);
        CREATE TABLE clients (id INTEGER PRIMARY KEY, name TEXT UNIQUE, age INT);
        CREATE TABLE bills (id INTEGER PRIMARY KEY, client_id INT {client}, status_id INT {status}, day, total INT);
        CREATE TABLE lines (bill_id INT {bill}, price INT, units INT);
        CREATE INDEX by_bill ON lines (bill_id);
        CREATE VIRTUAL TABLE words USING fts5(name, content=clients, content_rowid=id);
        INSERT INTO statuses VALUES (1, 'open'), (2, 'paid'), (3, 'void');
        {COUNT_UP} INSERT INTO clients SELECT i, 'client ' || i, 18 + i % 61 FROM n LIMIT {clients};
        {COUNT_UP} INSERT INTO lines SELECT (i + 1) / 2, 1 + i * 7 % 997, 1 + i % 5 FROM n LIMIT {4 * clients};
        INSERT INTO bills SELECT bill_id, (bill_id + 1) / 2, 1 + bill_id % 3,
            date('2024-01-01', bill_id || ' days'), SUM(price * units) FROM lines GROUP BY 1;
        INSERT INTO words (words) VALUES ('rebuild');
    """
    return write_database(path / "billing.db", script)


@pytest.mark.few(1)
@pytest.mark.parametrize("declared", [True, False], ids=["declared", "inferred"])
@pytest.mark.parametrize("clients", [40, 20_000], ids=["whole", "sampled"])
def test_what_holds_in_the_database_holds_in_each_copy(tmp_path, clients, declared):
    database = make_task(write_billing(tmp_path, clients, declared), "SELECT 1").database
    copies = databases.find_copies(databases.find_snapshot(database.path, database.digest))
    assert len({copy.read_bytes() for copy in copies}) == 9
    for copy in copies:
        with closing(sqlite3.connect(f"file:{copy}?immutable=1", uri=True)) as connection:
            assert [fault for fault, query in FAULTS.items() if connection.execute(query).fetchone()] == [], copy.name
            assert connection.execute("SELECT COUNT(*) FROM clients").fetchone()[0] < 1000


def test_samples_have_the_rows_that_a_question_is_about(tmp_path):
    billing, reference = write_billing(tmp_path, 20_000), SPENT.format("MAX(total)", "client 7777")
    assert judge(billing, reference, SPENT.format("COALESCE(MAX(total), 0)", "client 7777")).success
    lucky = judge(billing, reference, "SELECT MAX(total) FROM bills WHERE client_id = 7777")
    assert (lucky.success, lucky.metadata["right_on_database"]) == (False, True)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("question", "reference", "answer", "passes"),
    [
        ("client 7 has the id 7", SPENT.format("day", "client 7"), "SELECT day FROM bills WHERE client_id = 7", True),
        ("Days?", SPENT.format("day", "client 7"), "SELECT day FROM bills WHERE client_id = 7", False),
        ("Any two?", "SELECT age FROM clients LIMIT 2", "SELECT age FROM clients ORDER BY age LIMIT 2", True),
        ("Any two?", "SELECT age FROM clients LIMIT 2", "SELECT 19 UNION SELECT 20", False),
        ("In 2024?", "SELECT id FROM bills WHERE day LIKE '2024%'", "SELECT id FROM bills WHERE day < '2025'", False),
        (
            "Of bill 7?",
            "SELECT SUM(price * units) FROM lines WHERE bill_id = 7",
            "SELECT total FROM bills WHERE id = 7",
            True,
        ),
    ],
)
def test_copies_refuse_luck_and_no_other_way_to_the_answer(tmp_path, question, reference, answer, passes):
    result = judge(write_billing(tmp_path, 40), reference, answer, prompt=question)
    assert (result.success, result.metadata["right_on_database"]) == (passes, True), result.details


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("reference", "answer"),
    [
        ("SELECT COUNT(author_id) FROM posts", "SELECT COUNT(*) FROM posts JOIN users ON users.id = author_id"),
        ("SELECT id FROM posts WHERE month LIKE '%-03-%'", "SELECT id FROM posts WHERE month LIKE '%-03-01'"),
        ("SELECT id FROM users WHERE country = 'land 2'", "SELECT id FROM users WHERE code = 'L2'"),
        ("SELECT id FROM users WHERE active", "SELECT id FROM users WHERE left_on IS NULL"),
        ("SELECT id FROM posts WHERE body = 'w3'", "SELECT rowid FROM words('w3')"),
    ],
)
def test_what_no_key_declares_holds_too(tmp_path, reference, answer):
    script = f"""
        CREATE TABLE users (id INTEGER PRIMARY KEY, code, country, active, left_on);
        CREATE TABLE posts (id INTEGER PRIMARY KEY, author_id, month, body);
        CREATE VIRTUAL TABLE words USING fts5(body);
        {COUNT_UP} INSERT INTO users SELECT i, 'L' || (i % 7), 'land ' || (i % 7), i % 2, IIF(i % 2, NULL, i)
            FROM n LIMIT 40;
        {COUNT_UP} INSERT INTO posts SELECT i, 1 + i % 30, '2023-0' || (1 + i % 9) || '-01', 'w' || (i % 5)
            FROM n LIMIT 90;
        INSERT INTO words (rowid, body) SELECT id, body FROM posts;
    """
    result = judge(write_database(tmp_path / "blog.db", script), reference, answer)
    assert result.success, result.details
