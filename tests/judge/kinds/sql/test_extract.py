"""The query in a model's answer is found, with or without a fence."""

from __future__ import annotations

import json

import pytest

from haloforge.judge.kinds.sql.extract import extract_query

QUERY = "SELECT name FROM city WHERE motto = 'a; b. Cd'"


@pytest.mark.parametrize(
    "form",
    [
        "{}",
        "{};",
        "```sql\n{};\n```\nThis selects the name.",
        "```sql\n{}",
        "```{}```",
        "```sql {} ```",
        "```SQL\r\n{}\r\n```",
        "```sql\nSELECT 1\n```\nOr better:\n```sql\n{}\n```\nIt gives:\n```\nname\n----\n```",
        "To select the name from the table, use: {}",
        "The query is {}. It finds the name.",
        "We can use a SELECT statement. Here's the query:\n\n{};\n\nIt's short.",
        "Select the name from the table.\n{}\nThis query finds the name.",
        "Use `{}` for that.",
        'The query is "{}".',
        "<think>SELECT 1</think>{}",
        "<sql>{}</sql>",
        "{}\n\nExplanation:\n- it filters",
        "SQLQuery: {}\nSQLResult: [(60,)]\nAnswer: 60",
        "{}\n\n### Explanation\nIt filters.",
        "{}\n\n- it filters by motto\n- and is short",
        "{}\n\nIn this query, we filter.",
        "{}\n| name |\n|---|",
        "{};\n\nWith this query you get the names.",
        "{}\n```\nThe prompt has opened the block.",
        "{}\n[DONE]\nSELECT COUNT(*) FROM city",
        "**{}**",
        "查询如下：{}。",
        "```sql\n{0};\n```\nTo keep them:\n```sql\nINSERT INTO kept (name) {0};\n```",
        "[SQL]{}[/SQL]",
        "~~~sql\n{}\n~~~",
        "````sql\n{}\n````",
        "> ```sql\n> {}\n> ```",
        "```sql\n{};\nThe fence is never closed.",
        "We need a `SELECT` on the table city:\n\n{};",
        'The keyword "SELECT" picks a "column":\n{}',
        "Use SELECT with a WHERE clause, and `SELECT name FROM city` as the start:\n{}",
        "Select names from city.\nThe query is {}",
        "```sql\n{};\n```\nAn index helps:\n```sql\nCREATE INDEX by_motto ON city(motto);\n```",
        "{};\n\nAn index helps:\n```sql\nCREATE INDEX by_motto ON city(motto);\n```",
        "```sql\n{};\n```\nTo see its plan:\n```sql\nEXPLAIN QUERY PLAN SELECT * FROM city;\n```",
        "```sql\n{};\n```\nIn general:\n```sql\nSELECT <column> FROM ...\n```",
        "```sql\n{}\n```\nIt begins with\n```sql\nSELECT name\n```",
        "```sql\n{};\n```\nIt begins with\n```sql\nSELECT name\nFROM city\n```",
        "```sql\n{}\n```\n```sql\nSELECT name FROM city\n```\nreads, and\n```sql\nWHERE motto\n```\nfilters.",
        "```sql\n{0} LIMIT 1;\n```\nNo, all of them:\n```sql\n{0};\n```",
        "```\nselect distinct size from city\n```\nNo:\n```\n{}\n```",
    ],
)
def test_a_query_is_found(form):
    assert extract_query(form.format(QUERY)) == QUERY


@pytest.mark.parametrize(
    "query",
    [
        "select name\n\nfrom city\nwhere size > 1.5",
        "Select name\nFrom city as c\nOrder by size desc",
        "with big as (select * from city) select name from big",
        "SELECT 1; SELECT 2",
        "ATTACH 'other.db' AS other; SELECT 1",
    ],
)
def test_statements_behind_a_sentence_stay_whole(query):
    assert extract_query(f"With pleasure:\n{query}") == query


@pytest.mark.parametrize(
    "text", ["", "The capital is Austin.", "Select the largest from the list.", "```c\nint n;\n```"]
)
def test_words_are_no_query(text):
    assert extract_query(text) == ""


@pytest.mark.parametrize(
    "form",
    [
        "{}",
        "Here it is: {}",
        "```json\n{}\n```",
        '<tool_call>\n{{"name": "run", "arguments": {}}}\n</tool_call>',
    ],
)
@pytest.mark.parametrize("query", [QUERY, "SELECT \"name\"\nFROM city\n\tWHERE motto = 'é'"])
def test_a_query_in_json_is_decoded(form, query):
    reply = {"plan": "Select names from city", "sql": query, "why": "It selects them."}
    for text in (json.dumps(reply), json.dumps(reply, separators=(", ", " : ")), repr(reply)):
        assert extract_query(form.format(text)) == query


@pytest.mark.parametrize("form", ["{}", "The query:\n{}\n\nThat is all.", "```sql\n{}\n```"])
@pytest.mark.parametrize(
    "query",
    [
        "SELECT name FROM city\nWHERE size >",
        "select name from city\nwhere name ilike 'a%'",
        "SELECT name FROM city\nFETCH FIRST 1 ROWS ONLY",
        "SELECT TOP 1 name FROM city WHERE size = (\nSELECT MAX(size) FROM city\n)",
        "SELECT name FROM city -- all; of them. Really\nWHERE size > 1",
        "SELECT name FROM city /* the\nlarge ones. Only */\nWHERE size > 1",
        'SELECT COUNT(*) "n"\n  , `a b`\nFROM city\nORDER BY 1\nDESC',
        """SELECT name FROM city WHERE notes = '{"a": "b\\n"}'""",
        "SELECT name FROM city;\nSELECT size FROM city",
        "CREATE VIEW names AS SELECT name FROM city",
    ],
)
def test_no_statement_is_cut_down_to_a_part_that_would_run(form, query):
    assert extract_query(form.format(query)) == query


def test_a_subquery_that_is_explained_is_not_the_answer():
    inner = "SELECT MAX(size) FROM city"
    for whole in (f"SELECT name FROM city WHERE size = ({inner})", f"SELECT TOP 1 name FROM ({inner})"):
        assert extract_query(f"```sql\n{whole};\n```\nIts inner part:\n```sql\n{inner};\n```") == whole


def test_of_several_queries_one_is_taken_whatever_tables_they_name():
    for first, last in ((QUERY, "SELECT absent FROM nowhere"), ("SELECT absent FROM nowhere", QUERY)):
        assert extract_query(f"```sql\n{first}\n```\nOr:\n```sql\n{last}\n```") == last
        assert extract_query(f"{first};\n\nAnother question.\n{last};") == first


def test_the_parser_runs_nothing(tmp_path):
    for statement in (f"ATTACH '{tmp_path}/a.db' AS a", f"VACUUM INTO '{tmp_path}/b.db'"):
        assert extract_query(f"```sql\n{statement}\n```") == statement
    assert list(tmp_path.iterdir()) == []


def test_a_literal_that_ends_like_a_json_key_stays_as_it_is():
    query = """SELECT instr(j, '"vip":') FROM t WHERE id IN (SELECT id FROM u WHERE k = 'x')"""
    assert extract_query(f"```sql\n{query}\n```") == query
