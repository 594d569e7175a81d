"""The public names of a Python library. The library is imported only in the sandbox."""

from __future__ import annotations

import json
import re
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import PASSED
from haloforge.data.docs.reading import Section
from haloforge.judge.api.verifiers import OutputRunner

_SCRIPT = Path(__file__).with_name("list_names.py")
_RUNNER_ARGUMENTS = ("python", "python_packages", "allow_weak")
_IMPORT = re.compile(r"(?:^[ \t>]*|`)(?:from (\w+)[\w.]* import |import (\w+)[\w.]*(?: as \w+)? *(?:[#`]|$))", re.M)


@dataclass(frozen=True, slots=True)
class PublicName:
    path: str
    """How it is reached from the library: `closed`, `Interval.union`."""
    signature: str
    """Its parameters in parentheses, or "" if it cannot be called."""
    doc: str
    is_class: bool = False

    @property
    def word(self) -> str:
        return self.path.rpartition(".")[2]

    def __str__(self) -> str:
        return f"- {self.path}{self.signature}: {self.doc}".removesuffix(": ")


def infer_library(sections: Sequence[Section]) -> str:
    """Return the library that the docs' examples import most. Raises BadInput if none stands out."""
    imports = (first or second for section in sections for first, second in _IMPORT.findall(section.text))
    ranked = Counter(name for name in imports if name not in sys.stdlib_module_names).most_common(3)
    if len(ranked) == 1 or (ranked and ranked[0][1] >= 2 * ranked[1][1]):
        return ranked[0][0]

    seen = f"import {', '.join(name for name, _ in ranked)}" if ranked else "import no library"
    raise BadInput(f"the docs' examples {seen}; say what the docs are about, with --library NAME or --language NAME")


def count_mentions(word: str, text: str) -> int:
    """Count how often a text has the word as code."""
    if word not in text:
        return 0
    word = re.escape(word)
    return len(re.findall(rf"(?<=[.`]){word}\b|\b{word}\(", text))


def list_public_names(
    library: str, sections: Sequence[Section], verifier_arguments: Mapping[str, Any]
) -> list[PublicName]:
    """List what the library defines and exports, with its classes' members. Raises BadInput if its import fails.

    Signatures and docstrings still have their secrets.
    """
    rows = _run_script(library, verifier_arguments)

    # A member that several classes share is listed once, with the class that the docs mention most.
    docs = "\n".join(section.text for section in sections)
    mentions = {row["path"]: count_mentions(row["path"].rpartition(".")[2], docs) for row in rows if row["is_class"]}
    names = {}
    for row in sorted(rows, key=lambda row: mentions.get(row["path"].rpartition(".")[0], 0)):
        names[row["definition"]] = PublicName(row["path"], row["signature"], row["doc"], row["is_class"])
    return sorted(names.values(), key=lambda name: name.path)


def _run_script(library: str, verifier_arguments: Mapping[str, Any]) -> list[dict[str, Any]]:
    program = f"{_SCRIPT.read_text(encoding='utf-8')}\nmain({library!r})\n"
    runner = OutputRunner(1, **{name: value for name, value in verifier_arguments.items() if name in _RUNNER_ARGUMENTS})
    try:
        printed, verdict = runner.run_once(program, "python", "")
    finally:
        runner.cleanup()

    if verdict.status != PASSED:
        reason = (verdict.error or verdict.details).strip().rpartition("\n")[2]
        raise BadInput(f"the sandbox cannot import {library} ({reason}); name an environment that has it: --python ENV")
    return list(json.loads(printed.splitlines()[-1]))
