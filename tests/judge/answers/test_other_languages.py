"""A program is found in an answer although only the name of its language is known."""

from __future__ import annotations

import pytest

from haloforge.core.records import Task
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.tasks.hints import finish_prompt


@pytest.mark.parametrize(
    ("answer", "program"),
    [
        (".", "."),
        ("keys", "keys"),
        ("if . then empty else length end", "if . then empty else length end"),
        ("`.a`", ".a"),
        ("Here is the filter:\n.a", ".a"),
        ("```jq\nkeys\n```", "keys"),
        ("```JQ\r\n.a\r\n| .b\r\n```", ".a\n| .b"),
        ("Use ```jq .a``` for that.", ".a"),
        ("```jq\n.a", ".a"),
        (".a\n```\nThat is all.", ".a"),
        ("1. Save this:\n   ~~~jq\n   .a\n   ~~~", ".a"),
        ("<think>```jq\n.b\n```</think>\n```\n.a\n```\nIt prints:\n```\n1\n```", ".a"),
        ('```json\n{"a": 1}\n```\n```javascript\n.a\n```', ".a"),
        ("```jq\n.a\n```\nRun it:\n```bash\njq -f main.jq\n```", ".a"),
        ("```jq\n.a\n```\nNo, rather:\n```jq\n.b\n```", ".b"),
        ("```jq\n.a | length\n```\nThis part counts:\n```jq\nlength\n```", ".a | length"),
        ("```jq\n```", ""),
        ("<think>.a", ""),
    ],
)
def test_the_program_is_found_fenced_or_bare(answer, program):
    assert extract_code(answer, "jq").code.strip() == program


def test_the_columns_of_a_program_are_kept():
    assert extract_code("```f77\n      PRINT *, 1\n      END\n```", "f77").code == "      PRINT *, 1\n      END\n"


def test_a_prompt_is_told_a_defined_language_once_and_no_other():
    def ask(text, language):
        return finish_prompt(Task("1", text, language), ["jq"]).text

    assert ask("Count the keys.", "jq") == "Count the keys.\n\nWrite the answer in jq."
    assert ask("Count the keys with JQ.", "jq") == "Count the keys with JQ."
    assert ask("Count the keys.", "en") == ask("Count the keys.", None) == "Count the keys."
