"""The parsers with which vLLM's server reads a model's turn. They are private, and loaded on first use.

tests/model/test_tool_calls.py checks them against the installed release.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Sequence
from functools import cache
from typing import Any, NamedTuple

from haloforge.core.errors import MissingTool

HARMONY = "openai"
"""The name of gpt-oss's parser."""


class ParsedTurn(NamedTuple):
    thought: str
    content: str
    calls: list[tuple[str, str]]
    """The name of each call, and its arguments as the parser's JSON text."""


@cache
def _import_parsers() -> None:
    # Importing vLLM sets variables that the trainer would inherit, and its log goes to standard output.
    environment = dict(os.environ)
    os.environ.setdefault("VLLM_LOGGING_LEVEL", "ERROR")
    try:
        import vllm.parser  # noqa: F401
    except ImportError as e:
        raise MissingTool(f"reading a local model's tool calls needs vLLM ({e}); run `haloforge setup`") from e
    finally:
        for name in os.environ.keys() - environment.keys():
            del os.environ[name]
        os.environ.update(environment)

    # A parser logs a traceback for each broken call. Those are counted instead.
    for name in ("vllm.parser", "vllm.tool_parsers"):
        logging.getLogger(name).setLevel(logging.CRITICAL)


def list_tool_parsers() -> list[str]:
    """List the values of `vllm serve --tool-call-parser`."""
    _import_parsers()
    from vllm.tool_parsers import ToolParserManager

    return list(ToolParserManager.list_registered())


def cache_vocabulary(tokenizer: Any) -> Any:
    """Return a copy of the tokenizer for parsers. Each of them asks for the whole vocabulary, on every turn."""
    _import_parsers()
    from vllm.tokenizers.hf import get_cached_tokenizer

    return get_cached_tokenizer(tokenizer)


def parse_turn(
    tokenizer: Any, tool_parser: str, reasoning_parser: str | None, text: str, tools: Sequence[dict[str, Any]]
) -> ParsedTurn:
    """Read a turn as the server does. Raises ValueError where that would fail the request."""
    _import_parsers()
    from vllm.entrypoints.openai.chat_completion.protocol import ChatCompletionRequest
    from vllm.parser import ParserManager

    try:
        request = ChatCompletionRequest(messages=[], **({"tools": list(tools)} if tools else {}))
        request.tool_choice = "auto"
        parser_class = ParserManager.get_parser(tool_parser, reasoning_parser, True, is_harmony=tool_parser == HARMONY)
        parser = parser_class(tokenizer, request.tools)  # it has state, so it serves one turn
        ids = _encode_harmony(text) if tool_parser == HARMONY else ()
        thought, content, calls = parser.parse(text, request, enable_auto_tools=True, model_output_token_ids=ids)
    except Exception as e:  # each parser has errors of its own
        raise ValueError(str(e)) from e
    return ParsedTurn(thought or "", content or "", [(call.name, call.arguments) for call in calls or ()])


def _encode_harmony(text: str) -> list[int]:
    """Harmony's parser reads tokens, by a vocabulary of its own."""
    from vllm.entrypoints.openai.parser.harmony_utils import get_encoding

    return list(get_encoding().encode(text, allowed_special="all"))
