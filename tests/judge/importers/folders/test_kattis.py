"""Problem packages of the format 2025-09 are read as its specification says, or refused by name."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Case
from haloforge.judge.tasks.prompts import read_prompts
from tests.support.task_folders import write_files

VERSION = "problem_format_version: 2025-09\n"
PACKAGE = {
    "problem.yaml": VERSION,
    "statement/problem.en.md": "Halve it.",
    "data/sample/1.in": "1\n",
    "data/sample/1.ans": "0.5\n",
    "data/secret/1.in": "3\n",
    "data/secret/1.ans": "1.5\n",
}
TOLERANCE = "output_validator_args: [float_tolerance, '1e-6']\n"
VALIDATOR = {"output_validator/check.py": "exit(42)"}
SAMPLE = "\nSample input:\n```text\n1\n```\n\nSample output:\n```text\n0.5\n```\n"


@pytest.fixture
def read(tmp_path):
    def read(changes):
        files = {name: text for name, text in (PACKAGE | changes).items() if text is not None}
        (task,) = read_prompts(write_files(tmp_path / "half", files))
        return task

    return read


def in_latex(text):
    return {"statement/problem.en.md": None, "statement/problem.en.tex": text}


def test_constants_are_filled_in_everywhere_but_in_test_data(read):
    task = read(
        {
            "problem.yaml": VERSION + "constants: {mod: 7, eps: '1e-3', n: {value: 1000, tex: 10^3}}",
            "statement/problem.en.md": "Up to {{n.tex}} = {{n.value}}, modulo {{mod}}.",
            "submissions/accepted/a.c": "int a[1][1] = {{x}}, m = {{mod}};",
            "output_validator/check.py": "N = {{n}}",
            "data/test_group.yaml": "output_validator_args: [{{eps}}]",
            "data/secret/1.in": "{{mod}}",
        }
    )
    assert task.text.startswith("Up to 10^3 = 1000, modulo 7.")
    assert "{{x}}, m = 7;" in task.reference
    assert (task.checker.code, task.validator_flags, task.cases[1].stdin) == ("N = 1000", "1e-3", "{{mod}}")


def test_a_latex_statement_has_its_other_files_and_its_samples_in_place(read):
    task = read(
        in_latex("\\input{parts/story}\n% \\input{draft}\n\\nextsample\n\\includegraphics{a.png}\\remainingsamples")
        | {
            "problem.yaml": VERSION + "constants: {n: 9}",
            "statement/parts/story.tex": "Up to \\constant{n}. % trick\n\\verbatiminput{code.txt}",
            "statement/code.txt": "n % 2",
        }
    )
    story = "Up to 9. \n\\begin{verbatim}\nn % 2\n\\end{verbatim}\n"
    assert task.text == f"{story}{SAMPLE}\n\\includegraphics{{a.png}}\n"


@pytest.mark.parametrize("suffix", [".out", ".ans.statement"])
def test_a_sample_is_shown_and_judged_by_different_files(read, suffix):
    shown = {"data/sample/1.in.statement": "1\n", f"data/sample/1{suffix}": "0.5\n"}
    task = read(shown | {"data/sample/1.in": "1 raw\n", "data/sample/1.ans": "hint\n"})
    assert task.text == f"Halve it.\n{SAMPLE}"
    assert task.cases[0] == Case("1 raw\n", "hint\n")


@pytest.mark.parametrize("file", ["test_group.yaml", "1.yaml"])
def test_samples_without_the_tolerance_of_the_secret_cases_are_only_shown(read, file):
    task = read({f"data/secret/{file}": TOLERANCE})
    assert (task.validator_flags, [case.stdin for case in task.cases]) == ("float_tolerance 1e-6", ["3\n"])
    assert SAMPLE in task.text


@pytest.mark.parametrize(
    "changes",
    [
        {"problem.yaml": VERSION + "type: scoring"},
        {"problem.yaml": "type: scoring\nvalidation: custom"} | VALIDATOR,
        {"data/secret/1.yaml": "args: []\nhint: Divide."},
    ],
)
def test_a_package_whose_cases_are_right_or_wrong_is_read(read, changes):
    assert len(read(changes).cases) == 2


@pytest.mark.parametrize(
    ("changes", "words"),
    [
        ({"data/secret/1.yaml": "args: [--half]"}, r"data/secret/1 gives the program arguments"),
        ({"data/secret/test_group.yaml": "args: [--half]", "data/secret/1.yaml": "hint: Divide."}, "arguments"),
        ({"data/secret/1.files/table.txt": ""}, "gives the program files"),
        ({"data/secret/1.yaml": TOLERANCE, "data/secret/2.in": "", "data/secret/2.ans": ""}, "different flags"),
        ({"problem.yaml": VERSION + "type: [scoring]"} | VALIDATOR, "'scoring'"),
        ({"static_validator/check.py": ""}, "static_validator"),
        (in_latex("\\input{absent}"), "absent, which is no file of the package"),
        (in_latex("\\input{/etc/passwd}"), "no file of the package"),
        (in_latex("\\input problem.en"), "reads itself in"),
        (dict.fromkeys(name for name in PACKAGE if "data/" in name) | {"generators/a.py": ""}, "run its generators"),
    ],
)
def test_what_cannot_be_judged_or_shown_is_refused(read, changes, words):
    with pytest.raises(BadInput, match=f"folder half: .*{words}"):
        read(changes)
