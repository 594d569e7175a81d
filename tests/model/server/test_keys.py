"""Which key goes to which server. Nothing here connects to any; each key is the name of its variable."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.generating import get_backend
from haloforge.model.server.address import parse_address
from haloforge.model.server.keys import find_key

ELSEWHERE = "https://example.invalid/v1"


@pytest.fixture(autouse=True)
def all_providers_keys(monkeypatch):
    for name in ("OPENAI", "DEEPSEEK", "ANTHROPIC", "OPENROUTER", "OLLAMA", "VLLM"):
        monkeypatch.setenv(f"{name}_API_KEY", f"{name}\n")
    for name in ("HALOFORGE_API_KEY", "OPENAI_BASE_URL", "ANTHROPIC_BASE_URL"):
        monkeypatch.delenv(name, raising=False)


def find_teachers_key(backend, url=None):
    return get_backend(backend, "m", url)._key


@pytest.mark.parametrize("backend", ["deepseek", "openai", "anthropic", "ollama"])
@pytest.mark.parametrize("url", [ELSEWHERE, "api.deepseek.com.example.invalid", "api.openai.com@example.invalid"])
def test_a_providers_key_goes_to_no_other_machine(backend, url):
    assert find_teachers_key(backend, url) is None
    assert find_key(parse_address(url)) is None


@pytest.mark.parametrize(
    ("backend", "url", "key"),
    [
        ("deepseek", None, "DEEPSEEK"),
        ("deepseek", "openrouter.ai/api/v1", "OPENROUTER"),
        ("deepseek", "localhost:1", None),
        ("anthropic", "localhost:1", None),
        ("openai", "localhost:1", "OPENAI"),
        ("ollama", None, "OLLAMA"),
        ("ollama", "ollama.com", "OLLAMA"),
        ("vllm", ELSEWHERE, "VLLM"),
    ],
)
def test_a_server_gets_the_key_that_is_meant_for_it(backend, url, key):
    assert find_teachers_key(backend, url) == key


@pytest.mark.parametrize("backend", ["deepseek", "vllm"])
def test_a_provider_whose_key_is_missing_gets_no_other(backend, monkeypatch):
    monkeypatch.delenv("MISTRAL_API_KEY", raising=False)
    with pytest.raises(BadInput, match="set MISTRAL_API_KEY"):
        find_teachers_key(backend, "api.mistral.ai")


def test_a_gateway_that_the_providers_variable_names_gets_its_key(monkeypatch):
    monkeypatch.setenv("OPENAI_BASE_URL", ELSEWHERE)
    assert find_teachers_key("openai") == find_key(parse_address(ELSEWHERE)) == "OPENAI"
    assert find_teachers_key("openai", "other.invalid") is None
    assert find_teachers_key("anthropic", ELSEWHERE) is None


def test_our_own_variable_is_for_the_server_of_the_url_option_alone(monkeypatch):
    monkeypatch.setenv("HALOFORGE_API_KEY", "ours")
    assert find_teachers_key("deepseek", ELSEWHERE) == find_key(parse_address(ELSEWHERE)) == "ours"
    assert find_teachers_key("deepseek") == "DEEPSEEK"


def test_a_key_that_fits_no_header_is_refused_and_not_shown(monkeypatch):
    monkeypatch.setenv("HALOFORGE_API_KEY", "two\nlines")
    with pytest.raises(BadInput, match="has a line break") as refused:
        find_key(parse_address(ELSEWHERE))
    assert "lines" not in str(refused.value)
