"""Folders of tasks are read as they are published: Exercism's C and C++, problem packages, and pairs of files."""

from __future__ import annotations

import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import read_prompts, write_prompts
from haloforge.judge.verifiers import get_verifier


def write_files(folder, files):
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_bytes(text if isinstance(text, bytes) else text.encode())
    return folder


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


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"problem.yaml": "validation: custom interactive"}, "interactive"),
        ({"problem.yaml": "limits: [1"}, "not valid YAML"),
        ({"data/secret/11.in": ""}, r"11\.ans is missing"),
        ({"data/secret/testdata.yaml": "output_validator_flags: case_sensitive"}, "different flags"),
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
