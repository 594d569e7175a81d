"""An output of `verify` is never taken for done by another judge, and never lost."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.provenance import Provenance
from haloforge.judge.verdicts.rows import VerdictRows
from tests.support.migrations import copy_sample, read_tree

TODAY = Provenance(tasks="these", reward={"type": "auto"}, judge="this")


def test_verdicts_of_an_unrecorded_judge_are_kept_aside(tmp_path, caplog):
    file = copy_sample("verify/1", tmp_path) / "verified.jsonl"
    verdicts = file.read_bytes()

    with VerdictRows(file, TODAY) as rows:
        assert rows.done == {}

    (backup,) = tmp_path.glob("verified.jsonl.before-*")
    assert backup.read_bytes() == verdicts
    assert caplog.messages[0].startswith("haloforge's judge has changed")


def test_a_newer_output_is_refused_and_left_alone(tmp_path):
    file = copy_sample("verify/1", tmp_path) / "verified.jsonl"
    (tmp_path / "verified.jsonl.from.json").write_text('{"schema": 99}')
    before = read_tree(tmp_path)

    with pytest.raises(BadInput, match="an output of verify in format 99"), VerdictRows(file, TODAY):
        pass
    assert read_tree(tmp_path) == before
