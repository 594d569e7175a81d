"""Unpacks LiveCodeBench's tests, which are base64 of zlib of a pickled string. Nothing is ever unpickled."""

from __future__ import annotations

import base64
import pickletools
import zlib
from typing import Any

from haloforge.core.errors import BadInput

MAX_UNPACKED_BYTES = 512 << 20
"""The size limit of a row's packed tests after decompression."""


def unpack_json(value: Any, name: str) -> Any:
    """Unpack base64 of zlib of a pickled string. Plain JSON is returned unchanged."""
    if not isinstance(value, str) or value.lstrip()[:1] in ("[", "{", ""):
        return value
    try:
        packed = base64.b64decode(value, validate=True)
        unpacker = zlib.decompressobj()
        data = unpacker.decompress(packed, MAX_UNPACKED_BYTES)
    except (zlib.error, ValueError) as e:
        raise BadInput(f"{name} is neither JSON nor base64 of zlib ({e})") from e

    if unpacker.unconsumed_tail or not unpacker.eof:
        raise BadInput(f"{name} is cut off, or unpacks to more than {MAX_UNPACKED_BYTES >> 20} MiB")
    return read_pickled_text(data, name)


_TEXT_OPCODES = {"BINUNICODE", "SHORT_BINUNICODE", "BINUNICODE8", "UNICODE"}
_HARMLESS_OPCODES = {"PROTO", "FRAME", "MEMOIZE", "PUT", "BINPUT", "LONG_BINPUT", "STOP"}


def read_pickled_text(data: bytes, name: str) -> str:
    """Return the string in a pickle that holds one string and nothing else. The opcodes are read, never executed.

    Raises:
        BadInput: the pickle holds anything else.
    """
    texts: list[str] = []
    try:
        for opcode, argument, _ in pickletools.genops(data):
            if opcode.name in _TEXT_OPCODES:
                texts.append(str(argument))
            elif opcode.name not in _HARMLESS_OPCODES:
                raise BadInput(f"{name} holds a pickle with {opcode.name}; only a plain text is read from a pickle")
    except (ValueError, IndexError, UnicodeDecodeError) as e:
        raise BadInput(f"{name} is not a pickled text: {e}") from e
    if len(texts) != 1:
        raise BadInput(f"{name} holds a pickle with {len(texts)} texts; expected one")
    return texts[0]
