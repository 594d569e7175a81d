"""Writes a tool's result, which MCP sends in parts of several kinds, as one text for the model."""

from __future__ import annotations

import base64
import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from mcp.types import CallToolResult, ContentBlock, EmbeddedResource, ResourceLink, TextContent, TextResourceContents


def write_result(result: CallToolResult) -> str:
    texts = [_write_part(part) for part in result.content]
    structured = result.structured_content
    if structured is not None and not _is_repeated(structured, texts):
        texts.append(json.dumps(structured, ensure_ascii=False))
    return "\n".join(texts)


def _write_part(part: ContentBlock) -> str:
    if isinstance(part, TextContent):
        return part.text
    if isinstance(part, ResourceLink):
        return " ".join(filter(None, (f"[link {part.uri}]", part.name, part.description)))
    if not isinstance(part, EmbeddedResource):
        return f"[{part.type}]"

    heading = f"[resource {part.resource.uri}]"
    if isinstance(part.resource, TextResourceContents):
        return f"{heading}\n{part.resource.text}"
    with suppress(ValueError):  # servers send any file as bytes if they do not know its type
        return f"{heading}\n{base64.b64decode(part.resource.blob).decode()}"
    return heading


def _is_repeated(structured: Any, texts: Sequence[str]) -> bool:
    """Whether the texts have the structured content already, as MCP recommends for the sake of older clients."""
    forms = [structured]
    if isinstance(structured, dict) and len(structured) == 1:  # a server's library wraps what is no object
        forms += structured.values()

    for form in forms:
        is_one_text_each = isinstance(form, list) and len(form) == len(texts) > 0 and all(map(_spells, texts, form))
        if is_one_text_each or any(_spells(text, form) for text in texts):
            return True
    return False


def _spells(text: str, value: Any) -> bool:
    with suppress(ValueError, RecursionError):
        return bool(text == value or json.loads(text) == value)
    return False
