"""Text in any script is shown as its characters, and control characters stay escaped."""

from __future__ import annotations

import ast
import json
import os
import subprocess
import sys

import pytest
import yaml

from haloforge.api.arguments import Settings
from haloforge.config import SftConfig
from haloforge.core.differences import list_differences
from haloforge.core.errors import BadInput
from haloforge.core.escapes import escape_control_characters, format_json, quote_text
from haloforge.core.paths import find_input
from haloforge.core.strict_yaml import format_yaml
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.tasks.values import shorten

SCRIPTS = (
    "杭州\u3000東京",
    "Привет",
    "می\u200cخواهم",
    "क्\u200dष",
    "👩\u200d💻",
    "\U00031350",  # newer than Python 3.11's tables
)
CONTROLS = ("\0", "\x1b", "\x7f", "\x85", "\x9b", "\u2028", "\u202e", "\u2066", "\U000e0041", "\ud83d")
PARSERS = {format_json: json.loads, format_yaml: yaml.safe_load, quote_text: ast.literal_eval}


@pytest.mark.parametrize("format_text", [*PARSERS, escape_control_characters, shorten])
def test_every_script_appears_as_it_is_and_no_control_character_does(format_text):
    assert [text for text in SCRIPTS if text not in format_text(f"a {text} b")] == []
    assert [text for text in CONTROLS if text in format_text(f"я {text} b")] == []


@pytest.mark.parametrize("format_text", PARSERS)
def test_what_is_formatted_parses_to_the_same_text(format_text):
    for piece in (*SCRIPTS, *CONTROLS, "\\", "'", "'\"", "\n", "\xa0"):
        text = f"я\\{piece} \\u0041"
        assert PARSERS[format_text](format_text(text)) == text


def test_a_message_shows_an_object_as_the_file_has_it_and_a_false_space_as_an_escape():
    assert shorten({"城市": "杭\n州"}) == '{"城市": "杭\\n州"}'
    assert shorten("5\xa0") == "'5\\xa0'"


def test_messages_quote_ids_columns_paths_and_settings_as_they_are_written(tmp_path):
    text = "".join(SCRIPTS)
    file = tmp_path / "tasks.jsonl"
    repeated_id = [{"id": text, "prompt": prompt, "answer": "1"} for prompt in "ab"]
    for rows in (repeated_id, [{text: "a"}]):
        file.write_text("".join(json.dumps(row) + "\n" for row in rows))
        with pytest.raises(BadInput, match=f"'{text}'"):
            read_prompts(file)

    with pytest.raises(BadInput, match=f"'{text}' not found"):
        find_input(text, "prompts")
    assert list_differences({"system_prompt": None}, {"system_prompt": text}) == [f"system_prompt: None → '{text}'"]


def test_the_file_of_a_list_of_rows_keeps_the_name_by_which_stored_runs_know_it(tmp_path):
    settings = Settings(SftConfig, None, {})
    settings.add_tasks("data.train_file", [{"text": "я\u2028\x9b"}], tmp_path / "run")
    assert settings.values["data.train_file"].endswith("tasks-77321cd356a4.jsonl")


@pytest.mark.few(1)
@pytest.mark.parametrize(("encoding", "spelling"), [("utf-8", "北京"), ("latin-1", "\\u5317\\u4eac")])
def test_printed_verdicts_are_valid_json_under_any_encoding(tmp_path, encoding, spelling):
    rows = tmp_path / "rows.jsonl"
    rows.write_text('{"id": "北京 é", "prompt": "哪里？", "answer": "北京", "completion": "北京"}\n', encoding="utf-8")
    command = [sys.executable, "-m", "haloforge", "verify", "--no-cache", "--quiet", str(rows)]
    printed = subprocess.run(command, env=os.environ | {"PYTHONIOENCODING": encoding}, capture_output=True).stdout
    assert spelling.encode() in printed
    assert json.loads(printed)["id"] == "北京 é"
