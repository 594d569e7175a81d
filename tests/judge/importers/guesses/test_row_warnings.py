"""A key that is not read must not change a verdict."""

import json

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.importers.answer_files import read_answers
from haloforge.judge.tasks.prompts import read_prompts

CASES = [{"input": "1", "output": "2"}]


def write_row(folder, fields):
    (folder / "rows.jsonl").write_text(json.dumps({"prompt": "Double it."} | fields))
    return folder / "rows.jsonl"


@pytest.mark.parametrize("read", [read_prompts, read_answers])
@pytest.mark.parametrize(
    ("fields", "meant"),
    [
        ({"tests": [{"inputs": "1", "output": "2"}]}, "input"),
        ({"Input": "1", "expected_output": "2"}, "input"),
        ({"tets": CASES}, "tests"),
        ({"tests": CASES, "validator_flag": "float_tolerance 1e-6"}, "validator_flags"),
    ],
)
def test_a_misspelt_field_that_decides_verdicts_refuses_its_row(tmp_path, read, fields, meant):
    with pytest.raises(BadInput, match=f"line 1: .* rename it to '{meant}'"):
        read(write_row(tmp_path, fields | {"completion": "print(2)"}))


def test_a_similar_key_beside_the_field_itself_is_metadata(tmp_path):
    (task,) = read_prompts(write_row(tmp_path, {"tests": CASES, "inputs": "an integer"}))
    assert task.metadata == {"inputs": "an integer"}


@pytest.mark.parametrize(
    ("answer", "expected"), [("We add three and four, and so get seven.", "7"), ("It is \\boxed{8}.", "8"), ("8", "8")]
)
def test_final_answer_is_read_if_answer_only_explains(tmp_path, answer, expected):
    (task,) = read_prompts(write_row(tmp_path, {"answer": answer, "final_answer": "7"}))
    assert task.solution.answers == (expected,)
