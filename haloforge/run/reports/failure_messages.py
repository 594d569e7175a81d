"""Words a failed verdict as one short message, which is the same for answers that fail for the same reason.

Values, positions and the task's own names vary from task to task, so they are taken out. The names of a language or a
library stay, because they say what the model has yet to learn. These are rules of thumb, and no score depends on them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from functools import lru_cache
from typing import Any

from haloforge.core import records
from haloforge.core.secrecy import hide_secrets

GAP = "…"
OWN_NAME = "<own name>"
"""Stands for a function or variable of the task or of the answer."""
FAILED_TEST = "wrong result in a test"
MAX_CHARACTERS = 160
_MAX_READ_CHARACTERS = 4000
"""How much of an error is searched, because a program can print megabytes."""
_NO_FAILURES = (records.PASSED, records.COMPILED, records.SCORED, *records.UNDECIDED)

# Where the cause stands in an error's text.
_COMPILER_ERROR = re.compile(r"(?:^|: | - )(?:fatal )?error(?:\[\w+\]| [A-Z]+\d+)?: (.+)", re.M)
_EXCEPTION = re.compile(r"\b((?:[A-Z]\w*)?(?:Error|Exception)\b(?::.*|$))", re.M)
_PANIC = re.compile(r"(?:panicked at .*:\n|\bpanic: )(.+)")

# What is removed from the cause.
_POSITION = re.compile(r"^(?:case \d+ of \d+|line \d+|\S+\.\w+:\d+(?::\d+)?): ")
_ASIDE = re.compile(r"[.;,] [Dd]id you mean.*| \([^()]*(?:/|line \d|first use)[^()]*\)| \[-W[^\]]*\]")
_EXCEPTION_TYPE = re.compile(r"^(?!KeyError)\w+(?:Error|Exception): (?=(?:\S+ ){2}\S)")
"""Matches the type before a text of three words or more, which is clear without it."""

# What becomes a gap.
_TOKEN = re.compile(
    r"""(?<!\w)(?P<quoted>'[^']*'|"[^"]*"|‘[^’]*’|`[^`]*`)"""
    r"|(?P<number>(?<![\w.])-?(?:0x[0-9a-f]+|\d+(?:\.\d+)*(?:e[+-]?\d+)?)\b)"
    r"|(?P<called>\b\w+(?=\(\)| is not (?:defined|a function)| declared )|(?<=undefined: )\w+$|(?<=symbol: )\w+$)"
)
_LAST_VALUE = re.compile(r"""(?<=: )(?:['"(\[{].*['")\]}])$|(?<=^KeyError: ).*""")
_CODE_WORD = re.compile(r"(?:(?:class|struct|const|unsigned) )?[\w.:<>{}&*\[\], ]*?[\w>*\]]|\W{1,3}")
_BEFORE_LIBRARY_NAME = ("module ", "attribute ", "named ", "import name ", "from ", "keyword argument ")

# Which names are the task's own.
_SIGNATURE = re.compile(r"(?<![\w.])(\w+)\(([^()\n]{0,200})\)")
_DEFINITION = re.compile(r"\b(?:def|fn|func|function|class|struct|let|var|int|for) (\w+)|(?<![\w.])(\w+) :?= ")


def describe_failure(verdict: Mapping[str, Any]) -> str:
    """Return the message of a verdict's row; "" if the answer has not failed, or could not be judged."""
    if verdict["status"] in _NO_FAILURES:
        return ""

    cause = _tidy(_find_cause(verdict))
    if verdict["status"] == records.WRONG_ANSWER:  # all that it quotes is output
        return _shorten(_TOKEN.sub(lambda token: token["called"] or GAP, cause))
    return _shorten(_TOKEN.sub(lambda token: _generalise(token, verdict), cause))


def _find_cause(verdict: Mapping[str, Any]) -> str:
    """Return the line that says most about why the answer failed."""
    status = verdict["status"]
    error = (verdict.get("error") or "").strip()
    details = (verdict.get("details") or "").strip()[:_MAX_READ_CHARACTERS]
    summary = details.partition("\n")[0] or status.replace("_", " ")
    if status == records.WRONG_ANSWER:
        return summary

    # A compiler's later errors follow from its first, whereas a traceback ends with its cause.
    if status == records.COMPILE_ERROR and (first := _COMPILER_ERROR.search(error[:_MAX_READ_CHARACTERS])):
        return first[1]
    # The details of a failed test quote the test, which may name an exception that it expects.
    is_failed_test = status == records.TESTS_FAILED and verdict.get("trust") != "custom"
    text = error[-_MAX_READ_CHARACTERS:] if is_failed_test else f"{details}\n{error[-_MAX_READ_CHARACTERS:]}"
    if causes := _EXCEPTION.findall(text) or _PANIC.findall(text):
        return FAILED_TEST if causes[-1].lower().startswith("assertion") else str(causes[-1])

    if status == records.COMPILE_ERROR and error:
        return error.partition("\n")[0]
    return FAILED_TEST if is_failed_test else summary


@lru_cache(maxsize=4096)
def _tidy(cause: str) -> str:
    """Return the cause on one line, without secrets and without the parts that never tell two causes apart."""
    # With a name, secrets are found by their form alone. Looking for this process's own is too slow for each verdict.
    line = hide_secrets(cause, name="")[: 4 * MAX_CHARACTERS]
    if not line.isprintable():
        line = "".join(character if character.isprintable() else " " for character in line)
    line = _ASIDE.sub("", _POSITION.sub("", " ".join(line.split())))
    return _LAST_VALUE.sub(_keep_types, _EXCEPTION_TYPE.sub("", line))


def _keep_types(value: re.Match[str]) -> str:
    """What follows a last colon is a value, except in a message about types, such as "unhashable type: 'set'"."""
    return value[0] if " type" in value.string[: value.start()] else GAP


def _generalise(token: re.Match[str], verdict: Mapping[str, Any]) -> str:
    """Return what stands for a number, a quotation or a name in the message."""
    if token["number"]:
        return GAP
    name = token["called"] or token["quoted"][1:-1]
    if not _CODE_WORD.fullmatch(name):
        return GAP

    before = token.string[: token.start()]
    after = token.string[token.end() :]
    is_of_library = before.endswith((".", *_BEFORE_LIBRARY_NAME)) or after.startswith(" object")
    return OWN_NAME if not is_of_library and _is_own_name(name, verdict) else token[0]


def _is_own_name(name: str, verdict: Mapping[str, Any]) -> bool:
    if not name.isidentifier():
        return False
    is_variable = len(name) == 1 and name.islower()
    return is_variable or name in _list_asked_names(verdict["prompt"]) or name in _list_defined(verdict.get("code", ""))


@lru_cache(maxsize=1024)
def _list_asked_names(prompt: str) -> frozenset[str]:
    """Return the functions and parameters that a prompt names, as in `area(width, height)`, and what it defines."""
    names = set(_list_defined(prompt, in_prose=True))
    for function, parameters in _SIGNATURE.findall(prompt):
        names |= {function, *re.findall(r"(?:^|, ?)(\w+)(?![\w.])", parameters)}
    return frozenset(names)


def _list_defined(text: str, in_prose: bool = False) -> set[str]:
    """In prose only assignments count, because "for" and "function" are plain words there."""
    return {assigned if in_prose else declared or assigned for declared, assigned in _DEFINITION.findall(text)}


def _shorten(message: str) -> str:
    message = re.sub(rf"{GAP}(?:,? {GAP})+", GAP, message)
    return message if len(message) <= MAX_CHARACTERS else message[:MAX_CHARACTERS] + GAP
