"""Reads the checks that a user gives for one answer: inputs with expected outputs, or a file of tests."""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import Path

from haloforge.core import paths
from haloforge.core.errors import BadInput
from haloforge.core.texts import decode_text
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.guesses.checks import CASE_FIELDS
from haloforge.judge.importers.guesses.sql import rebase_database
from haloforge.judge.importers.sources.files import is_row_file, parse_structure, read_rows
from haloforge.judge.tasks.values import Row

_ESCAPED = {r"\n": "\n", r"\t": "\t", r"\r": "\r", r"\\": "\\"}


def open_notebook(text: str) -> str:
    """Join a Jupyter notebook's code cells, without magics and shell commands. Return any other text unchanged."""
    notebook = parse_structure(text) if '"cell_type"' in text else None
    if not isinstance(notebook, dict) or not isinstance(notebook.get("cells"), list):
        return text

    code = ""
    for cell in notebook["cells"]:
        if isinstance(cell, dict) and cell.get("cell_type") == "code":
            source = cell.get("source") or ""  # a text, or a list of lines
            code += "".join(map(str, source)) + "\n"
    return re.sub(r"^(?:%{1,2}|!)[A-Za-z].*", "", code, flags=re.M)


def read_cases(inputs: Sequence[str], outputs: Sequence[str]) -> Row:
    """Return a task row that pairs the n-th input with the n-th output. A single output needs no input.

    Raises BadInput if their numbers differ, or if a file that one of them names cannot be read.
    """
    if not outputs:
        raise BadInput("--stdin needs --expect TEXT: what the program must print for this input")
    if len(inputs) != len(outputs) and (inputs or len(outputs) > 1):
        raise BadInput(
            f"{len(inputs)} --stdin and {len(outputs)} --expect: the first --expect belongs to the first --stdin, and "
            'so on; give as many of one as of the other (--stdin "" is empty input)'
        )

    cases = []
    for typed_input, typed_output in zip(inputs or [""], outputs, strict=True):
        stdin = _typed_text(typed_input, "--stdin")
        if stdin and not typed_input.startswith("@") and not stdin.endswith("\n"):
            stdin += "\n"  # like `echo`, because some programs read only whole lines
        cases.append({"input": stdin, "output": _typed_text(typed_output, "--expect")})
    return {"tests": cases}


def _typed_text(text: str, option: str) -> str:
    r"""Expand a typed argument: @FILE is the file's content, and \n, \t, \r and \\ are the usual escapes."""
    if text.startswith("@"):
        return _read_text(paths.find_input(text[1:], f"the file of {option}"), option)
    if text.startswith(r"\@"):
        text = text[1:]
    return re.sub(r"\\[ntr\\]", lambda escape: _ESCAPED[escape[0]], text)


def _read_text(path: Path, what: str) -> str:
    try:
        return decode_text(path.read_bytes(), what, path)
    except OSError as e:
        raise BadInput(f"cannot read {path} ({what}): {e.strerror}") from e


def read_tests(name: str, language: str | None) -> Row:
    """Return a task row with the tests of a file: code in the answer's language, or cases as JSON, CSV or parquet.

    Args:
        language: the answer's language, if it is known.

    Raises BadInput.
    """
    path = paths.find_input(name, "--tests")
    if is_row_file(path.name):
        return _case_rows(path)

    tests_language = parse_language(path.suffix.removeprefix("."))
    compile_together = tests_language == language or {tests_language, language} == {"c", "cpp"}
    if tests_language and language and not compile_together:
        raise BadInput(
            f"the answer is in {language}, but the tests in {path} are in {tests_language}; expected one language"
        )

    text = _read_text(path, "--tests")
    if not text.strip():
        raise BadInput(f"{path} is empty; expected test code, or cases as JSON")
    return {"tests": text, "language": language or tests_language}


def _case_rows(path: Path) -> Row:
    """Read a file whose rows are test cases, or whose only row is a whole task."""
    rows = [row for _, row in read_rows(path, "tests")]
    if not rows:
        raise BadInput(f'{path} has no cases; a row is {{"input": "4", "output": "8"}}')
    if all(set(row) <= set(CASE_FIELDS) for row in rows):
        return {"tests": rows}
    if len(rows) == 1:
        return rebase_database(rows[0], path.parent, Path(path.name))  # make its path relative to the working directory
    raise BadInput(
        f"{path} has {len(rows)} rows that are no cases (the first has {', '.join(rows[0])}); expected "
        '{"input": "4", "output": "8"} in each, or a single task. To judge answers to several tasks: '
        "haloforge verify --input ANSWERS --tasks TASKS"
    )
