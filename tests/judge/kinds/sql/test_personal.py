"""Prompts show no examples of personal columns. All persons here are made up."""

from __future__ import annotations

import pytest

from haloforge import build_sql_prompt
from haloforge.judge.kinds import get_subject
from haloforge.judge.kinds.sql.prompting import SCHEMA_END, SCHEMA_HEAD
from tests.support.shop import judge, make_task, write_database

CLINIC = """
CREATE TABLE patients (name, city, blood_group, diagnosis, insurer_ref, admitted_at, born);
INSERT INTO patients VALUES ('Ada Berg', 'Oslo', 'AB', 'asthma', 'q-17', '2024-01-05', '1980-02-03'),
    ('Bo Lund', 'Rome', 'AB', 'asthma', 'q-18', '2024-02-05', '1981-02-03'),
    ('Bo Lund', 'Lima', 'A+', 'gout', 'q-19', '2024-03-05', '1982-02-03');
CREATE TABLE t1 (c1, c2, c3);
INSERT INTO t1 VALUES ('Cy Holm', 'cy@madeup.example', 'gold'), ('Di Falk', 'di@madeup.example', 'gold');
CREATE TABLE orders (customerName, "Ship Address", sku, callback, paid_from, created_by, day, season, price);
INSERT INTO orders VALUES ('Ed Moe', 'Kirkeveien', 'X-1', '(555) 010-0199', 'NO9386011117947', 'flo', '20240105',
    '2019-2020', '1234567.50');
CREATE TABLE products (name, supplier_email, barcode);
INSERT INTO products VALUES ('Green Tea', 'gus@madeup.example', '4006381333931');
CREATE TABLE stores (store_name, phone); INSERT INTO stores VALUES ('Harbour', 5550100);
CREATE TABLE Kunden (Kuerzel, Nachname); INSERT INTO Kunden VALUES ('hk', 'Krause');
"""


@pytest.fixture
def clinic(tmp_path, home):
    return write_database(tmp_path / "clinic.db", CLINIC)


def list_example_columns(prompt):
    examples = prompt.partition("Example values:\n")[2].partition("Values in the question:")[0]
    return {line.partition(": ")[0] for line in examples.splitlines() if ": '" in line}


def test_examples_are_shown_only_of_categories_times_and_things(clinic):
    prompt = build_sql_prompt(clinic, "How many are there?")
    assert list_example_columns(prompt) == {
        *("patients.city", "patients.blood_group", "patients.admitted_at", "t1.c3"),
        *("orders.sku", "orders.day", "orders.season", "orders.price", "products.name", "stores.store_name"),
    }
    assert make_task(clinic, "SELECT 1", prompt="How many are there?", show_values=True).text == prompt


def test_a_personal_value_that_the_question_names_is_shown(clinic):
    prompt = build_sql_prompt(clinic, "Does ada berg have gout?", tables=["patients"])
    assert "patients.name: 'Ada Berg'\npatients.diagnosis: 'gout'\n" in prompt
    assert "Bo Lund" not in prompt
    assert "asthma" not in prompt


def test_a_stored_prompt_loses_its_personal_examples_when_it_is_read(clinic):
    head = f"{SCHEMA_HEAD}\nt1(c1, c2, c3)\n"
    stored = f"{head}Example values:\nt1.c2: 'cy@madeup.example'\n{SCHEMA_END}\n\nHow many?"
    few_shot = [{"role": "user", "content": stored}, {"role": "assistant", "content": "SELECT 2"}]
    task = make_task(clinic, "SELECT 1", prompt=stored, few_shot=few_shot)
    assert task.text == task.few_shot[0].text == f"{head}{SCHEMA_END}\n\nHow many?"
    assert get_subject(task) == "How many?"


def test_a_verdict_quotes_no_address(clinic):
    details = judge(clinic, "SELECT c2, c3 FROM t1", "SELECT c2, 7 FROM t1").details
    assert "madeup" not in details
    assert "gold" in details
