"""Rows of SQL tasks: haloforge's own, Spider's and BIRD's."""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing

import pytest
from typer.testing import CliRunner

from haloforge import build_sql_prompt
from haloforge.config import RaftConfig
from haloforge.core.errors import BadInput
from haloforge.data.files import write_rows
from haloforge.jobs.preparation.raft import prepare_run
from haloforge.jobs.preparation.unfit_tasks import drop_unusable_queries
from haloforge.judge.importers.conversations import read_sft_rows
from haloforge.judge.importers.foreign_rows import read_all_rows, write_prompts
from haloforge.judge.importers.mixed_rows import extract_question
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.importers.typed import read_tests
from haloforge.judge.kinds import get_subject
from haloforge.judge.kinds.sql import databases
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import check_ready, get_verifier
from haloforge.judge.verifiers.cache_keys import serialise_deciding_fields
from haloforge.rewards import load_rows
from tests.support.cli import app
from tests.support.shop import SHOP_SCRIPT, make_task, write_database
from tests.support.tiny_models import build_model

ROW = {"prompt": "Who is oldest?", "database": "shop.db", "reference": "SELECT name FROM customers WHERE age = 61"}
SCHEMA = "customers(id, name, city, age)\norders(id, customer_id -> customers.id, total)"
SPIDER = {"db_id": "shop", "question": "Who?", "query": "SELECT name FROM customers", "sql": {"from": {}}}
BIRD = {"question_id": 0, "db_id": "shop", "question": "Who?", "evidence": "who means name", "SQL": SPIDER["query"]}


def test_the_schema_is_added_once_and_only_where_the_prompt_has_none(shop):
    task = parse_prompt(ROW, shop.parent)
    assert task.text == build_sql_prompt(shop, "Who is oldest?")
    assert f"{SCHEMA}\nExample values:\n" in task.text
    assert get_subject(task) == extract_question(ROW, shop.parent) == "Who is oldest?"
    for text in (task.text, "customers: id, name, age\nWho?", "CREATE TABLE customers (name);\nWho?"):
        assert parse_prompt(ROW | {"prompt": text}, shop.parent).text == text
    assert SCHEMA in parse_prompt(ROW | {"prompt": "Name, city and age of the customers?"}, shop.parent).text


@pytest.mark.parametrize(
    "more",
    [
        {},
        {"show_values": True, "other_references": ["SELECT 1; -- one", "SELECT ';'"]},
        {"reference": None, "expected_rows": [["Flo"]], "compare": "ordered"},
    ],
)
def test_a_task_is_the_same_when_it_is_written_to_another_folder(shop, more):
    task = parse_prompt(ROW | more, shop.parent)
    (shop.parent / "other").mkdir()
    write_prompts(shop.parent / "other/tasks.jsonl", [task])
    assert read_prompts(shop.parent / "other/tasks.jsonl") == [task]


def test_a_script_is_a_database(shop):
    (shop.parent / "shop.sql").write_text(f"PRAGMA foreign_keys = ON; BEGIN; {SHOP_SCRIPT}", encoding="utf-8-sig")
    task = parse_prompt(ROW | {"database": "shop.sql"}, shop.parent)
    assert get_verifier("sql").verify(ROW["reference"], task).success


def test_a_script_cannot_write_a_file(shop):
    (shop.parent / "shop.sql").write_text(f"{SHOP_SCRIPT} ATTACH '{shop.parent}/new.db' AS new;")
    with pytest.raises(BadInput, match=r"cannot run the script .*shop\.sql: too many attached"):
        parse_prompt(ROW | {"database": "shop.sql"}, shop.parent)
    assert not (shop.parent / "new.db").exists()


@pytest.mark.parametrize(("row", "folder", "name"), [(SPIDER, "database", "Spider"), (BIRD, "dev_databases", "BIRD")])
def test_published_rows_find_their_folder_of_databases_also_after_a_split(tmp_path, home, row, folder, name):
    (tmp_path / "dev.json").write_text(json.dumps([row], indent=4))
    with pytest.raises(BadInput, match=r"row 1: db_id is 'shop', but no folder .* has shop/shop\.sqlite"):
        read_prompts(tmp_path / "dev.json")
    write_database(tmp_path / folder / "shop/shop.sqlite")
    (task,) = read_prompts(tmp_path / "dev.json")
    assert (task.origin.set_name, task.compare, task.reference) == (name, name.lower(), SPIDER["query"])
    assert get_subject(task) == ("Who?\n\nwho means name" if row is BIRD else "Who?")
    write_rows(tmp_path / "split/train.jsonl", read_all_rows(tmp_path / "dev.json"), tmp_path)
    assert read_prompts(tmp_path / "split/train.jsonl") == [task]


def test_the_key_of_a_verdict_follows_the_content_of_the_database_and_not_its_place(shop):
    def find_key(name="shop.db"):
        return serialise_deciding_fields(parse_prompt(ROW | {"database": name}, shop.parent))

    before, task = find_key(), parse_prompt(ROW | {"other_references": "SELECT 1"}, shop.parent)
    assert serialise_deciding_fields(task) != before
    assert task.database.digest.encode() in before
    (shop.parent / "same.db").write_bytes(shop.read_bytes())
    assert find_key("same.db") == before
    write_database(shop, "UPDATE customers SET age = 62 WHERE age = 61")
    assert find_key() != before


def test_changes_that_are_only_in_the_write_ahead_log_count(shop):
    with closing(sqlite3.connect(shop)) as owner:
        owner.executescript("PRAGMA journal_mode = WAL; UPDATE customers SET name = 'Gus' WHERE age = 61")
        task = parse_prompt(ROW | {"expected_rows": ["Gus"]}, shop.parent)
    assert get_verifier("sql").verify(ROW["reference"], task).success


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"database": "gone.db"}, r"there is no file .*gone\.db"),
        ({"database": "cut.db"}, r"cannot read .*cut\.db: database disk image is malformed"),
        ({"database": "noise.db"}, "neither an SQLite database nor an SQL script"),
        ({"database": "empty.db"}, "has no tables"),
        ({"reference": None, "language": "sql"}, "no right answer"),
        ({"expected_rows": [[1], [1, 2]]}, "a list of rows of one length"),
        ({"compare": "tokens"}, "for SQL choose one of set, multiset, ordered"),
    ],
)
def test_a_bad_row_is_refused_with_its_cause(shop, change, said):
    for name, content in {"cut.db": shop.read_bytes()[:5000], "noise.db": bytes(range(256)), "empty.db": b""}.items():
        (shop.parent / name).write_bytes(content)
    with pytest.raises(BadInput, match=said):
        parse_prompt(ROW | change, shop.parent)


def test_sql_without_a_database_is_refused_and_a_kind_of_database_makes_no_sql_task():
    with pytest.raises(BadInput, match='has no "database"'):
        check_ready("auto", {}, [parse_prompt({"prompt": "Who?", "language": "sql"})])
    task = parse_prompt({"prompt": "Connect.", "database": "postgres", "reference": "connect()"})
    assert (task.database, task.metadata) == (None, {"database": "postgres"})


def test_fine_tuning_asks_as_raft_does(shop):
    write_database(shop.parent / "database/shop/shop.sqlite")
    own = {"question": "Who?", "query": SPIDER["query"], "database": "shop.db"}
    (shop.parent / "rows.json").write_text(json.dumps([own, SPIDER]))
    asked = parse_prompt(own, shop.parent).text
    rows = read_sft_rows(shop.parent / "rows.json")
    assert [(row.prompt, row.completion) for row in rows] == [(asked, f"```sql\n{SPIDER['query']}\n```")] * 2


def test_a_run_names_tasks_that_an_empty_result_would_pass_and_does_not_train_on_them(shop, caplog):
    pytest.importorskip("torch")
    build_model(shop.parent / "model")
    rows = [ROW | {"id": "fine"}, ROW | {"id": "empty", "prompt": "Who is 99?", "reference": f"{ROW['reference']}99"}]
    (shop.parent / "tasks.json").write_text(json.dumps(rows))
    files = {"model": str(shop.parent / "model"), "prompts": str(shop.parent / "tasks.json")}
    assert [*prepare_run(RaftConfig.model_validate(files | {"generation": {"max_new_tokens": 8}})).tasks] == ["fine"]
    assert "not trained on: prompt 'empty': any query that finds nothing would pass" in caplog.text
    assert [row["id"] for row in load_rows(files["prompts"])] == ["fine"]
    validated = CliRunner().invoke(app, ["data", "validate", files["prompts"]])
    assert (validated.exit_code, "empty: unknown, any query that finds nothing" in validated.output) == (1, True)


def test_rows_to_fine_tune_on_need_no_database_if_they_have_an_answer_of_their_own(tmp_path):
    row = SPIDER | {"answer": "Ask the customers."}
    write_rows(tmp_path / "rows.jsonl", [row], tmp_path)
    assert [one.completion for one in read_sft_rows(tmp_path / "rows.jsonl")] == [row["answer"]]
    assert extract_question(row, tmp_path) == "Who?"


def test_the_one_task_of_verify_finds_its_database_from_its_own_file(shop):
    (shop.parent / "task.json").write_text(json.dumps(ROW))
    assert parse_prompt(read_tests(str(shop.parent / "task.json"), "sql")).database.path == str(shop)


def test_a_snapshot_that_arrives_in_pieces_serves_a_machine_without_the_file(shop, monkeypatch):
    task = parse_prompt(ROW, shop.parent)
    sent = databases.find_snapshot(task.database.path, task.database.digest).parent
    shop.unlink()
    monkeypatch.setenv("HALOFORGE_HOME", str(shop.parent / "other machine"))
    assert get_verifier("sql").verify(ROW["reference"], task).status == "infra_error"
    for name in databases.STORED_FILES:
        content = (sent / name).read_bytes()
        for piece in (content[:99], content[99:]):
            databases.receive_piece("one", name, piece)
    assert not databases.has_snapshot(task.database.digest)
    databases.finish_transfer("one", task.database.digest)
    assert get_verifier("sql").verify(ROW["reference"], task).success


def test_values_follow_the_tables_and_those_of_the_question_come_last(shop):
    write_database(
        shop, """CREATE TABLE "order" ("group", key, password); INSERT INTO "order" VALUES ('O''Neil', 'IN', 'Lima')"""
    )
    question = "Who lives in lima, like o'neil?"
    task = parse_prompt(ROW | {"prompt": question, "show_values": True, "show_tables": "Customers, order"}, shop.parent)
    assert task.text.splitlines()[1:] == [
        "customers(id, name, city, age)",
        '"order"("group", key, password)',
        "Example values:",
        "customers.city: 'Oslo', 'Rome'",
        """"order"."group": 'O''Neil'""",
        """"order".key: 'IN'""",
        "Values in the question:",
        """"order"."group": 'O''Neil'""",
        "customers.city: 'Lima'",
        "Write only the SQL query for this question:",
        "",
        question,
    ]
    assert (get_subject(task), task.text) == (question, build_sql_prompt(shop, question, tables=["order", "customers"]))
    assert "Lima" not in build_sql_prompt(shop, question, values=False)
    (shop.parent / "rows.jsonl").write_text(json.dumps(ROW))
    (bare,) = read_prompts(shop.parent / "rows.jsonl", hidden=["values"])
    assert "\norder(group, key, password)\n\n" in bare.text
    with pytest.raises(BadInput, match="no table 'client'; it has customers, orders"):
        build_sql_prompt(shop, question, tables=["client"])


@pytest.mark.parametrize("journal", ["WAL", "DELETE"])
def test_a_database_that_changes_while_it_is_read_gives_all_tasks_one_snapshot(shop, monkeypatch, journal):
    take = databases._take_snapshot
    with closing(sqlite3.connect(shop, isolation_level=None)) as owner:

        def write():
            owner.execute("UPDATE orders SET total = total + 1")

        owner.execute(f"PRAGMA journal_mode = {journal}")
        write()
        monkeypatch.setattr(databases, "_take_snapshot", lambda *arguments: (take(*arguments), write()))
        first, second = (parse_prompt(ROW, shop.parent) for _ in range(2))
    assert first.database == second.database
    assert get_verifier("sql").verify(ROW["reference"], first).success


@pytest.mark.parametrize(
    ("content", "engine"),
    [
        (b"SET x = 0;\nCREATE TABLE public.bills (id integer);", "PostgreSQL"),
        (b"PGDMP\1\16\0", "PostgreSQL"),
        (b"CREATE TABLE `a` (`id` int) ENGINE=InnoDB; -- \xe9", "MySQL"),
        ("CREATE TABLE [dbo].[a] (id int)\r\nGO\r\n".encode("utf-16"), "SQL Server"),
        (b"12345678DUCK\0\0", "DuckDB"),
    ],
)
def test_the_file_of_another_engine_is_named_as_such(shop, content, engine):
    (shop.parent / "dump.sql").write_bytes(content)
    with pytest.raises(BadInput, match=f"made for {engine}.*runs only SQLite"):
        parse_prompt(ROW | {"database": "dump.sql"}, shop.parent)


@pytest.mark.parametrize(
    "address",
    [
        "postgresql://ada:made/up@/shop",
        "jdbc:mysql:///shop?user=ada&password=madeup",
        "Server=.;Uid=ada;Pwd=madeup",
        "ada:madeup@unix(/none)/shop",
    ],
)
def test_the_address_of_a_server_is_refused_without_its_password(tmp_path, home, address, caplog):
    (file := tmp_path / "tasks.jsonl").write_text(json.dumps(ROW | {"database": address}))
    for words in (
        ["improve", str(file), "--hours=8", f"--database={address}"],
        ["benchmark", "run", f"--prompts={file}", "--answers=reference", f"--database={address}"],
        ["data", "validate", str(file)],
    ):
        output = " ".join(CliRunner().invoke(app, [*words, "--debug"]).output.split())
        assert "runs only SQLite" in output
        assert "made" not in output + caplog.text


def test_no_prompt_shows_a_password_among_the_values(shop):
    rows = "('smtp_password', 'madeup'), ('dsn', 'Uid=sa;Pwd=madeup'), ('url', 'x://a:madeup@b'), ('theme', 'dark')"
    write_database(shop, f"CREATE TABLE settings (name, value); INSERT INTO settings VALUES {rows}")
    assert "settings.value: 'dark'\n" in build_sql_prompt(shop, "?")


@pytest.mark.parametrize("begun_with", [["fine"], ["fine", "on copies", "never"]])
def test_a_resumed_run_keeps_the_tasks_that_its_releases_copies_let_through(shop, begun_with):
    conditions = {"fine": "age = 61", "on copies": "age = 61 AND name != 'Flo'", "never": "age = 99"}
    tasks = {id_: make_task(shop, f"SELECT name FROM customers WHERE {one}", id=id_) for id_, one in conditions.items()}
    assert [*drop_unusable_queries(tasks, {}, RaftConfig(), set())] == ["fine", "on copies"]
    assert [*drop_unusable_queries(tasks, {}, RaftConfig(), set(begun_with))] == begun_with
