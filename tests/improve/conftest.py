from __future__ import annotations

import pytest

from tests.support.chat_service import service  # noqa: F401
from tests.support.fake_improve import FakeImprove


@pytest.fixture
def fake(tmp_path, monkeypatch):
    return FakeImprove(tmp_path, monkeypatch)
