"""Decides which API key goes to which server, for every command."""

from __future__ import annotations

import os
from collections.abc import Iterator

from haloforge.core.errors import BadInput
from haloforge.model.server.address import Address, parse_address

KEY_VARIABLE = "HALOFORGE_API_KEY"
"""This variable holds the API key for any server that --url names."""
PROVIDER_KEYS = {
    "api.openai.com": "OPENAI_API_KEY",
    "api.deepseek.com": "DEEPSEEK_API_KEY",
    "api.anthropic.com": "ANTHROPIC_API_KEY",
    "api.mistral.ai": "MISTRAL_API_KEY",
    "codestral.mistral.ai": "CODESTRAL_API_KEY",
    "openrouter.ai": "OPENROUTER_API_KEY",
}
"""The variable in which each provider's own clients look for the key."""
URL_VARIABLES = {"openai": "OPENAI_BASE_URL", "anthropic": "ANTHROPIC_BASE_URL"}
"""By backend. With these, users send a provider's own clients, and so their keys, to a gateway."""
_GATEWAY_KEYS = {"openai": "OPENAI_API_KEY", "anthropic": "ANTHROPIC_API_KEY"}
_LOCAL_KEYS = {"openai": "OPENAI_API_KEY", "ollama": "OLLAMA_API_KEY"}
"""By backend. Servers on this machine are often set up with these, though they are providers' variables too."""


def find_key(address: Address, backend: str = "openai", is_from_url_option: bool = True) -> str | None:
    """Return this server's API key from the environment. Raises BadInput if it cannot go into a header.

    Args:
        backend: the kind of server. It never makes a provider's key go to another machine.
        is_from_url_option: False if the address is the backend's default.
    """
    for variable in _list_variables(address, backend, is_from_url_option):
        key = os.environ.get(variable, "").strip()
        if not (key.isascii() and key.isprintable()):
            raise BadInput(f"{variable} has a line break or a character that no key has: copy the key again")
        if key:
            return key
    return None


def _list_variables(address: Address, backend: str, is_from_url_option: bool) -> Iterator[str]:
    """Yield the variables whose keys this server may get, the preferred one first."""
    if is_from_url_option:
        yield KEY_VARIABLE

    if address.host in PROVIDER_KEYS:
        yield PROVIDER_KEYS[address.host]
    elif address.host == "ollama.com":  # it is no row of the table, because clients treat it as any Ollama
        yield "OLLAMA_API_KEY"
    elif backend == "vllm":  # no provider issues this key; users choose it for their own server
        yield "VLLM_API_KEY"

    if address.is_local and backend in _LOCAL_KEYS:
        yield _LOCAL_KEYS[backend]
    if _is_gateway(address, backend):
        yield _GATEWAY_KEYS[backend]


def _is_gateway(address: Address, backend: str) -> bool:
    url = os.environ.get(URL_VARIABLES.get(backend, ""), "")
    try:
        return parse_address(url).origin == address.origin
    except BadInput:  # the variable is not set, or is not meant for us
        return False
