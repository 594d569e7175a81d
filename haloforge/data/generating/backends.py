"""Clients for models behind an OpenAI or Anthropic API, and a command's budget for them."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import Protocol, Self

from haloforge.config.deadline import Deadline
from haloforge.core.errors import BadInput
from haloforge.core.secrecy import hide_secrets
from haloforge.model.server.address import parse_address
from haloforge.model.server.client import CHAT, MESSAGES, Client
from haloforge.model.server.keys import PROVIDER_KEYS, URL_VARIABLES, find_key
from haloforge.model.server.quirks import Quirks
from haloforge.model.server.replies import Reply

MAX_REPLY_TOKENS = 16_384
"""The token limit of one reply, including its thought. It is halved for a model that rejects this limit."""
AT_ONCE = 8


class Backend(Protocol):
    """A model that answers questions concurrently. Use it inside `async with`."""

    model: str
    at_once: int
    """How many requests the service usually handles at once."""
    location: str
    """Where questions go, for the user to read."""

    async def __aenter__(self) -> Self: ...

    async def __aexit__(self, *_: object) -> None: ...

    async def ask(self, system: str, question: str) -> Reply:
        """Return the reply, with `error` set if only this question failed. Raises RunStopped if all would fail."""
        ...


@dataclass(frozen=True, slots=True)
class Service:
    url: str
    model: str | None = None
    """The default model; None if the user must name one."""
    limit: str = "max_tokens"
    """The name of the request parameter that limits a reply's tokens."""
    at_once: int = AT_ONCE
    route: str = CHAT


SERVICES = {
    "deepseek": Service("https://api.deepseek.com", "deepseek-flash"),
    "openai": Service("https://api.openai.com/v1", limit="max_completion_tokens"),
    "ollama": Service("http://127.0.0.1:11434/v1", at_once=1),
    "vllm": Service("http://127.0.0.1:8000/v1"),
    "anthropic": Service("https://api.anthropic.com", route=MESSAGES),
}
"""The only place where haloforge names a service's default model. Checked against their docs on 2026-12-22."""
BACKENDS = tuple(SERVICES)


def get_backend(name: str, model: str | None = None, url: str | None = None) -> Backend:
    """The backend of that name.

    Args:
        url: the service's URL, instead of its usual one.

    Raises:
        BadInput: there is no such backend, or its key or the model's name is missing.
    """
    name = "anthropic" if name == "claude" else name
    if name not in SERVICES:
        raise BadInput(f"there is no backend {name!r}; choose one of {', '.join(BACKENDS)}")
    service = SERVICES[name]
    model = model or service.model
    if not model:
        raise BadInput(f"backend {name} needs the name of a model: --model NAME")

    gateway = os.environ.get(URL_VARIABLES.get(name, ""))
    address = parse_address(url or gateway or service.url)
    key = find_key(address, name, is_from_url_option=bool(url))
    provider_key_variable = PROVIDER_KEYS.get(address.host)
    if provider_key_variable and not key:
        raise BadInput(f"backend {name} needs a key: set {provider_key_variable}, or choose another --backend")

    # Ollama would ignore max_completion_tokens
    limit_parameter = service.limit if provider_key_variable else "max_tokens"
    backend = _ServedBackend(address, model, key, Quirks(limit_parameter))
    backend.at_once = service.at_once
    backend.location = hide_secrets(str(address))
    backend.chat_route = service.route
    return backend


class _ServedBackend(Client):
    at_once = AT_ONCE
    location = ""

    async def ask(self, system: str, question: str) -> Reply:
        messages = [{"role": "system", "content": system}, {"role": "user", "content": question}]
        return await self.chat(messages, max_tokens=MAX_REPLY_TOKENS)


@dataclass
class TokenBudget:
    """The tokens used so far, and their limits. Raises BadInput for a cost limit without a price."""

    tokens_in: int = 0
    tokens_out: int = 0
    price: tuple[float, float] = (0.0, 0.0)
    """US dollars per million input tokens, and per million output tokens."""
    max_cost: float | None = None
    max_tokens: int | None = None
    deadline: Deadline | None = None

    def __post_init__(self) -> None:
        if self.max_cost is not None and not any(self.price):
            raise BadInput("a limit of cost needs the price of tokens (--price IN,OUT in USD per million)")

    @property
    def cost(self) -> float:
        input_price, output_price = self.price
        return (self.tokens_in * input_price + self.tokens_out * output_price) / 1e6

    @property
    def is_used_up(self) -> bool:
        is_out_of_money = self.max_cost is not None and self.cost >= self.max_cost
        is_out_of_tokens = self.max_tokens is not None and self.tokens_in + self.tokens_out >= self.max_tokens
        is_out_of_time = self.deadline is not None and self.deadline.seconds_left <= 0
        return is_out_of_money or is_out_of_tokens or is_out_of_time

    def take(self, reply: Reply) -> None:
        self.tokens_in += reply.tokens_in
        self.tokens_out += reply.tokens_out

    def __str__(self) -> str:
        cost = f", {self.cost:.2f} USD" if any(self.price) else ""
        return f"{self.tokens_in} tokens in, {self.tokens_out} out{cost}"


def parse_price(text: str | None) -> tuple[float, float]:
    """Parse `--price IN,OUT`. Raises BadInput."""
    try:
        input_price, output_price = map(float, text.split(",")) if text else (0.0, 0.0)
    except ValueError:
        raise BadInput(f"--price is {text!r}; expected two numbers, such as 0.27,1.10") from None
    return input_price, output_price
