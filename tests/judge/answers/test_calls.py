"""Calls that a parser has left in a turn's text, and answers that only resemble them."""

from __future__ import annotations

import json

import pytest

from haloforge.judge.answers.calls import looks_like_call, read_json_calls

NAMES = ["count", "python"]
CALL = {"name": "count", "arguments": {"article": "```\n<b>"}}
TEXT = json.dumps(CALL)


@pytest.mark.parametrize(
    ("text", "count"),
    [
        (TEXT, 1),
        (f"```json\n{json.dumps(CALL, indent=2)}\n```", 1),
        (f"<tools>\n{TEXT}\n</tools>", 1),
        (f"```xml\n<function_call>{TEXT}</function_call>\n```", 1),
        (json.dumps({"type": "function", "function": CALL}), 1),
        (f"[{TEXT}, {TEXT}]", 2),
        (f"```\n{TEXT}\n```\n\n```\n{TEXT}\n```", 2),
    ],
)
def test_a_text_of_only_json_calls_is_read(text, count):
    assert read_json_calls(text, NAMES) == [CALL] * count


@pytest.mark.parametrize(
    "text",
    [
        f"I will look.\n{TEXT}",
        f"{TEXT}\nSo there are 17.",
        TEXT[:-1],
        str(CALL),
        '{"tool": "count", "args": {}}',
        "<tool_call>\ncount\n</tool_call>",
        "<function=count>{}</function>",
        '<|python_tag|>brave_search.call(query="bolts")',
        "<|channel|>analysis to=browser.search <|constrain|>json<|message|>{}",
        '[count(article="bolts")]',
        'I will look:\n```python\ncount(article="bolts")\n```',
        "Action: count\nAction Input: bolts",
    ],
)
def test_any_other_call_is_noticed_and_not_read(text):
    assert (read_json_calls(text, NAMES), looks_like_call(text, NAMES)) == ([], True)


@pytest.mark.parametrize(
    "text",
    [
        "",
        "17",
        "[]",
        '{"name": "python"}',
        '{"name": "GPT-2", "parameters": 124000000}',
        'I called count(article="bolts") and got 17.',
        "Calls stand between `<tool_call>` tags.",
        "```sql\nSELECT count(*) FROM bolts\n```",
        '```python\nimport store\n\ncount(article="bolts")\n```',
        f"```python\nreply = {TEXT.replace('`', '')}\n# as in <tool_call>\n```",
    ],
)
def test_an_answer_is_no_call(text):
    assert (read_json_calls(text, NAMES), looks_like_call(text, NAMES)) == ([], False)
