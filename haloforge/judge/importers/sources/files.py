"""Reads the rows of a user's file: JSON Lines, a JSON array, YAML, CSV or parquet, each also compressed.

Every format yields the same rows: JSON objects, each with its place for messages ("line 12"). This module does not
interpret the fields. Rows are streamed, except that a JSON array, YAML and CSV are read into memory whole.
"""

from __future__ import annotations

import itertools
import json
import re
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from pathlib import Path
from typing import IO, Any

from haloforge.core import MAX_NUMBER_DIGITS
from haloforge.core.errors import BadInput, MissingTool
from haloforge.core.progress import log_progress
from haloforge.core.records import HALF_CHARACTER
from haloforge.core.texts import check_unpacked_size, decode_chunks, open_unpacked, read_text
from haloforge.judge.answers.lexing import parse_literal
from haloforge.judge.importers.guesses.field_names import names_an_answer
from haloforge.judge.importers.sources import sheets
from haloforge.judge.importers.sources.features import name_labels, parse_json_columns, read_features
from haloforge.judge.importers.sources.padding import drop_padding
from haloforge.judge.tasks.values import Row, convert_types, shorten

PlacedRow = tuple[str, Row]
OnBad = Callable[[str, str], None]
"""Called with the place of a row that cannot be read and the reason."""

MAX_ROW_BYTES = 1 << 30
MAX_ROW_NESTING = 100
"""The deepest nesting of lists and objects in a row."""
MAX_ROWS = 10_000_000
"""The most rows that a file may have."""
_CHUNK_BYTES = 1 << 20
_BLANKS = "\ufeff \t\r\n"
"""Files that were joined have a byte order mark at each seam."""

_TOO_DEEP_MESSAGE = f"lists and objects are nested more than {MAX_ROW_NESTING} levels deep"
_NEXT_VALUE = re.compile(r"[^\s,\ufeff]")
_ROW_FILE_NAME = re.compile(r".*\.(?:jsonl?|ndjson|csv|tsv|parquet)(?:\.(?:gz|zst|bz2|xz))?", re.I)
_YAML_FILE_NAME = re.compile(r".*\.ya?ml(?:\.(?:gz|zst|bz2|xz))?", re.I)


def read_rows(path: Path, what: str, on_bad: OnBad | None = None) -> Iterator[PlacedRow]:
    """Yield (place, row) for each row of a file. Empty lines are skipped.

    Args:
        what: the kind of file, for messages: "prompts".
        on_bad: called for a row that is no JSON object, which is then left out.

    Raises:
        BadInput: the file cannot be read or is beyond the limits above; a row is no JSON object, if there is no
            `on_bad`.
    """
    on_bad = on_bad or make_refusal(path)
    return check_rows(_read_any_rows(path, what, on_bad), path, on_bad)


def make_refusal(path: Path) -> OnBad:
    """Return the `on_bad` that raises BadInput at the first bad row."""

    def refuse(place: str, reason: str) -> None:
        raise BadInput(f"{path}, {place}: {reason}")

    return refuse


def check_rows(rows: Iterable[tuple[str, Any]], path: Path, on_bad: OnBad) -> Iterator[PlacedRow]:
    """Yield the values that are JSON objects within the limits above, and log the progress."""
    for number, (place, row) in enumerate(log_progress(rows, f"{path.name}: read"), start=1):
        if number > MAX_ROWS:
            raise BadInput(f"{path} has more than {MAX_ROWS:,} rows; split the file")
        if not isinstance(row, dict):
            on_bad(place, f"{shorten(row)} is not a JSON object")
        elif _is_too_deep(row):
            on_bad(place, _TOO_DEEP_MESSAGE)
        else:
            without_nan = {key: value for key, value in row.items() if value == value}  # pandas writes NaN for null
            yield place, without_nan | _keep_empty_answers(row, without_nan)


def _keep_empty_answers(names: Iterable[str], row: Row) -> Row:
    """Return None for each answer among `names` that the row lacks, because its cell was empty.

    No other field may be judged in the place of an empty `completion`. And a row whose expected answer is empty must
    not look like a task that needs none.
    """
    return {name: None for name in names if name not in row and (name == "completion" or names_an_answer(name))}


def is_row_file(name: str) -> bool:
    """Return whether the file name has the suffix of a row format."""
    return is_data_file(name) or bool(_YAML_FILE_NAME.fullmatch(name))


def is_data_file(name: str) -> bool:
    """Like `is_row_file`, for the files of a dataset's folder. There a YAML file holds settings, and no rows."""
    return bool(_ROW_FILE_NAME.fullmatch(name))


def _read_any_rows(path: Path, what: str, on_bad: OnBad) -> Iterator[tuple[str, Any]]:
    if _is_parquet(path):
        yield from _read_parquet(path, what)
        return
    if _YAML_FILE_NAME.fullmatch(path.name):
        from haloforge.judge.importers.sources.yaml_rows import read_yaml_rows  # only such files need PyYAML

        yield from read_yaml_rows(read_text(path, what), path)
        return

    with open_unpacked(path, what) as file:
        yield from read_text_rows(file, path, what, on_bad)


def read_text_rows(file: IO[bytes], path: Path, what: str, on_bad: OnBad) -> Iterator[tuple[str, Any]]:
    """Yield (place, value) from an open, unpacked file of JSON or CSV. `path` only names it."""
    rest = decode_chunks(iter(partial(file.read, _CHUNK_BYTES), b""), what, path)
    head = next(rest, "")
    chunks = itertools.chain([head], rest)

    if sheets.is_csv(path):
        yield from _read_table("".join(chunks), path)
    elif not _is_json_lines(head):
        yield from _read_json_values("".join(chunks), path)
    else:
        try:
            yield from _read_json_lines(_split_lines(chunks, path), on_bad)
        except MemoryError:
            raise BadInput(f"the {what} file {path} has a row that does not fit into memory; remove it") from None


# ---- JSON ------------------------------------------------------------------------------------------------


def _make_object(pairs: list[tuple[str, Any]]) -> Row:
    """Build a JSON object. Raise BadInput if a key has two different values, where Python would keep the last."""
    result = dict(pairs)
    if len(result) == len(pairs):
        return result

    for key, value in pairs:
        if value is not result[key] and value != result[key]:
            raise BadInput(f"the key {shorten(key)} is there twice, with different values")
    return result


_decoder = json.JSONDecoder(object_pairs_hook=_make_object)


def _is_json_lines(head: str) -> bool:
    """Whether a file that begins so has a row in each line, rather than a list, or objects of several lines."""
    first_line, _, following = head.lstrip(_BLANKS).partition("\n")
    if first_line.startswith("["):
        return False
    if following.lstrip(_BLANKS)[:1] in ("", "{"):
        return True

    try:
        _parse_json(first_line)
    except BadInput as e:
        ends_early = isinstance(e.__cause__, json.JSONDecodeError) and e.__cause__.pos >= len(first_line.rstrip())
        return not ends_early
    return True


def _split_lines(chunks: Iterable[str], path: Path) -> Iterator[str]:
    """Yield the lines of a text that comes in chunks. Raises BadInput as soon as one is too long."""
    parts: list[str] = []
    size = 0
    number = 1
    for chunk in chunks:
        for index, part in enumerate(chunk.split("\n")):
            if index:
                yield "".join(parts)
                parts, size = [], 0
                number += 1

            parts.append(part)
            size += len(part)
            if size >= MAX_ROW_BYTES:
                raise BadInput(f"{path}, line {number} has more than {MAX_ROW_BYTES >> 30} GiB")
    yield "".join(parts)


def _read_json_lines(lines: Iterable[str], on_bad: OnBad) -> Iterator[tuple[str, Any]]:
    # Classic Mac OS ends lines with CR alone.
    texts = (text for line in lines for text in line.lstrip(_BLANKS).rstrip("\r").split("\r"))
    for number, text in enumerate(texts, start=1):
        if not text.strip():
            continue
        try:
            yield f"line {number}", _parse_json(text)
        except BadInput as e:
            on_bad(f"line {number}", str(e))


def _parse_json(text: str) -> Any:
    """Parse a JSON value. Raises BadInput with a readable reason."""
    try:
        return _replace_lone_surrogates(_decoder.decode(text), text)
    except (ValueError, RecursionError) as e:
        raise BadInput(_explain_json_error(e)) from e


def _explain_json_error(error: Exception) -> str:
    if isinstance(error, json.JSONDecodeError):
        near = error.doc[max(0, error.pos - 20) : error.pos + 40]
        return f"not JSON ({error.msg} at character {error.colno}): {shorten(near)}"
    if isinstance(error, ValueError):
        return f"a number has more than {MAX_NUMBER_DIGITS:,} digits"
    return _TOO_DEEP_MESSAGE if isinstance(error, RecursionError) else str(error)


def _read_json_values(text: str, path: Path) -> Iterator[tuple[str, Any]]:
    """Yield consecutive objects, and the elements of consecutive arrays."""
    position = 0
    row_number = 0
    is_in_list = False
    while next_value := _NEXT_VALUE.search(text, position):
        position = next_value.start()
        if text[position] == ("]" if is_in_list else "["):
            position = position + 1
            is_in_list = not is_in_list
            continue

        try:
            value, end = _decoder.raw_decode(text, position)
        except (ValueError, RecursionError, BadInput) as e:
            line = 1 + text.count("\n", 0, getattr(e, "pos", position))
            raise BadInput(f"{path}, line {line}: {_explain_json_error(e)}") from e
        row_number += 1
        yield f"row {row_number}", _replace_lone_surrogates(value, text[position:end])
        position = end
    if is_in_list:
        line = 1 + text.count("\n")
        raise BadInput(f"{path} ends inside of its list, at line {line}: it was cut off; fetch or save it again")


def parse_structure(text: Any) -> Any:
    """Parse a list or object that is written as JSON or as a Python literal. Return any other value unchanged.

    CSV files store lists this way, and so do some public datasets with their tests.
    """
    if not isinstance(text, str) or text.lstrip()[:1] not in ("[", "{"):
        return text
    try:
        return _parse_json(text)
    except BadInput:
        try:
            parsed = parse_literal(text.strip())
        except (ValueError, SyntaxError, RecursionError, MemoryError, TypeError):
            return text
        return parsed if isinstance(parsed, list | dict) and not _is_too_deep(parsed) else text


def _replace_lone_surrogates(value: Any, source: str) -> Any:
    """Return `value` with its lone surrogates replaced by U+FFFD. `source` is its JSON text, for a quick check."""
    if "\\ud" not in source and "\\uD" not in source:
        return value

    def repair(value: Any) -> Any:
        if isinstance(value, str):
            return HALF_CHARACTER.sub("\ufffd", value)
        if isinstance(value, list):
            return [repair(member) for member in value]
        if isinstance(value, dict):
            return {repair(key): repair(member) for key, member in value.items()}
        return value

    return value if _is_too_deep(value) else repair(value)


def _is_too_deep(value: Any) -> bool:
    """Whether lists and objects are nested more than MAX_ROW_NESTING levels deep."""
    level = [value]
    for _ in range(MAX_ROW_NESTING + 1):
        containers = [node for node in level if isinstance(node, list | dict)]
        level = []
        for container in containers:
            members = container.values() if isinstance(container, dict) else container
            level += [member for member in members if isinstance(member, list | dict)]
        if not level:
            return False
    return True


# ---- tables ----------------------------------------------------------------------------------------------


def _read_table(text: str, path: Path) -> Iterator[tuple[str, Any]]:
    """Yield the rows below the header of a CSV file. Titles above it and columns without a name are left out."""
    delimiter, width = sheets.detect_delimiter(text, path)
    names: list[str] = []
    header = None
    for line in sheets.read_csv_lines(text, delimiter, path):
        _, cells = line
        if cells == header:  # a repeated header, from concatenated files
            continue
        if names:
            place, row = sheets.name_cells(line, names, path)
            yield place, row | _keep_empty_answers(names, row)
            continue

        filled_cells = [cell for cell in cells if cell.strip()]
        is_title = width > 1 and len(filled_cells) <= 1
        if not is_title:
            names = sheets.parse_headings(line, path)
            header = cells if width > 1 else None


def _is_parquet(path: Path) -> bool:
    try:
        with path.open("rb") as file:
            return file.peek(4)[:4] == b"PAR1"
    except OSError:  # reported when the file is read
        return False


def _read_parquet(path: Path, what: str) -> Iterator[tuple[str, Any]]:
    try:
        import pyarrow
        import pyarrow.parquet
    except ImportError as e:
        raise MissingTool(f"the {what} file {path} is a parquet file, which needs pyarrow: pip install pyarrow") from e

    row_number = 0
    try:
        with pyarrow.parquet.ParquetFile(path) as file:
            groups = map(file.metadata.row_group, range(file.num_row_groups))
            check_unpacked_size(sum(group.total_byte_size for group in groups), what, path)
            features = read_features(file.schema_arrow.metadata)
            for batch in file.iter_batches(batch_size=16):
                for row in batch.to_pylist(maps_as_pydicts="lossy"):
                    row_number += 1
                    plain = parse_json_columns(drop_padding(convert_types(row), features), features)
                    yield f"row {row_number}", name_labels(plain, features)
    except (pyarrow.ArrowException, OSError, ValueError) as e:
        raise BadInput(f"cannot read the parquet file {path}: {str(e).splitlines()[0]}; fetch it again") from e
