"""The lines of long passes over rows."""

from __future__ import annotations

import math

import pytest

from haloforge.core import progress
from haloforge.core.progress import MANY_ROWS, log_progress


@pytest.mark.parametrize(("count", "lines"), [(MANY_ROWS - 1, []), (MANY_ROWS, ["read 1 of 3,000 rows"])])
def test_only_large_passes_end_a_silence_at_once_and_only_the_first_of_them(count, lines, caplog, monkeypatch):
    monkeypatch.setattr(progress, "PROGRESS_EVERY_S", 3600)
    monkeypatch.setattr(progress._shared_timer, "last_logged", -math.inf)
    caplog.set_level("INFO")

    for done in ("read", "checked"):
        assert list(log_progress(range(count), done)) == list(range(count))

    assert caplog.messages == lines
