"""The report for which we ask each owner of a GPU."""

from __future__ import annotations

import json

import pytest

from haloforge.readiness.machine_report import QUESTIONS
from tests.support.tiny_models import build_model

pytestmark = [pytest.mark.long, pytest.mark.timeout(3000)]


def test_the_report_answers_every_question(machine):
    """With the default model, the stand-in would compute for more than an hour."""
    model = build_model(machine.folder / "model")
    machine.run("haloforge", "test", "--level=full", "--report=report.md", f"--model={model}")
    report = (machine.folder / "report.md").read_text()
    print(report)

    answers = json.loads(report.rpartition("```json\n")[2].removesuffix("```\n"))["answers"]
    assert set(QUESTIONS.values()) < set(answers)
    assert answers[QUESTIONS["memory"]]["torch: architecture"] == "sm_89"
    for figures in answers.values():
        assert figures.keys().isdisjoint(("failed", "not finished", "not tried"))
    for placement in ("shared", "sleep", "restart"):
        figures = answers[f"Placement {placement}: sample, train, sync"]
        assert 0 < figures["GiB used"] <= figures["GiB planned"]
