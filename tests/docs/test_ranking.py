"""The evaluation guide's way from a folder of C++ exercises to a ranking, with a fake server for the models."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.chat_service import serve_chat
from tests.support.markdown import BLOCK
from tests.support.paths import ROOT

PAGE = (ROOT / "docs/guides/evaluation.md").read_text()
(SCRIPT,) = (block["text"] for block in BLOCK.finditer(PAGE) if block["mark"] == "run by: tests/docs/test_ranking.py")
HEADER = "#pragma once\nint step(int n);\n"


def write_exercise(folder, offset):
    names = {"solution": ["step.cpp", "step.h"], "test": ["step_test.cpp"], "example": [".meta/e.cpp", ".meta/e.h"]}
    files = {
        ".meta/config.json": json.dumps({"files": names}),
        ".meta/e.h": HEADER,
        ".meta/e.cpp": f'#include "step.h"\nint step(int n) {{ return n + {offset}; }}\n',
        ".docs/instructions.md": f"Add {offset} to a number.\n",
        "step.h": HEADER,
        "step.cpp": '#include "step.h"\n',
        "step_test.cpp": f'#include <cassert>\n#include "step.h"\nint main() {{ assert(step(5) == {5 + offset}); }}\n',
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)


def answer(request):
    """Only gpt-oss reads the task."""
    is_asked_for_two = "Add 2" in request["messages"][-1]["content"]
    offset = 2 if is_asked_for_two and request["model"].startswith("gpt-oss") else 1
    return f'```cpp\n{HEADER}```\n\n```cpp\n#include "step.h"\nint step(int n) {{ return n + {offset}; }}\n```'


@pytest.mark.long
def test_the_commands_check_the_exercises_and_rank_two_models(tmp_path, monkeypatch):
    exercises = tmp_path / "polyglot-benchmark/cpp/exercises/practice"
    write_exercise(exercises / "add-one", 1)
    write_exercise(exercises / "add-two", 2)

    with serve_chat(monkeypatch) as server:
        server.answer = answer
        script = SCRIPT.replace("git clone", "true").replace("localhost:11434", server.url)
        environment = os.environ | {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        done = subprocess.run(["bash", "-euc", script], cwd=tmp_path, env=environment, capture_output=True, text=True)

    assert done.returncode == 0, done.stderr[-4000:]
    assert "references: 2 of 2 pass their tests" in done.stdout
    ranking = re.findall(r"^│(\S+) +│ +2 │ (\S+)", done.stdout, re.M)
    assert ranking == [("gpt-oss:20b", "1.000"), ("qwen2.5-coder:7b", "0.500")]
