"""Verdicts on queries: by their rows, on changed copies, and within the limits."""

from __future__ import annotations

import tempfile

import pytest

from haloforge.judge.verifiers import get_verifier
from tests.support.shop import COUNT_UP, judge, make_task, write_database

OLDEST = "SELECT name FROM customers WHERE age = (SELECT MAX(age) FROM customers)"
CITIES = "SELECT city FROM customers"
BY_AGE = "SELECT name FROM customers ORDER BY age"
BUYERS = "SELECT name FROM customers WHERE id IN (SELECT customer_id FROM orders)"
JOINED = "FROM customers JOIN orders ON customer_id = customers.id"


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("reference", "answer", "compare", "passes"),
    [
        (OLDEST, "SELECT name FROM customers ORDER BY age DESC LIMIT 1", None, True),
        (OLDEST, "SELECT name, age FROM customers ORDER BY age DESC LIMIT 1", None, False),
        (CITIES, "SELECT DISTINCT city FROM customers ORDER BY 1", None, True),
        # Duplicates count where the reference has none, however it removes them.
        ("SELECT DISTINCT city FROM customers", CITIES, None, False),
        (f"{CITIES} GROUP BY city ORDER BY 1", f"{CITIES} ORDER BY 1", None, False),
        (f"{CITIES} UNION {CITIES}", f"{CITIES} UNION ALL {CITIES}", None, False),
        (BUYERS, f"SELECT name {JOINED}", None, False),
        (BUYERS, f"SELECT DISTINCT name {JOINED}", None, True),
        ("SELECT DISTINCT city FROM customers", f"{CITIES} GROUP BY city", None, True),
        ("SELECT DISTINCT city FROM customers", CITIES, "set", True),
        ("SELECT DISTINCT city FROM customers", CITIES, "bird", True),
        (CITIES, f"{CITIES} UNION ALL {CITIES}", None, True),
        (CITIES, "SELECT DISTINCT city FROM customers", "multiset", False),
        (CITIES, f"{CITIES} ORDER BY 1", "multiset", True),
        (CITIES, f"{CITIES} ORDER BY 1", "ordered", False),
        (BY_AGE, f"{BY_AGE} DESC", None, False),
        (BY_AGE, f"{BY_AGE} DESC", "set", True),
        (BY_AGE, f"{BY_AGE}, name DESC", None, True),
        (f"{BY_AGE} LIMIT 2", f"{BY_AGE}, name DESC LIMIT 2", None, True),
        ("SELECT SUM(total) FROM orders", "SELECT SUM(total / 3) * 3 + 1e-13 FROM orders", None, True),
        ("SELECT x'00ff' FROM orders", "SELECT x'00fe' FROM orders", None, False),
        (CITIES, "SELECT value FROM json_each((SELECT json_group_array(city) FROM customers))", None, True),
        # Spider counts duplicates, but removes DISTINCT, and takes columns in any order.
        (CITIES, "SELECT DISTINCT city FROM customers", "spider", True),
        (CITIES, f"{CITIES} GROUP BY city", "spider", False),
        (
            "SELECT name, age FROM customers",
            "SELECT age, name FROM customers WHERE age > = 0 ORDER BY 1",
            "spider",
            True,
        ),
        ("SELECT 1, 2 UNION SELECT 3, 4", "SELECT 1, 4 UNION SELECT 3, 2", "spider", False),
        (BY_AGE, f"{BY_AGE} DESC", "spider", False),
        (OLDEST, "SELECT 'Flo'", "spider", True),
        # BIRD compares sets of rows.
        (BY_AGE, f"{BY_AGE} DESC", "bird", True),
        ("SELECT name, age FROM customers", "SELECT age, name FROM customers", "bird", False),
        ("SELECT 0.3", "SELECT 0.1 + 0.2", "bird", False),
    ],
)
def test_results_are_compared_as_the_row_says(shop, reference, answer, compare, passes):
    result = judge(shop, reference, answer, compare=compare)
    assert (result.status, result.reward) == (("passed", 1.0) if passes else ("wrong_answer", 0.0)), result.details


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("reference", "lucky"),
    [
        (OLDEST, "SELECT 'Flo'"),
        (OLDEST, "SELECT name FROM customers ORDER BY id DESC LIMIT 1"),
        ("SELECT COUNT(*) FROM orders", "SELECT 8"),
        ("SELECT MAX(total) FROM orders", "SELECT DISTINCT 99 FROM orders"),
        ("SELECT city FROM customers WHERE name = 'Di'", f"{CITIES} WHERE age < 20"),
    ],
)
def test_a_constant_or_lucky_query_fails_on_a_changed_copy(shop, reference, lucky):
    result = judge(shop, reference, lucky)
    assert (result.success, result.metadata["right_on_database"]) == (False, True)
    assert get_verifier("sql", copies=False).verify(lucky, make_task(shop, reference)).success


def test_listed_rows_are_expected_once_and_a_public_set_keeps_comparing_sets(shop):
    listed = judge(shop, None, CITIES, expected_rows=["Oslo", "Rome", "Lima", "Bern"])
    assert (listed.status, listed.metadata["lenient"]) == ("wrong_answer", True)
    assert "repeats some" in listed.details

    prepared = {"source": "geoquery", "split": "dev", "licence": "unclear"}
    assert judge(shop, f"{CITIES} GROUP BY city", CITIES, **prepared).success


def test_a_copy_with_a_new_tie_is_not_used(tmp_path, home):
    script = (
        "CREATE TABLE visits (id INTEGER PRIMARY KEY, who TEXT); INSERT INTO visits (who) VALUES ('a'), ('z'), ('z')"
    )
    visits = write_database(tmp_path / "visits.db", script)
    counts = "SELECT who FROM visits GROUP BY who"
    first = f"{counts} ORDER BY COUNT(*) DESC LIMIT 1"
    all_best = f"{counts} HAVING COUNT(*) = (SELECT MAX(n) FROM (SELECT COUNT(*) n FROM visits GROUP BY who))"
    assert judge(visits, first, all_best).success
    assert judge(visits, all_best, first).success


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("answer", "question", "is_lenient"),
    [
        ("SELECT name, age / 7.0 FROM customers", "?", True),
        ("SELECT name, age / 7.0 FROM customers", "Names, youngest first?", False),
        ("SELECT age / 7.0, name FROM customers ORDER BY age, name DESC", "Sort them.", True),
        ("SELECT id, name, ROUND(age / 7.0, 1) FROM customers", "?", True),
        ("SELECT name, printf('%.2f', age / 7.0) FROM customers", "?", True),
        ("SELECT name, age / 7 FROM customers", "?", False),
        ("SELECT name, ROUND(age / 7.1, 2) FROM customers", "?", False),
        ("SELECT *, age / 7.0 FROM customers", "?", False),
        ("SELECT name FROM customers", "?", False),
        ("SELECT a.name, b.age / 7.0 FROM customers a JOIN customers b ON a.id = 7 - b.id", "?", False),
        ("SELECT name, age / 7.0 FROM customers WHERE age > 19 OR id = 4", "?", False),
    ],
)
def test_the_lenient_score_forgives_only_presentation_and_the_reward_nothing(shop, answer, question, is_lenient):
    result = judge(shop, "SELECT name, age / 7.0 FROM customers ORDER BY age", answer, prompt=question)
    assert (result.reward, result.metadata["lenient"]) == (0.0, is_lenient)


@pytest.mark.few(1)
@pytest.mark.parametrize("references", [f"{OLDEST}; {CITIES};", [OLDEST, CITIES]])
def test_an_answer_may_agree_with_any_of_several_references(shop, references):
    assert make_task(shop, references).reference == OLDEST
    assert [judge(shop, references, answer).success for answer in (OLDEST, CITIES, BY_AGE)] == [True, True, False]


@pytest.mark.few(2)
@pytest.mark.parametrize("now", ["'now'", "", "CURRENT_TIMESTAMP", "strftime('%J')", "COALESCE(NULL, 'now')"])
def test_the_clock_stands_still(shop, now):
    milliseconds = "SELECT ROUND(julianday({}) * 86400000), 'current_date', 'now' FROM orders"
    assert judge(shop, milliseconds.format("'NOW'"), milliseconds.format(now)).success


def test_a_text_that_only_looks_like_the_clock_is_left_alone(shop):
    query = "SELECT 'current_date', upper('now') FROM orders LIMIT 1"
    assert judge(shop, None, query, expected_rows=[["current_date", "NOW"]]).success


def test_a_large_database_gives_an_answer_the_time_to_read_it(shop, monkeypatch):
    monkeypatch.setattr("haloforge.judge.kinds.sql.verifier.SCANNED_BYTES_PER_S", shop.stat().st_size / 40)
    assert judge(shop, CITIES, f"<solution>{CITIES}</solution>").metadata["cpu_limit"]["s"] == pytest.approx(40)


def test_listed_rows_need_a_query_that_reads_a_table(shop):
    assert judge(shop, None, OLDEST, expected_rows=["Flo"]).success
    assert not judge(shop, None, CITIES, expected_rows=["Flo"]).success
    assert judge(shop, None, "SELECT 'Flo'", expected_rows=["Flo"]).details == "the query reads no table"


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("answer", "status"),
    [
        (f"{COUNT_UP} SELECT COUNT(*) FROM n", "timeout"),
        (f"{COUNT_UP} SELECT i FROM n", "wrong_answer"),
        (f"{COUNT_UP} SELECT zeroblob(9000000), i FROM n ORDER BY -i", "memory_limit"),
        ("SELECT zeroblob(900000000)", "runtime_error"),
        ("ATTACH ':memory:' AS other", "wrong_answer"),
        ("SELECT load_extension('absent')", "wrong_answer"),
        ("DELETE FROM customers RETURNING city", "wrong_answer"),
        ("WITH a AS (SELECT 1) DELETE FROM customers RETURNING city", "wrong_answer"),
        ("PRAGMA table_info(customers)", "wrong_answer"),
        (f"{CITIES}; DROP TABLE customers", "compile_error"),
        ("SELECT town FROM customers", "compile_error"),
        ("Oslo, I think.", "no_code"),
    ],
)
def test_a_query_that_misbehaves_is_a_wrong_answer_and_changes_nothing(shop, answer, status):
    before = shop.read_bytes()
    result = judge(shop, CITIES, answer, time_limit_s=0.2 if status == "timeout" else 5, memory_mb=64)
    assert (result.status, result.reward) == (status, 0.0), result.details
    assert judge(shop, CITIES, CITIES).success
    assert shop.read_bytes() == before


def test_tasks_that_teach_nothing_are_named(shop):
    references = {
        "fine": CITIES,
        "none": f"{CITIES} WHERE age > 99",
        "zero": "SELECT COUNT(*) FROM orders WHERE id < 0",
    }
    tasks = [make_task(shop, query, id=name) for name, query in (references | {"bad": "SELECT town"}).items()]
    tasks.append(make_task(shop, CITIES, id="other", expected_rows=["Paris"]))
    verifier = get_verifier("sql")
    assert verifier.find_unusable(tasks) == {
        **dict.fromkeys(("none", "zero"), "any query that finds nothing would pass"),
        "bad": "its reference is not valid on this database: no such column: town",
        "other": "its reference does not give its expected_rows",
    }
    assert verifier.verify(CITIES, tasks[3]).status == "unknown"


def test_a_misspelt_name_in_double_quotes_is_no_text(shop):
    misspelt = [
        'SELECT "town" FROM customers',
        'SELECT name, "town" FROM customers',
        'SELECT COUNT(DISTINCT "town") FROM customers',
        'SELECT MAX("town") FROM customers',
        f'{CITIES} WHERE "town" > 5',
        f'{CITIES} ORDER BY "town" LIMIT 1',
    ]
    right = [
        'SELECT "city" AS "a town", "age" FROM "customers" ORDER BY "a town"',
        f'{CITIES} WHERE city != "town" AND city NOT IN ("a", "b") AND city BETWEEN "A" AND "z"',
        'SELECT "in " || city, CASE WHEN age > 1 THEN "old" ELSE "new" END, IFNULL(name, "none") FROM customers',
    ]
    unusable = get_verifier("sql").find_unusable([make_task(shop, query, id=query) for query in misspelt + right])
    assert unusable == dict.fromkeys(misspelt, "its reference is not valid on this database: no such column: town")


def test_a_sandbox_that_serves_again_is_not_spoilt_by_the_query_before(shop, monkeypatch):
    with tempfile.TemporaryDirectory(dir="/var/tmp") as home:  # below /tmp the cache counts as a file that a run left
        monkeypatch.setenv("HALOFORGE_HOME", home)
        verifier, task = get_verifier("sql", max_workers=1), make_task(shop, CITIES, time_limit_s=0.2)
        answers = [CITIES, "CREATE TEMP TABLE customers (city)", CITIES, f"{COUNT_UP} SELECT MAX(i) FROM n", CITIES]
        statuses = [verifier.verify(answer, task).status for answer in answers]
        verifier.cleanup()
    assert statuses == ["passed", "wrong_answer", "passed", "timeout", "passed"]
