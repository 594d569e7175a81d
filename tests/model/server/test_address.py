"""Addresses as people type them, and which key goes where. Nothing here opens a connection."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.model.server.address import parse_address, warn_if_remote


@pytest.mark.parametrize(
    ("typed", "first"),
    [
        ("localhost:11434", "http://localhost:11434/v1"),
        (" http://127.0.0.1:8080/ ", "http://127.0.0.1:8080/v1"),
        ("http://[::1]:1234/v1/", "http://[::1]:1234/v1"),
        ("http://halo.invalid:8080/v1/chat/completions", "http://halo.invalid:8080/v1"),
        ("api.example.invalid", "https://api.example.invalid/v1"),
        ("https://example.invalid/v1beta/openai/", "https://example.invalid/v1beta/openai"),
        ("https://me:password@example.invalid/v1?key=secret", "https://example.invalid/v1"),
    ],
)
def test_the_likeliest_place_of_the_routes_is_tried_first(typed, first):
    assert parse_address(typed).list_bases()[0] == first
    assert not any(word in repr(parse_address(typed)) for word in ("password", "secret"))


@pytest.mark.parametrize("typed", ["", "ftp://host", "http://host:port", "http://", "two words", "http://[::1"])
def test_what_is_no_address_is_refused(typed):
    with pytest.raises(BadInput, match="--url is no address"):
        parse_address(typed)


@pytest.mark.parametrize(
    ("url", "model", "leaves"),
    [
        *((url, "m", False) for url in ("localhost:1", "127.0.0.2:1", "[::1]:1", "0.0.0.0:1")),
        *((url, "m", True) for url in ("192.0.2.1:1", "localhost.example.invalid", "127.0.0.1@example.invalid")),
        ("localhost:11434", "gpt-oss:120b-cloud", True),
    ],
)
def test_it_is_said_when_code_will_leave_the_machine(url, model, leaves, caplog):
    warn_if_remote(parse_address(url), model)
    assert ("code leaves this machine" in caplog.text) == leaves
