"""Parses a server's address, and tells whether the server is on this machine."""

from __future__ import annotations

import ipaddress
import logging
import re
from dataclasses import dataclass, field
from urllib.parse import parse_qsl, unquote, urlsplit

from haloforge.core.errors import BadInput
from haloforge.core.secrecy import note_secrets

log = logging.getLogger("haloforge")

_ROUTE = re.compile(r"/(?:chat/completions|completions|models|messages)$")
"""Matches an API route at the end of a URL's path, which is stripped to get the base address."""
_OLLAMA_CLOUD = re.compile(r"[:-]cloud$")
"""Matches the names of models for which a local Ollama forwards requests to ollama.com."""


@dataclass(frozen=True, slots=True)
class Address:
    """A server's address. Its string form omits the login and the query, which may hold a key."""

    origin: str
    """Scheme, host and port."""
    host: str
    path: str = ""
    login: tuple[str, str] | None = field(default=None, repr=False)
    query: tuple[tuple[str, str], ...] = field(default=(), repr=False)

    def __str__(self) -> str:
        return self.origin + self.path

    @property
    def is_local(self) -> bool:
        try:
            ip = ipaddress.ip_address(self.host)
        except ValueError:
            return self.host == "localhost"
        return ip.is_loopback or ip.is_unspecified

    @property
    def is_encrypted(self) -> bool:
        """Whether the scheme is HTTPS, as it is for hosted providers but seldom for self-hosted servers."""
        return self.origin.startswith("https:")

    @property
    def root(self) -> str:
        """The address without `/v1`, under which llama.cpp and Ollama have routes of their own."""
        return str(self).removesuffix("/v1")

    def list_bases(self) -> list[str]:
        """Return the possible base URLs of OpenAI's routes, with and without `/v1`, the likelier one first."""
        bases = [f"{self.root}/v1", self.root]
        return bases if self.path.endswith("/v1") or not self.path else bases[::-1]

    @property
    def credentials(self) -> list[str]:
        """The login and the query's values. Servers may quote them in errors, where they must be hidden."""
        return [*(self.login or ()), *(value for _, value in self.query)]


def parse_address(url: str) -> Address:
    """Parse `--url`, with or without scheme, `/v1` and route. Raises BadInput, which does not quote the URL."""
    url = url.strip()
    try:
        parts = urlsplit(url if "://" in url else f"//{url}")
        host = parts.hostname or ""
        port = parts.port
        is_valid_host = re.fullmatch(r"[\w.:-]+", host)
        is_http = parts.scheme in ("", "http", "https")
        if not (is_valid_host and is_http and url.isprintable()):
            raise ValueError
    except ValueError:
        raise BadInput("--url is no address of a server; expected one like http://127.0.0.1:8080") from None
    note_secrets({"path": parts.path.split("/")}, wary=True)  # some gateways take their key in the path

    scheme = parts.scheme
    if not scheme:
        has_own_port = port not in (None, 443)
        scheme = "http" if has_own_port or Address("", host).is_local else "https"

    return Address(
        origin=f"{scheme}://{parts.netloc.rpartition('@')[2]}",
        host=host,
        path=_ROUTE.sub("", parts.path.rstrip("/")),
        login=(unquote(parts.username), unquote(parts.password or "")) if parts.username else None,
        query=tuple(parse_qsl(parts.query)),
    )


def warn_if_remote(address: Address, model: str) -> None:
    """Warn if the prompts will leave this machine."""
    if not address.is_local:
        encryption_note = "" if address.is_encrypted else ", unencrypted"
        log.warning("code leaves this machine: the tasks' prompts are sent to %s%s", address.host, encryption_note)
    elif _OLLAMA_CLOUD.search(model):
        log.warning("code leaves this machine: Ollama sends the prompts for %s to its cloud", model)
