"""StructuredRegex: people's descriptions of regular expressions, with strings that match and strings that do not.

By Ye, Chen, Dillig and Durrett (2020). The dataset writes its expressions in its own language, which is translated to
Python's syntax here. Several descriptions share one expression, and `tags` names that expression.
"""

from __future__ import annotations

import csv
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from haloforge.core.errors import BadInput
from haloforge.data.hub import fetch_pinned_files
from haloforge.judge.api.tasks import Row

REPOSITORY = "xiye17/StructuredRegex"
COMMIT = "7d49aa2a176677fb5a553b05a6ad7d8fc24bc37d"
URL = f"https://raw.githubusercontent.com/{REPOSITORY}/{COMMIT}/data/raw"
FILES = {"train": "train.tsv", "dev": "dev.tsv", "test": "testi.tsv"}
SHA256 = {
    "train.tsv": "92eac61318ab8db8f6a18dc0e92efd971fc44ac675ebd7b9a94888e50d42f135",
    "dev.tsv": "4ed9f19dcaf423ddc132d9019bd04259f3e4e98b1a4828c5fb2ff55d7e06e649",
    "testi.tsv": "3aa449e0e8c5e9f31fec0e405f6cc96d6eb91f5fe5cb728c8846bd361cd9c633",
}
PROMPT = (
    "Write a regular expression for the strings described here.\n\n{}\n\nReply with only a Python code block that sets "
    "the variable PATTERN to the expression as a raw string."
)
MIN_EXAMPLES = 3
"""A task needs this many strings that match, and as many that do not."""
CLASSES = {"<num>": "0-9", "<cap>": "A-Z", "<low>": "a-z", "<let>": "A-Za-z", "<spec>": "-,;.+:!@#_$%&*=^"}
REPEATS = {"optional": "?", "star": "*", "repeat": "{{{}}}", "repeatatleast": "{{{},}}", "repeatrange": "{{{},{}}}"}
SURROUNDINGS = {"contain": ".*{}.*", "startwith": "{}.*", "endwith": ".*{}"}


class _Term(NamedTuple):
    """An operator with its operands. Without operands it is a character, a class or a number."""

    name: str
    operands: list[_Term]


def read_split(split: str, folder: Path | None) -> list[Row]:
    """Return the tasks of a split, without those whose own expression fails its strings.

    Args:
        folder: a folder with the dataset's files. If None, they are downloaded.
    """
    file = (folder or fetch_pinned_files("StructuredRegex", URL, COMMIT, SHA256)) / FILES[split]
    if not file.is_file():
        raise BadInput(f"--input is {folder}; expected a folder with {file.name} of {REPOSITORY}")
    return list(_read_tasks(file, split))


def _read_tasks(file: Path, split: str) -> Iterator[Row]:
    lines = file.read_text(encoding="utf-8").splitlines()
    for number, row in enumerate(csv.DictReader(lines, delimiter="\t")):
        pattern = translate(row["regex"])
        positives = row["pos_examples"].split()
        negatives = row["neg_examples"].split()
        is_consistent = [text for text in (*positives, *negatives) if re.fullmatch(pattern, text)] == positives
        if is_consistent and min(len(positives), len(negatives)) >= MIN_EXAMPLES:
            yield {
                "id": f"structuredregex/{split}/{number}",
                "prompt": PROMPT.format(" ".join(row["description"].split())),
                "language": "python",
                "tests": f"import re\nassert all(re.fullmatch(PATTERN, s) for s in {positives!r})\n"
                f"assert not any(re.fullmatch(PATTERN, s) for s in {negatives!r})",
                "reference": f'PATTERN = r"{pattern}"',
                "tags": [row["problem_id"]],
            }


def translate(expression: str) -> str:
    """Translate an expression such as `concat(<cap>,star(<num>))` to Python's `[A-Z][0-9]*`."""
    unclosed = [_Term("", [])]
    for token in re.findall(r"<.+?>|[a-z]+|\d+|\)", expression):
        if token == ")":
            unclosed.pop()
            continue
        term = _Term(token, [])
        unclosed[-1].operands.append(term)
        if token.isalpha():
            unclosed.append(term)
    return _write(unclosed[0].operands[0])


def _write(term: _Term) -> str:
    """Return the Python regular expression for a term."""
    name, operands = term
    if members := _list_members(term):
        return f"[{members}]" if operands or name in CLASSES else _escape(name)
    if name == "<any>":
        return "."

    first, *others = _flatten(term, name) if name in ("concat", "or", "and") else operands
    if name in REPEATS:
        is_atom = not first.operands or first.name in ("or", "notcc")
        repeat = REPEATS[name].format(*(count.name for count in others)).replace("{1,}", "+")
        return (_write(first) if is_atom else f"({_write(first)})") + repeat

    match name:
        case "const":
            return _escape(first.name)
        case "notcc":
            return f"[^{_list_members(first)}]"
        case "concat":
            return "".join(map(_write, (first, *others)))
        case "or":
            return f"({'|'.join(map(_write, (first, *others)))})"
        case "and":
            return "".join(map(_write_lookahead, others)) + _write(first)
        case "not":
            return f"{_write_lookahead(term)}.*"
    return SURROUNDINGS[name].format(_write(first))


def _write_lookahead(term: _Term) -> str:
    if term.name == "not":
        negated = term.operands[0]
        lookahead = f"(?!{_write(negated)}$)"
    else:
        lookahead = f"(?={_write(term)}$)"
    return lookahead.replace(".*$)", ")")


def _list_members(term: _Term) -> str:
    """Return the inside of a character class that matches the same as the term, or "" if no class does."""
    if term.name == "or":
        parts = [*map(_list_members, term.operands)]
        return "".join(parts) if all(parts) else ""
    if term.operands or term.name == "<any>":
        return ""
    return CLASSES.get(term.name) or re.sub(r"[-^]", r"\\\g<0>", term.name[1:-1])


def _flatten(term: _Term, name: str) -> list[_Term]:
    if term.name != name:
        return [term]
    return [part for operand in term.operands for part in _flatten(operand, name)]


def _escape(literal: str) -> str:
    return re.sub(r"[.+*$^]", r"\\\g<0>", literal[1:-1])
