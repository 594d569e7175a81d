"""Formats text for people: every script appears as its characters, and only control characters are escaped.

Nothing that is hashed goes through here, so a change to these rules changes no id or digest.
"""

from __future__ import annotations

import json
import re
from typing import Any

CONTROL_CHARACTER = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f"  # C0 without tab and line feed, DEL and C1: terminals obey them
    "\u2028\u2029"  # line and paragraph separator, at which some programs split lines
    "\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069"  # they reorder the text around them
    "\u2060-\u2065\u206a-\u206f\ufeff\ufff9-\ufffb\U000e0000-\U000e007f"  # invisible, and part of no script
    "\ud800-\udfff\ufffe\uffff]"  # no characters at all
)
"""`str.isprintable` would be too strict: it rejects the joiners of Persian and Hindi, the space of Chinese and
Japanese, and every character that is newer than this Python."""
_ESCAPED_IN_QUOTES = re.compile(r"[\\\t\n\xa0\xad\u2000-\u200b\u202f]")


def escape_control_characters(text: str) -> str:
    """Escape the characters that could move a terminal's cursor, ring its bell or hide text, as Python writes them."""
    return CONTROL_CHARACTER.sub(lambda match: match[0].encode("unicode_escape").decode(), text)


def quote_text(text: object) -> str:
    """Like `repr`, but for text in any script. Blanks that pass for a space or for nothing stay escaped."""
    if not isinstance(text, str):
        return repr(text)

    quote = '"' if "'" in text and '"' not in text else "'"
    body = _ESCAPED_IN_QUOTES.sub(lambda match: repr(match[0])[1:-1], text).replace(quote, f"\\{quote}")
    return f"{quote}{escape_control_characters(body)}{quote}"


def format_json(value: Any, **options: Any) -> str:
    """Format JSON for people to read and search. It parses to the same value. The options are those of `json.dumps`."""
    text = json.dumps(value, ensure_ascii=False, **options)
    return CONTROL_CHARACTER.sub(lambda match: json.dumps(match[0]).strip('"'), text)
