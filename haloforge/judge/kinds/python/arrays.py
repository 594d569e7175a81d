"""Encode numpy arrays and scalars as plain data: type, shape and values. Objects and pickles are never used.

`wire` imports this module only if numpy is already imported, as it is in sandboxes that preload it.
"""

from __future__ import annotations

import re
from typing import Any

import numpy as np

MAX_TEXT_BYTES = 64 << 20
"""The size limit of a string array, in which every element takes as much room as the longest."""
_NUMERIC_DTYPES = ("b1", "i1", "i2", "i4", "i8", "u1", "u2", "u4", "u8", "f2", "f4", "f8", "c8", "c16")
_STRING_DTYPE = re.compile(r"U\d{1,7}")
SCALAR_TYPES: tuple[type, ...] = tuple(np.dtype(kind).type for kind in _NUMERIC_DTYPES)


def encode_array(value: Any) -> list[Any] | None:
    """Return [type, shape or None, values] for an array or scalar, or None unless it holds numbers or strings."""
    kind = value.dtype.str[1:]
    if kind not in _NUMERIC_DTYPES and not _STRING_DTYPE.fullmatch(kind):
        return None
    flat = np.asarray(value, kind).ravel()
    if kind[0] == "c":
        flat = flat.view(_part(kind))
    return [kind, list(value.shape) if isinstance(value, np.ndarray) else None, flat.tolist()]


def decode_array(value: Any) -> Any:
    """Decode an exact ndarray or scalar. Raises TypeError, ValueError or ArithmeticError if `value` is malformed."""
    kind, shape, flat = value
    is_known_dtype = type(kind) is str and (kind in _NUMERIC_DTYPES or _STRING_DTYPE.fullmatch(kind))
    if not is_known_dtype or type(flat) is not list:
        raise ValueError("an invalid array")
    if kind[0] == "U" and len(flat) * np.dtype(kind).itemsize > MAX_TEXT_BYTES:
        raise ValueError("an array with texts that are too long")
    array = np.array(flat, _part(kind)).view(kind) if kind[0] == "c" else np.array(flat, kind)
    return array.reshape(())[()] if shape is None else array.reshape(shape)


def _part(kind: str) -> str:
    """Return the type of a complex number's parts."""
    return f"f{int(kind[1:]) // 2}"
