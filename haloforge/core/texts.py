"""Reads text files that may be compressed, have a byte order mark or be UTF-16.

For any other encoding, the error message names the likely one. This module does not interpret a file's content.
"""

from __future__ import annotations

import bz2
import codecs
import gzip
import io
import logging
import lzma
import re
import shlex
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.escapes import quote_text

_log = logging.getLogger(__name__)

MAX_COMPRESSION_RATIO = 200
"""A file may decompress to at most this many times its size. Ordinary text reaches a ratio of about 10."""
HARMLESS_BYTES = 256 << 20
"""Up to this many bytes, any compression ratio is accepted."""
_OPENERS_BY_MAGIC: dict[bytes, Any] = {b"\x1f\x8b": gzip.open, b"BZh": bz2.open, b"\xfd7zXZ\0": lzma.open}
_ZSTD = b"\x28\xb5\x2f\xfd"
_BINARY_FORMATS_BY_MAGIC = {
    b"PAR1": "a parquet file",
    b"PK\3\4": "a zip archive or a spreadsheet: unpack it, or save the sheet as CSV; questions in SQL need --database",
    b"version https://git-lfs": "only a pointer of Git LFS: `git lfs pull` fetches the file itself",
    b"%PDF": "a PDF document",
    b"\x89PNG": "an image",
    b"\xff\xd8\xff": "an image",
}
_MARKS = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
"""Byte order marks. That of UTF-32 begins like that of UTF-16, so it comes first."""
_LEGACY_ENCODINGS = [
    "cp1252", "cp1250", "cp1251", "cp1253", "cp1254", "cp1255", "cp1256", "koi8-r", "cp932", "gb18030", "big5", "cp949",
]  # fmt: skip
_SAMPLE = 1 << 16
_WESTERN = re.compile(r"[\x00-\x7f\xa0-\xa9\xab-\xae\xb0\xb4-\xb8\xbb-\xbeÀ-ÿŒœŠšŽžŸ€‚„…‘’“”•–—™]*")
"""The usual characters of cp1252 text. Other Latin code pages, read as cp1252, yield characters outside this set."""


@contextmanager
def open_unpacked(path: Path, what: str) -> Iterator[io.BufferedReader]:
    """Open a file for binary reading, and decompress it if it is gzip, zstd, bzip2 or xz.

    Raises:
        BadInput: the file cannot be read, is cut off or too large, or holds no text; also while it is read.
    """
    try:
        with path.open("rb") as file:
            head = file.peek(32)
            for magic, description in _BINARY_FORMATS_BY_MAGIC.items():
                if head.startswith(magic):
                    raise BadInput(f"the {what} file {path} is {description}")

            unpack = next((opener for magic, opener in _OPENERS_BY_MAGIC.items() if head.startswith(magic)), None)
            if head.startswith(_ZSTD):
                unpack = _open_zstd
            yield io.BufferedReader(_UnpackedFile(unpack(file), what, path)) if unpack else file
    except MemoryError:
        raise BadInput(f"the {what} file {path} does not fit into memory; split it, or use JSON Lines") from None
    except (EOFError, zlib.error, lzma.LZMAError) as e:
        raise BadInput(f"the {what} file {path} is compressed, and damaged or cut off ({e}); fetch it again") from e
    except OSError as e:
        raise BadInput(f"cannot read the {what} file {path}: {e.strerror or e}") from e


class _UnpackedFile(io.RawIOBase):
    """Wraps a decompressor, and raises BadInput if too many bytes come out of it."""

    def __init__(self, unpacked: io.BufferedIOBase, what: str, path: Path) -> None:
        self._unpacked = unpacked
        self._what = what
        self._path = path
        self._size = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._unpacked.readinto(buffer)
        self._size += count
        check_unpacked_size(self._size, self._what, self._path)
        return count


def check_unpacked_size(size: int, what: str, path: Path) -> None:
    """Raise BadInput if a small file unpacks to so many bytes that they would fill the memory."""
    if size > HARMLESS_BYTES and 0 < MAX_COMPRESSION_RATIO * path.stat().st_size < size:
        raise BadInput(
            f"the {what} file {path} unpacks to over {MAX_COMPRESSION_RATIO} times its size, and over "
            f"{HARMLESS_BYTES >> 20} MiB; if that is right, save it without compression"
        )


def _open_zstd(file: Any) -> Any:
    try:
        import pyarrow
    except ImportError as e:
        raise MissingTool("files compressed by zstd need pyarrow: pip install pyarrow, or unpack the file") from e
    return pyarrow.CompressedInputStream(file, "zstd")


def read_text(path: Path, what: str) -> str:
    """Return the whole text of a file. Raises BadInput."""
    with open_unpacked(path, what) as file:
        return decode_text(file.read(), what, path)


def read_any_text(path: Path, what: str) -> str:
    """Like `read_text`, but falls back to the file's likely legacy code page, with a warning."""
    with open_unpacked(path, what) as file:
        data = file.read()
    try:
        return decode_text(data, what, path)
    except BadInput:
        guess = None if _is_mostly_utf8(data) else _guess_legacy_encoding(data)
        if not guess:
            raise
    text = data.decode(guess, "replace")
    example = next(word for word in text.split(" ") if not word.isascii())[:40]
    _log.warning("%s is read as %s; if %s looks wrong, save it as UTF-8", path, guess, quote_text(example))
    return text


def decode_text(data: bytes, what: str, path: Path) -> str:
    """Decode a whole file's bytes and drop the byte order mark. `path` is for the message of BadInput."""
    try:
        return decode_unicode(data, detect_encoding(data[:8])).removeprefix("\ufeff")
    except UnicodeDecodeError as e:
        raise make_encoding_error(data, data.count(b"\n", 0, e.start) + 1, what, path) from e


def decode_unicode(data: bytes, encoding: str = "utf-8") -> str:
    """Decode bytes. Halves of a surrogate pair, which some programs write, are joined or replaced."""
    try:
        return data.decode(encoding)
    except UnicodeDecodeError:
        halves = data.decode(encoding, "surrogatepass")
        return halves.encode("utf-16", "surrogatepass").decode("utf-16", "replace")


def detect_encoding(head: bytes) -> str:
    """Detect the Unicode encoding from a text's first bytes: by a byte order mark, or by the zero bytes of UTF-16."""
    for mark, name in _MARKS:
        if head.startswith(mark):
            return name

    # In UTF-16, one of the two bytes of an ASCII character is zero.
    is_first_zero = head[0:1] == b"\0"
    is_second_zero = head[1:2] == b"\0"
    if is_first_zero == is_second_zero:
        return "utf-8"
    return "utf-16-be" if is_first_zero else "utf-16-le"


def make_encoding_error(data: bytes, line: int, what: str, path: Path) -> BadInput:
    """Return the error for bytes that are not UTF-8, which names their likely encoding.

    Args:
        data: all of the text, or the first line that does not decode.
        line: its number.
    """
    where = f"the {what} file {path} is not UTF-8 (line {line})"
    if _is_mostly_utf8(data):
        return BadInput(f"{where}, although other characters of it are; correct that line")
    guess = _guess_legacy_encoding(data)
    if guess is None:
        return BadInput(f"{where}, and looks like no text at all; expected a text file in UTF-8")
    new_name = path.with_name(f"utf8-{path.name}").name
    return BadInput(
        f"{where}; it looks like {guess}. Convert it with: "
        f"iconv -f {guess.upper()} -t UTF-8 {shlex.quote(str(path))} > {shlex.quote(new_name)}"
    )


def _is_mostly_utf8(data: bytes) -> bool:
    non_ascii = [character for character in data.decode("utf-8", "replace") if not character.isascii()]
    return 2 * non_ascii.count("\ufffd") <= len(non_ascii)


def _guess_legacy_encoding(data: bytes) -> str | None:
    """Return the most likely legacy encoding of the data, or None if it is not text."""
    from charset_normalizer import from_bytes

    if b"\0" in data[:_SAMPLE]:
        return None

    non_ascii_lines = [line for line in data.splitlines() if not line.isascii()]
    sample = b"\n".join(non_ascii_lines)[:_SAMPLE]
    non_ascii_bytes = sum(byte > 127 for byte in sample)
    ascii_letters = sum(chr(byte).isalpha() for byte in sample if byte < 128)
    mostly_latin = 2 * non_ascii_bytes < ascii_letters
    if mostly_latin and _WESTERN.fullmatch(sample.decode("cp1252", "replace")):
        return "cp1252"
    best = from_bytes(sample, cp_isolation=_LEGACY_ENCODINGS).best()
    return best.encoding.replace("_", "-") if best else None
