"""Training on the compiler alone: which programs are learnt, and what their success is called."""

from __future__ import annotations

import json

import pytest
from typer.testing import CliRunner

from haloforge.core.records import VerifyResult
from haloforge.page.updates import make_update
from haloforge.page.watched import watch_runs
from haloforge.run.stock_programs import does_nothing
from tests.support.cli import app
from tests.support.fake_runs import make_run, play, read_ending
from tests.support.fakes import FakeGenerator, FakeVerifier, prompt

IDLE = [
    ("c", '#include <stdio.h>\n\nint main(void)\n{\n    // puts("TODO");\n    return 0;\n}\n'),
    ("c", "int main(int argc, char **argv) { (void)argc; int n = 0; return EXIT_SUCCESS; }"),
    ("cpp", "#include <bits/stdc++.h>\nusing namespace std;\nvoid solve() {}\nint main() { cin.tie(0); solve(); }"),
    ("cpp", "class Solution {\npublic:\n  bool isPrime(int n) { return false; }\n};"),
    ("rust", "use std::io;\n#[allow(unused)]\nfn f(n: u8) -> u8 { todo!() }\nfn main() -> io::Result<()> { Ok(()) }"),
    ("go", 'package main\n\nimport (\n\t"os"\n)\n\nfunc main() {\n\tos.Exit(0)\n}\n'),
    ("java", "import java.util.*;\npublic class Main { public static void main(String[] args) throws Exception { } }"),
    ("csharp", 'using System;\nclass Program { static string F() { return ""; } static void Main() {} }'),
    ("python", 'def main():\n    """Adds."""\n    pass  # print(1)\n\nif __name__ == "__main__":\n    main()\n'),
]
BUSY = [
    ("c", 'int main() { puts("hi"); }'),
    ("c", "int add(int a, int b) { return a + b; }\nint main() {}"),
    ("c", "int same(int a) { return a; }"),
    ("c", "struct point { int x; int y; };"),
    ("c", "#define MAX(a, b) ((a) > (b) ? (a) : (b))\n"),
    ("c", "int odd(int n) { if (n % 2) { return 1; } return 0; }"),
    ("cpp", "int main() { std::cout << 1; }"),
    ("rust", "fn double(n: u8) -> u8 { 2 * n }"),
    ("csharp", "class Program { static void Main() => System.Console.Write(1); }"),
    ("python", "def f(a):\n    return a[0]\n"),
]


@pytest.mark.parametrize(("language", "code"), IDLE + BUSY)
def test_a_program_does_nothing_if_it_only_has_empty_functions_and_constants(language, code):
    assert does_nothing(code, language) == ((language, code) in IDLE)


class FakeCompiler(FakeVerifier):
    async def verify(self, sample, task):
        bodies = ["", f'puts("hi"); /* {task.id} */', f'puts("{task.id}");', f"{task.id}();"]
        code = f"int main() {{ {bodies[sample.index % 4]} }}"
        return VerifyResult(True, 0.5, status="compiled", code=code, metadata={"language": "c"})


def play_without_tests(folder, objective="raft"):
    held_out = {"test": {id_: prompt(id_, checks=False) for id_ in "xy"}}
    generator = FakeGenerator(lambda request, _: request.id)
    run = make_run(folder, generator, FakeCompiler(), held_out=held_out, num_cycles=1, objective=objective)
    run.tasks = {id_: prompt(id_, checks=False) for id_ in "abcd"}
    return run, play(run)


def test_raft_learns_neither_an_empty_program_nor_one_for_several_prompts(tmp_path):
    run, statistics = play_without_tests(tmp_path)
    assert {id_[-1] for _, ids, _ in run.trainer.updates for id_ in ids} == {"2", "3"}
    assert statistics["cycles"][1]["left_out"] == {"does_nothing": 4, "stock_program": 4}


@pytest.mark.parametrize("objective", ["grpo", "rloo"])
def test_a_policy_gradient_gives_them_no_reward(tmp_path, objective):
    run, _ = play_without_tests(tmp_path, objective)
    (update,) = run.folder.read_updates([1])
    assert update["reward_figures"] == {"reward": 0.5, "equal_reward_share": 0}


def test_no_report_of_a_run_says_that_tasks_without_tests_are_solved(tmp_path):
    play_without_tests(tmp_path / "run")
    page = make_update(watch_runs([tmp_path / "run"]), [])["runs"][0]["summary"]
    status = CliRunner().invoke(app, ["status", str(tmp_path / "run")]).output
    card = (tmp_path / "run/final_model/README.md").read_text()
    for text in (read_ending(tmp_path / "run"), status, json.dumps(page), card):
        assert ("compile" in text, "solve" in text.replace(str(tmp_path), "")) == (True, False), text


@pytest.mark.usefixtures("home")
def test_a_benchmark_says_that_they_compile(tmp_path):
    row = {"id": "a", "prompt": "Write a C program.", "language": "c", "reference": "int main(void) { return 0; }"}
    (tmp_path / "tasks.jsonl").write_text(json.dumps(row))
    words = [
        "benchmark",
        "run",
        f"--tasks={tmp_path}/tasks.jsonl",
        "--answers=reference",
        f"--output={tmp_path}/a.json",
    ]
    printed = " ".join(CliRunner().invoke(app, words).output.split())
    assert ("tasks that get a program that compiles" in printed, "solved" in printed) == (True, False), printed
