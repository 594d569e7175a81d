"""A long pass over rows says that it is going on."""

from __future__ import annotations

import pytest

from haloforge.core.progress import MANY_ROWS, log_progress


@pytest.mark.parametrize(("count", "lines"), [(MANY_ROWS - 1, []), (MANY_ROWS, [f"read 1 of {MANY_ROWS:,} rows"])])
def test_only_a_large_pass_announces_itself_at_once(count, lines, caplog, monkeypatch):
    monkeypatch.setattr("haloforge.core.progress.PROGRESS_EVERY_S", 3600)
    caplog.set_level("INFO")
    assert list(log_progress(range(count), "read")) == list(range(count))
    assert caplog.messages == lines
