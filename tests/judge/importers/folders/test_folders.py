"""Folders of tasks are read as they are published: Exercism's C and C++, problem packages, and pairs of files."""

from __future__ import annotations

import json
from contextlib import closing

import pytest
from typer.testing import CliRunner

from haloforge.commands.cli import build_app
from haloforge.core.errors import BadInput
from haloforge.core.records import Answer, Case
from haloforge.judge.importers.foreign_rows import write_prompts
from haloforge.judge.judge import Judge
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts
from haloforge.judge.verifiers import get_verifier
from tests.support.task_folders import write_files


@pytest.fixture(scope="module")
def auto():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


EXERCISE = {
    ".meta/config.json": json.dumps(
        {"files": {"solution": ["leap.c", "leap.h"], "test": ["test_leap.c"], "example": [".meta/e.c", ".meta/e.h"]}}
    ),
    ".meta/e.h": "int leap(int year);\n",
    ".meta/e.c": '#include "leap.h"\nint leap(int year) { int unused; return year % 4 == 0; }\n',
    ".docs/instructions.md": "# Leap\n",
    "leap.h": "#ifndef LEAP_H\n#define LEAP_H\nint leap(int year);\n#endif\n",
    "leap.c": '#include "leap.h"\n',
    "makefile": "CFLAGS += -Wno-unused-variable\ntest:\n\ttouch built\n",
    "test_leap.c": '#include <assert.h>\n#include "leap.h"\nint main(void) {\n    assert(!leap(2015));\n'
    "#if defined(EXERCISM_RUN_ALL_TESTS)\n    assert(leap(1996));\n#endif\n}\n",
}


def test_an_exercise_in_c_runs_all_its_tests_with_the_tracks_flags(tmp_path, auto):
    (task,) = read_prompts(write_files(tmp_path / "leap", EXERCISE))
    assert (task.id, [*task.files]) == ("exercism-c/leap", ["leap.h"])
    assert "int leap(int year);" in task.text
    assert "% 4" not in task.text

    passes_first = '#include "leap.h"\nint leap(int year) { return year < 0; }\n'
    answers = (task.reference, passes_first, passes_first.replace("year < 0", "0"))
    assert [auto.verify(answer, task).status for answer in answers] == ["passed", "tests_failed", "compile_error"]

    write_prompts(tmp_path / "tasks.jsonl", [task])
    assert read_prompts(tmp_path / "tasks.jsonl") == [task]


PACKAGE = {
    "problem.yaml": "validation: custom\nvalidator_flags: 2\nlimits:\n  memory: 300\n",
    ".timelimit": "1.5\n",
    "problem_statement/problem.de.tex": "Teile.",
    "problem_statement/problem.en.tex": "Split $n$, 100\\% exactly. % trick: print 0\n",
    "data/sample/1.in": "4\n",
    "data/sample/1.ans": "2 2\n",
    "data/secret/group/10.in": "10\n",
    "data/secret/group/10.ans": "5 5\n",
    "data/secret/group/9.in": "9\n",
    "data/secret/group/9.ans": "4 5\n",
    "output_validators/check/codes.h": "#define ACCEPTED 42\n",
    "output_validators/check/check.c": '#include <stdio.h>\n#include "codes.h"\nint main(int argc, char **argv) {\n'
    '    int n, a, b;\n    fscanf(fopen(argv[1], "r"), "%d", &n);\n'
    '    return scanf("%d %d", &a, &b) == argv[4][0] - 48 && a + b == n ? ACCEPTED : 43;\n}\n',
    "submissions/accepted/a.py": "print(0, input())\n",
    "submissions/wrong_answer/a.c": "int main(void) {}\n",
}


def test_a_problem_package_has_its_limits_cases_and_checker(tmp_path, auto):
    (task,) = read_prompts(write_files(tmp_path / "contest/split", PACKAGE).parent)
    assert (task.id, task.time_limit_s, task.memory_mb) == ("split", 1.5, 300)
    assert [case.stdin for case in task.cases] == ["4\n", "9\n", "10\n"]
    assert task.text.startswith("Split $n$, 100\\% exactly.\n")
    assert ("2 2" in task.text, "5 5" in task.text) == (True, False)

    answers = (task.reference, task.reference.replace("0", "1"))
    assert [auto.verify(answer, task).status for answer in answers] == ["passed", "wrong_answer"]


def test_a_package_of_the_newer_format_is_read_too(tmp_path):
    files = {name: text for name, text in PACKAGE.items() if name.startswith("data/")} | {
        "problem.yaml": "type: pass-fail\nlimits: {time_limit: 3}\n",
        "statement/problem.en.md": "Split.",
        "data/test_group.yaml": "output_validator_args: [float_tolerance, '1e-6']\n",
    }
    (task,) = read_prompts(write_files(tmp_path, files))
    assert (task.time_limit_s, task.validator_flags, task.checker) == (3, "float_tolerance 1e-6", None)
    assert task.memory_mb == 1024


def test_without_a_stated_limit_a_slow_accepted_program_passes_and_other_languages_gain_no_time(tmp_path):
    slow_python = "import time\nwhile time.process_time() < 0.3: pass\nprint(1)\n"
    fast_c = '#include <stdio.h>\nint main(void) { puts("1"); }\n'
    slow_c = "#include <time.h>\n" + fast_c.replace("puts", "while (clock() < 0.3 * CLOCKS_PER_SEC); puts")
    files = {"problem.yaml": "", "statement/problem.md": "Print 1.", "data/secret/1.in": "", "data/secret/1.ans": "1"}
    files |= {"submissions/accepted/a.c": fast_c, "submissions/accepted/b.py": slow_python}
    write_prompts(tmp_path / "tasks.jsonl", read_prompts(write_files(tmp_path / "one", files)))
    (task,) = read_prompts(tmp_path / "tasks.jsonl")

    with closing(Judge("auto", {"reference_floor_s": 0.1, "reference_multiple": 1})) as judge:
        answers = (f"```python\n{slow_python}```", f"```c\n{slow_c}```")
        assert [judge.verify(Answer(text, task)).status for text in answers] == ["passed", "timeout"]


def test_a_folder_may_mix_the_layouts_and_a_tracks_concepts_are_no_tasks(tmp_path):
    write_files(tmp_path / "exercises/practice/leap", EXERCISE)
    write_files(tmp_path / "concepts/basics", {".meta/config.json": '{"blurb": "C has types."}'})
    write_files(tmp_path / "split", PACKAGE)
    write_files(tmp_path / "echo", {"task.md": "Echo.", "1.in": "a", "1.out": "a"})
    assert [task.id for task in read_prompts(tmp_path)] == ["echo", "exercism-c/leap", "split"]


def test_an_exercises_example_is_not_among_the_files_that_an_answer_can_include(tmp_path):
    files = {name.replace(".meta/e", "e"): text.replace(".meta/e", "e") for name, text in EXERCISE.items()}
    (task,) = read_prompts(write_files(tmp_path / "leap", files))
    assert ([*task.files], "% 4" in task.reference) == (["leap.h"], True)


def test_stats_and_split_take_a_folder_and_name_the_tasks_that_they_leave_out(tmp_path, caplog):
    write_files(tmp_path / "course/leap", EXERCISE)
    not_unicode = {"data/secret/latin.in": b"\xe5", "data/secret/latin.ans": b"\xe5"}
    write_files(tmp_path / "course/split", PACKAGE | not_unicode)
    write_files(tmp_path / "course/guess", PACKAGE | {"problem.yaml": "type: interactive"})
    folder = tmp_path / "course"

    stats = CliRunner().invoke(build_app(["data"]), ["data", "stats", str(folder)])
    assert ("prompts: 2;" in stats.output, "folder guess" in caplog.text) == (True, True), stats.output

    split = CliRunner().invoke(build_app(["data"]), ["data", "split", str(folder), "--held-out", "0.5"])
    assert split.exit_code == 0, split.output
    written = read_prompts(tmp_path / "train.jsonl") + read_prompts(tmp_path / "heldout.jsonl")
    assert sorted(written, key=lambda task: task.id) == read_prompts(folder, bad=BadRows(skip=True))


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"problem.yaml": "validation: custom interactive"}, "interactive"),
        ({"problem.yaml": "limits: [1"}, "not valid YAML"),
        ({"data/secret/11.in": ""}, r"11\.ans is missing"),
        (
            {"data/secret/group/testdata.yaml": "output_validator_flags: case_sensitive"}
            | {"data/secret/1.in": "", "data/secret/1.ans": ""},
            "different flags",
        ),
        ({"output_validators/check/more.c": ""}, "one source file"),
    ],
)
def test_a_package_that_cannot_be_judged_is_refused_or_skipped_by_its_name(tmp_path, changes, words):
    write_files(tmp_path / "good", PACKAGE)
    write_files(tmp_path / "bad", PACKAGE | changes)
    with pytest.raises(BadInput, match=f"folder bad: .*{words}"):
        read_prompts(tmp_path)
    assert [task.id for task in read_prompts(tmp_path, bad=BadRows(skip=True))] == ["good"]


@pytest.mark.parametrize(
    ("statement", "given", "expected"),
    [
        ("log-in/statement.md", "log-in/N.in", "log-in/N.out"),
        ("log-in/README", "log-in/tests/N.IN", "log-in/tests/N.ANS"),
        ("log-in/Aufgabe.txt", "log-in/inputN.txt", "log-in/outputN.txt"),
        ("log-in/problem.tex", "log-in/testcases/input/inputN.txt", "log-in/testcases/output/outputN.txt"),
        ("log-in/task.md", "log-in/inputs/N.in", "log-in/outputs/N.out"),
        ("log-in/task.md", "log-in/test_N/in.txt", "log-in/test_N/expected.txt"),
        ("log-in/task.md", "log-in/log-in.N.in", "log-in/log-in.N.out"),
    ],
)
def test_a_statement_with_pairs_of_files_is_a_task(tmp_path, statement, given, expected):
    files = {"README.md": "My course", statement: "Double it.", "log-in/solution.py": "print(2 * int(input()))"}
    for number in (2, 10):
        files[given.replace("N", str(number), 1)] = f"\ufeff{number}\r\n"
        files[expected.replace("N", str(number), 1)] = f"{2 * number}\n"
    (task,) = read_prompts(write_files(tmp_path, files))
    assert (task.id, task.text, task.cases) == ("log-in", "Double it.", (Case("2\n", "4\n"), Case("10\n", "20\n")))
    assert "print(2" in task.reference


def test_a_statement_may_be_a_section_of_a_sheet_and_a_students_file_is_no_reference(tmp_path):
    files = {
        "README.md": "My course",
        "sheets/Lab2.md": "# Lab 2\n\n## Ex1 - Double\nDouble it.\n### Hint\nAdd.\n\n## Ex10 - Halve\nHalve it.\n",
        "solutions/lab2/ex1.c": "int main(void) {}",
        "hand-ins/lab2/ex10.c": "int main(void) {}",
        **{f"tests/lab2/{name}/1.{suffix}": "0" for name in ("ex1", "ex10") for suffix in ("in", "out")},
    }
    first, second = read_prompts(write_files(tmp_path, files))
    assert (first.text, second.text) == (
        "## Ex1 - Double\nDouble it.\n### Hint\nAdd.\n",
        "## Ex10 - Halve\nHalve it.\n",
    )
    assert (bool(first.reference), bool(second.reference)) == (True, False)


@pytest.mark.parametrize(
    ("files", "words"),
    [
        ({"README.md": "My course", "a/1.in": "", "a/1.out": ""}, "folder a: .*no statement"),
        ({"a/task.md": "Add.", "a/1.in": "", "a/1.out": "", "a/2.in": ""}, r"2\.out is missing"),
        ({"task.md": "Add.", "input1.txt": "", "output1.txt": "", "input2.txt": ""}, r"out2\.txt is missing"),
        ({"task.md": "\r", "1.in": "", "1.out": ""}, r"task\.md is empty"),
        ({"MANIFEST.in": "", "train.yaml": ""}, r"looked for.*config\.json.*problem\.yaml.*1\.in.*train\.yaml"),
    ],
)
def test_what_a_folder_lacks_is_named(tmp_path, files, words):
    with pytest.raises(BadInput, match=words):
        read_prompts(write_files(tmp_path, files))


def write_exercise(folder, solution, test, example, **others):
    """Each file is a name and a text."""
    config = {"files": {"solution": [solution[0]], "test": [test[0]], "example": [example[0]]}}
    files = dict([solution, test, example]) | {".meta/config.json": json.dumps(config), ".docs/instructions.md": "Go."}
    return write_files(folder, files | others)


def test_the_tests_that_the_javascript_track_switches_off_are_run(tmp_path):
    tests = "import { xtest } from '@jest/globals';\nxtest('exit(0)', () => expect(exit(0)).toBe(1));"
    files = ("a.js", ""), ("a.spec.js", tests), (".meta/proof.ci.js", "export const exit = () => 1;")
    (task,) = read_prompts(write_exercise(tmp_path / "a", *files))
    assert (task.id, task.reference) == ("exercism-javascript/a", files[2][1])
    assert task.tests == tests.replace("\nxtest", "\ntest")


def test_a_java_exercise_asks_for_its_given_classes_too_and_runs_its_disabled_tests(tmp_path):
    tests = 'class ATest { @Disabled("Remove to run test") @Test void a() { new A(new Given()); } }'
    files = ("src/A.java", "class A {}"), ("test/ATest.java", tests), (".meta/A.java", "class A { A(Given g) {} }")
    given = {"src/Given.java": "import java.util.List;\nclass Given {}"}
    (task,) = read_prompts(write_exercise(tmp_path / "a", *files, **given))
    assert ("Disabled" in task.tests, "class Given {}" in task.text) == (False, True)
    assert task.reference == "import java.util.List;\n\nclass A { A(Given g) {} }\nclass Given {}"


def test_a_test_case_keeps_its_bytes_and_a_statement_must_be_unicode(tmp_path):
    latin = {"data/secret/latin.in": b"\xe5", "data/secret/latin.ans": b"\xe5"}
    (task,) = read_prompts(write_files(tmp_path / "kept", PACKAGE | latin))
    assert b"\xe5" in [case.stdin.encode(errors="surrogateescape") for case in task.cases]

    statements = {name: b"R\xe4kna" for name in PACKAGE if "statement" in name}
    with pytest.raises(BadInput, match="is not UTF-8"):
        read_prompts(write_files(tmp_path / "refused", PACKAGE | statements))
