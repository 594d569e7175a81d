"""`--json`, and the line of a verdict. tests/assistant/test_server.py holds `verify` and `status` against the tools."""

from __future__ import annotations

import json
import shutil

import pytest
from typer.testing import CliRunner

from tests.support.cli import app

CASES = [{"output": "8"}]
BROKEN = {
    "python": ("python", "python3", "\nx = 1\nfault = (\n", CASES),
    "c in prose": ("c", "gcc", "Here:\n\n```c\nint main(void) {\n  return fault;\n}\n```\n", CASES),
    "c with tests": (
        "c",
        "gcc",
        "int f(void) {\n  return fault;\n}",
        "#include <assert.h>\nint main() { assert(f()); }",
    ),
    "go": ("go", "go", "package main\nfunc main() {\n\tfault()\n}", CASES),
    "rust": ("rust", "rustc", "fn main() {\n    fault();\n}", CASES),
    "csharp": ("csharp", "mcs", "class P { static void Main() {\n  fault();\n} }", CASES),
    "python with tests": ("python", "python3", "\n\ndef f():\n    fault = (\n", "assert f()"),
}


def run_json(*words):
    done = CliRunner().invoke(app, [*map(str, words), "--json"])
    return done.exit_code, json.loads(done.stdout)


@pytest.mark.few(2)
@pytest.mark.parametrize(("language", "tool", "answer", "tests"), BROKEN.values(), ids=BROKEN)
def test_the_line_of_a_compile_error_counts_in_the_answer_as_it_was_given(tmp_path, language, tool, answer, tests):
    if not shutil.which(tool):
        pytest.skip(f"no {tool}")
    file = tmp_path / "answers.jsonl"
    file.write_text(json.dumps({"language": language, "completion": answer, "tests": tests}))
    code, verdict = run_json("verify", file, "--no-cache")
    number = answer.partition("fault")[0].count("\n")
    assert (code, verdict["verdict"]) == (1, "compile_error")
    assert verdict["line"] == {"in": "code", "number": number + 1, "text": answer.split("\n")[number].strip()}


def test_with_an_output_file_the_summary_is_printed_and_the_rows_are_the_usual_ones(tmp_path):
    file, output = tmp_path / "answers.jsonl", tmp_path / "verified.jsonl"
    file.write_text(json.dumps({"language": "python", "code": "print(8)", "tests": CASES}))
    summary = {"verdicts": 1, "good": 1, "statuses": {"passed": 1}, "output": str(output)}
    assert run_json("verify", file, "--output", output, "--no-cache") == (0, summary)
    assert json.loads(output.read_text())["status"] == "passed"


@pytest.mark.parametrize(("gib", "exit_code"), [(80, 0), (2, 2)])
def test_a_plan_has_the_figures_of_the_table_also_where_the_run_does_not_fit(tmp_path, gib, exit_code):
    shape = {"hidden_size": 2048, "intermediate_size": 8192, "num_hidden_layers": 16, "num_attention_heads": 32}
    (tmp_path / "config.json").write_text(json.dumps({"model_type": "llama", "vocab_size": 32000, **shape}))
    words = ["plan", "--model", str(tmp_path), "--gpu", f"card,{gib}"]
    code, planned = run_json(*words)
    assert (code, planned["fits"], bool(planned["problem"])) == (exit_code, not exit_code, bool(exit_code))
    engine_gib = float(CliRunner().invoke(app, words).stdout.splitlines()[-1].split()[1])
    assert sum(part["engine_bytes"] for part in planned["memory"]) / 2**30 == pytest.approx(engine_gib, abs=0.05)
