"""Reads a user's text files: UTF-8, or UTF-16 with its byte order mark, and perhaps compressed.

Any other encoding is refused, because a guess would garble some texts unnoticed. This module does not interpret a
file's content.
"""

from __future__ import annotations

import io
import shlex
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO, Any, Literal

from haloforge.core.errors import BadInput

Errors = Literal["strict", "surrogateescape"]
"""What becomes of bytes that are no text: they are refused, or kept so that encoding restores them."""

MAX_COMPRESSION_RATIO = 200
"""A file may decompress to at most this many times its size. Ordinary text reaches a ratio of about 10."""
HARMLESS_BYTES = 256 << 20
"""Up to this many bytes, any compression ratio is accepted."""
_BINARY_FORMATS_BY_MAGIC = {
    b"PAR1": "a parquet file",
    b"PK\3\4": "a zip archive or a spreadsheet: unpack it, or save the sheet as CSV; questions in SQL need --database",
    b"version https://git-lfs": "only a pointer of Git LFS: `git lfs pull` fetches the file itself",
    b"%PDF": "a PDF document",
    b"\x89PNG": "an image",
    b"\xff\xd8\xff": "an image",
}


@contextmanager
def open_unpacked(path: Path, what: str) -> Iterator[io.BufferedReader]:
    """Open a file for binary reading, and decompress it if it is gzip, zstd, bzip2 or xz.

    Raises:
        BadInput: the file cannot be read, is cut off or too large, or holds no text; also while it is read.
    """
    from xopen import xopen

    try:
        # A descriptor has no suffix, so the content decides: browsers unpack a download and keep its name.
        with path.open("rb") as named, open(named.fileno(), "rb", closefd=False) as file:
            head = file.peek(32)
            for magic, description in _BINARY_FORMATS_BY_MAGIC.items():
                if head.startswith(magic):
                    raise BadInput(f"the {what} file {path} is {description}")

            with xopen(file, "rb", threads=0) as unpacked:  # with threads, it would start other programs
                yield io.BufferedReader(_LimitedFile(unpacked, what, path))
    except MemoryError:
        raise BadInput(f"the {what} file {path} does not fit into memory; split it, or use JSON Lines") from None
    except OSError as e:
        raise BadInput(f"cannot read the {what} file {path}: {e.strerror or e}") from e


class _LimitedFile(io.RawIOBase):
    """Raises BadInput if unpacking fails, or if too many bytes come of it."""

    def __init__(self, unpacked: IO[bytes], what: str, path: Path) -> None:
        self._unpacked = unpacked
        self._what = what
        self._path = path
        self._size = 0

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            data = self._unpacked.read(len(buffer))
        except Exception as e:  # each decompressor has errors of its own
            if isinstance(e, MemoryError) or getattr(e, "errno", None):
                raise
            raise BadInput(
                f"the {self._what} file {self._path} is compressed, and damaged or cut off ({e}); fetch it again"
            ) from e

        self._size += len(data)
        check_unpacked_size(self._size, self._what, self._path)
        buffer[: len(data)] = data
        return len(data)


def check_unpacked_size(size: int, what: str, path: Path) -> None:
    """Raise BadInput if a small file unpacks to so many bytes that they would fill the memory."""
    if size > HARMLESS_BYTES and 0 < MAX_COMPRESSION_RATIO * path.stat().st_size < size:
        raise BadInput(
            f"the {what} file {path} unpacks to over {MAX_COMPRESSION_RATIO} times its size, and over "
            f"{HARMLESS_BYTES >> 20} MiB; if that is right, save it without compression"
        )


def read_text(path: Path, what: str) -> str:
    """Return the whole text of a file. Raises BadInput."""
    with open_unpacked(path, what) as file:
        return decode_text(file.read(), what, path)


def decode_text(data: bytes, what: str, path: Path, errors: Errors = "strict") -> str:
    """Decode a whole file's bytes. `what` and `path` are for the message of BadInput."""
    return "".join(decode_chunks([data], what, path, errors))


def decode_chunks(chunks: Iterable[bytes], what: str, path: Path, errors: Errors = "strict") -> Iterator[str]:
    """Decode a file piece by piece, and drop its byte order mark. Raises BadInput."""
    import webencodings

    line = 1
    try:
        texts, _ = webencodings.iter_decode(chunks, "utf-8", errors)
        for number, text in enumerate(texts):
            if number == 0 and "\0" in text[:2]:  # UTF-32, and UTF-16 without its mark, decode to such text
                raise _make_encoding_error(what, path, line, "UTF-16LE")
            line += text.count("\n")
            yield text
    except UnicodeDecodeError as e:
        raise _make_encoding_error(what, path, line + e.object.count(b"\n", 0, e.start), "CP1252") from e


def _make_encoding_error(what: str, path: Path, line: int, example: str) -> BadInput:
    command = f"iconv -f {example} -t UTF-8 {shlex.quote(str(path))} > {shlex.quote(f'utf8-{path.name}')}"
    return BadInput(
        f'the {what} file {path} is not UTF-8 (line {line}). Save it as UTF-8, in Excel as "CSV UTF-8". '
        f"Or convert it, with its encoding in place of {example}: {command}"
    )
