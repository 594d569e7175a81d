import pytest

from tests.support.chat_service import serve_chat


@pytest.fixture
def service(monkeypatch):
    with serve_chat(monkeypatch) as server:
        yield server
