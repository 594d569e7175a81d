"""The baseline without a model, and a model's rates beside it."""

import json

import pytest

from benchmarks.learning import fixed_edits
from haloforge.core.errors import BadInput
from haloforge.core.records import Sample, VerifyResult
from haloforge.evaluation.rows import make_sample_row, make_verdict_row
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.kinds.line_repair.verifier import LineRepairVerifier
from tests.support.repairs import make_row


@pytest.mark.parametrize(
    ("line", "fix"),
    [
        ("total = 1", "total = 1;"),
        ("total = 1:", "total = 1;"),
        ('printf("%d" total);', 'printf("%d", total);'),
        ("total = (1 + 2;", "total = (1 + 2);"),
        ("total = (1 + 2));", "total = (1 + 2);"),
        ("for (total = 0, total < 3, total++)", "for (total = 0; total < 3; total++)"),
        ("if (total % 2 = 0)", "if (total % 2 == 0)"),
    ],
)
def test_each_edit_repairs_its_mistake(line, fix):
    task = parse_prompt(make_row(line, human_fix=fix))
    assert fixed_edits.try_edits(task, LineRepairVerifier()) == (True, True)


def write_lines(file, rows):
    file.parent.mkdir(exist_ok=True)
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))


def test_a_models_greedy_answers_are_also_counted_where_the_edits_miss(tmp_path, capsys):
    lines = {"easy": "total++", "solved": "totl++;", "unsolved": "tota++;"}
    rows = [make_row(line, id=id_, human_fix="total++;") for id_, line in lines.items()]
    write_lines(tmp_path / "tasks.jsonl", rows)

    samples = []
    verdicts = []
    for id_, temperature, is_right in (
        ("easy", 0, False),
        ("solved", 0, True),
        ("unsolved", 0, False),
        ("unsolved", 1, True),
    ):
        sample = Sample(f"{id_}/{temperature}", id_, 0, temperature, "", (), (), "stop", temperature=temperature)
        samples.append(make_sample_row(sample, ""))
        verdicts.append(make_verdict_row(sample, "", VerifyResult(is_right, 1.0, metadata={"human_fix": is_right})))
    write_lines(tmp_path / "model.samples" / "samples.jsonl", samples)
    write_lines(tmp_path / "model.samples" / "verified.jsonl", verdicts)

    fixed_edits.compare(tmp_path / "tasks.jsonl", [tmp_path / "model.json"])
    *_, edits, model = capsys.readouterr().out.splitlines()
    assert (edits.count("(1 of 3)"), edits.count("(0 of 2)")) == (2, 2)
    assert (model.count("(1 of 3)"), model.count("(1 of 2)")) == (2, 2)
    # One task is won and one is lost, and three tasks can rule out no gain.
    assert "+0.0 (-100.0 to +100.0)" in model, "gains are counted from the first model"

    write_lines(tmp_path / "model.samples" / "verified.jsonl", verdicts[1:])
    with pytest.raises(BadInput, match="no greedy answer to 1 of the tasks, such as easy"):
        fixed_edits.compare(tmp_path / "tasks.jsonl", [tmp_path / "model.samples"])
