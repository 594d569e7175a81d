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


@pytest.mark.parametrize(
    ("language", "answer"),
    [
        ("awk", "Given this input:\n```\n4\n```\nthis program prints 8:\n```\nPROGRAM\n```"),
        ("awk", "Suppose the file contains:\n```\npear 3\n```\nThen:\n```\nPROGRAM\n```"),
        ("awk", "**Input:**\n```\npear\n```\n### Expected output\n```\nPEAR\n```\n```\nPROGRAM\n```"),
        ("awk", "You have\n```\nplum 7\nfig 2\n```\nso\n```\nPROGRAM\n```"),
        ("awk", "Read the input and double it:\n```\nPROGRAM\n```\nAnd you get:\n```\neight\n```"),
        ("awk", "Given the input, this script sums it:\n```\nPROGRAM\n```\nLike so:\n```\nsum\n```"),
        ("awk", "```awk\nPROGRAM\n```\nThen:\n```awk\necho 4 | gawk -f twice.awk\n```"),
        ("awk", "```awk\nPROGRAM\n```\nIn a shell:\n```awk\nawk '{ print }' data\n```"),
        ("jq", '```\n{"a": 1}\n{"a": 2}\n```\n```\nPROGRAM\n```'),
        ("jq", "```jq\n.a\n```\nTo handle empty input, change it to:\n```jq\nPROGRAM\n```"),
        ("jq", "```jq\n.a\n```\nThe output is wrong for null, so:\n```jq\nPROGRAM\n```"),
        ("bash", "```bash\nPROGRAM\n```\n\nMake it executable:\n\n```bash\nchmod +x sum.sh\n```"),
        ("bash", "```bash\nPROGRAM\n```\nRun the script:\n```bash\necho 1 2 | ./sum\n```"),
        ("bash", "```bash\nPROGRAM\n```\n```bash\nsh sum.sh <<< '1 2'  # 3\n```"),
        ("bash", "```bash\nPROGRAM\n```\n```bash\n$ sum\n3\n```"),
        ("bash", "```bash\nPROGRAM\n```\nIt prints:\n```bash\nthree\n```"),
        ("perl", "```perl\nPROGRAM\n```\n```perl\nperl sum.pl < in.txt\n```"),
        ("lua", "```lua\nPROGRAM\n```\nExample usage:\n```lua\nprint(twice(4))\n```"),
    ],
)
def test_examples_and_the_commands_that_run_the_program_are_passed_over(language, answer):
    assert extract_code(answer, language, prompt="For\nplum 7\nfig 2\nprint 9.").code == "PROGRAM\n"


@pytest.mark.parametrize("program", ["[1]", "4", "./length", "jq '.a'"])
def test_the_only_block_is_the_program_whatever_it_looks_like(program):
    assert extract_code(f"Example:\n```\n{program}\n```", "jq").code.strip() == program


def test_the_columns_of_a_program_are_kept():
    assert extract_code("```f77\n      PRINT *, 1\n      END\n```", "f77").code == "      PRINT *, 1\n      END\n"


def test_a_prompt_is_told_a_defined_language_once_and_no_other():
    def ask(text, language):
        return finish_prompt(Task("1", text, language), ["jq"]).text

    assert ask("Count the keys.", "jq") == "Count the keys.\n\nWrite the answer in jq."
    assert ask("Count the keys with JQ.", "jq") == "Count the keys with JQ."
    assert ask("Count the keys.", "en") == ask("Count the keys.", None) == "Count the keys."
