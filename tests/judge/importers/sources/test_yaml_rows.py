"""Tasks in YAML are the same as in JSON."""

from __future__ import annotations

import gzip
import json
import textwrap

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.tasks.prompts import read_prompts

ROWS = [
    {"id": "007", "prompt": "Écho.\n", "time_limit_s": 1.5, "tests": [{"input": "010", "output": "2.5"}]},
    {"id": "2027-01-04", "prompt": "Is it late?", "answer": "no"},
    {"id": 3, "prompt": "Tell the time.", "tests": [{"input": "1:30", "output": "true"}]},
]
LIST = """\
- id: 007
  prompt: |
    Écho.
  time_limit_s: 1.50
  tests:
    - {input: 010, output: 2.5}
- {id: 2027-01-04, prompt: "Is it late?", answer: no}
- <<: {id: 3}
  prompt: Tell the time.
  tests:
    - input: 1:30
      output: true
"""
FORMS = {
    "list.yaml": LIST.encode(),
    "windows.YML": LIST.replace("\n", "\r\n").encode("utf-16"),
    "packed.yaml.gz": gzip.compress(LIST.encode()),
    "nested.yaml": f"tasks:\n{textwrap.indent(LIST, '  ')}".encode(),
    "documents.yaml": f"\n{LIST}---\n".replace("\n- ", "\n---\n  ").encode(),
}


@pytest.mark.parametrize("name", FORMS)
def test_yaml_gives_the_tasks_that_json_gives(tmp_path, name):
    (tmp_path / "tasks.json").write_text(json.dumps(ROWS))
    (tmp_path / name).write_bytes(FORMS[name])
    assert read_prompts(tmp_path / name) == read_prompts(tmp_path / "tasks.json")


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("- prompt: a\n  prompt: b", "'prompt' is there twice"),
        ("- prompt: a\n tests: b", "(?s)not valid YAML.*line 2"),
        ("- &a [x, x]\n" + "".join(f"- &{'a' * (n + 1)} [*{'a' * n}, *{'a' * n}]\n" for n in range(1, 40)), "values"),
        (f"- &a {'x' * 20_000}\n- [{'*a, ' * 1000}]", "16,000,000 characters"),
        ("- &a {prompt: *a}", "alias of itself"),
        ("- " * 5000, "nested too deeply"),
        ("- prompt: !!binary AAAA", "binary"),
        ("time_limit_s: 1\ntasks:\n- prompt: a", "'time_limit_s' beside .* each task"),
    ],
    ids=range(8),
)
def test_broken_or_runaway_yaml_is_refused(tmp_path, text, words):
    (tmp_path / "tasks.yaml").write_text(text)
    with pytest.raises(BadInput, match=words):
        read_prompts(tmp_path / "tasks.yaml")
