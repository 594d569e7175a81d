"""Recognises the blocks with which a reply illustrates its program: an input, an output, or how to run it.

Nothing here knows a language's syntax, and a program may look like any of these. So the results only rank blocks.
"""

from __future__ import annotations

import json
import re

_NUMBERS = re.compile(r"[\s,+-]*+\d[\d\s,.+-]*+")
_COMMAND_SEPARATOR = re.compile(r"&&|[|;\n]")
_STARTS_SCRIPT = re.compile(r"\$ |chmod \S*(?:x|7\d\d) |\./[A-Za-z]")
_FILE_ARGUMENT = re.compile(r"[a-z][\w+-]*+ (?:-\S*+ )*?[\w./-]+\.(?P<suffix>[a-z]{2,})(?: |$)", re.I)
"""Matches the start of a command such as `gawk -f twice.awk`."""
_ANNOUNCES_EXAMPLE = re.compile(
    r"""
    (?: (?: an?|the|this|that|these|your|it|which|here|is|s|are|and|then|so|you|can|will|would|should|how|to
          | for|given|with|on|if|when|suppose|assuming|following|expected|corresponding|standard|say ) \ )*
    (?: (?:example|sample|usage|input|output|result|run|running|test|testing|try|file|data)s? \b (?:\ \w+){0,4}
      | (?:prints?|gives?|yields?|produces?|returns?|get) (?:\ this|\ the\ following)? )
    """,
    re.X,
)
"""Matches the words of a short phrase such as "Given this input", "Example usage" or "It prints"."""
_ANNOUNCES_PROGRAM = re.compile(
    r"\b(?:program|script|code|filter|solution|answer|implementation|version|instead|fix|use$|so$)"
)
_MAX_LEAD_IN_CHARACTERS = 200


def is_data(code: str, prompt: str) -> bool:
    """Whether a block holds only numbers, JSON, or lines of the prompt."""
    text = code.strip()
    if _NUMBERS.fullmatch(text) or f"\n{text}\n" in f"\n{prompt}\n":
        return True
    return _is_json(text) or all(map(_is_json, text.splitlines()))


def _is_json(text: str) -> bool:
    try:
        json.loads(text)
    except (ValueError, RecursionError):
        return False
    return True


def runs_program(code: str, language: str) -> bool:
    """Whether a block has a shell command that starts a script or the language's tool."""
    if code.startswith("#!"):
        return False

    starts_tool = re.compile(rf"{re.escape(language)} (?:-\w|['\"])")
    for command in map(str.strip, _COMMAND_SEPARATOR.split(code)):
        if _STARTS_SCRIPT.match(command) or starts_tool.match(command):
            return True
        file = _FILE_ARGUMENT.match(command)
        if file and _abbreviates(file["suffix"], language):
            return True
    return False


def _abbreviates(suffix: str, language: str) -> bool:
    """Whether the language's name has these letters in this order, as with sh for bash, and pl for perl."""
    letters = iter(language)
    return all(letter in letters for letter in suffix)


def announces_example(lead_in: str) -> bool:
    """Whether the text before a block ends by calling it an example, and not the program."""
    last_line = lead_in.rstrip()[-_MAX_LEAD_IN_CHARACTERS:].rpartition("\n")[2]
    last_sentence = last_line.rpartition(". ")[2]
    words = " ".join(re.findall(r"[a-z]+", last_sentence.lower()))
    return bool(_ANNOUNCES_EXAMPLE.fullmatch(words)) and not _ANNOUNCES_PROGRAM.search(words)
