from __future__ import annotations

import pytest

from tests.support.shop import write_database


@pytest.fixture
def shop(tmp_path, home):
    return write_database(tmp_path / "shop.db")
