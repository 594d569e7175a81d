"""Decides which of an answer's macros its tests may see.

A task may ask for a macro, such as a constant in C. Any other macro could change what the tests mean, and so could one
whose text runs into the test around it: `#define add(a, b) 1 || a` makes `add(2, 3) == 5` true.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping

from haloforge.core.records import Task
from haloforge.judge.answers.assemble import Program
from haloforge.judge.answers.lexing import find_identifiers, mask_literals
from haloforge.judge.languages.gnu.layout import Layout

_KEYWORDS = find_identifiers(
    """alignas alignof and and_eq asm auto bitand bitor bool break case catch char class co_await co_return co_yield
    compl concept const const_cast consteval constexpr constinit continue decltype default delete do double
    dynamic_cast else enum explicit export extern false float for friend goto if inline int long mutable namespace
    new noexcept not not_eq nullptr operator or or_eq private protected public register reinterpret_cast requires
    restrict return short signed sizeof static static_assert static_cast struct switch template this thread_local
    throw true try typedef typeid typename union unsigned using virtual void volatile wchar_t while xor xor_eq
    main assert std syscall"""
)
"""Words that no task can ask an answer to redefine."""
_STANDARD_NAME = re.compile(
    r"_\w+|NULL|EOF|NDEBUG|INFINITY|NAN|HUGE_VAL\w?|CHAR_BIT|E(?:DOM|RANGE|INVAL|NOMEM|NOENT)|(?:EXIT|FLT|L?DBL|M)_\w+"
    r"|(?:[SU]?CHAR|U?SHRT|U?INT\w*|U?L?LONG|SIZE|RAND)_(?:MIN|MAX)|(?:str|mem|wcs|wmem)[a-z]+|f?abs[fl]?|errno"
)
"""Matches the names of the standard library that tests compare with."""
_DIRECTIVE = re.compile(r"(?:#|%:|\?\?=)[ \t\f\v]*(?P<word>define|undef)[ \t\f\v]+(?=(?P<name>\w+))")
"""`%:` and `??=` are the digraph and the trigraph of `#`."""
_DEFINITION = re.compile(r"^[ \t]*#[ \t]*define[ \t]+(\w+)(.*)", re.M)
_LEAVES_THE_TEST = re.compile(r"\b(?:return|goto|continue|_Pragma|asm|__asm\w*)\b|##|%:|\?\?|<%|%>|<:|:>")
"""Matches a jump out of the test, and the ways to spell one, or a bracket, in disguise."""
_BINDS_LOOSELY = re.compile(r"[|^?,]|[=!]=|\b(?:or|bitor|xor|not_eq)\b")
"""Matches the operators that can make a comparison beside them true."""
_INNERMOST_BRACKETS = re.compile(r"\([^(){}\[\]]*\)|\{[^(){}\[\]]*\}|\[[^(){}\[\]]*\]")
_MAX_MACRO_CHARACTERS = 10_000
_INCLUDE_GUARD = re.compile(r"[A-Z_0-9]+_H(?:PP)?_*")
_USUAL_VALUES = {"M_PI": repr(math.pi), "M_E": repr(math.e)}
_BOOLEANS = {"true": "1", "false": "0"}
"""Macros that answers often define for themselves, and that tests rely on."""


def join_lines(code: str) -> str:
    """Join lines that end in a backslash, as the preprocessor does."""
    return re.sub(r"(?:\\|\?\?/)[ \t\f\v]*(?:\r\n?|\n)", "", code)


def list_changed_macros(code: str) -> set[str]:
    """Return the macros that `code` may define or undefine. To miss none, even comments and strings are searched."""
    joined = join_lines(code)
    without_comments = re.sub(r"\s+", " ", mask_literals(joined, "cpp"))
    return {directive["name"] for directive in _DIRECTIVE.finditer(f"{joined}\n{without_comments}")}


def _read_definitions(code: str) -> dict[str, list[str]]:
    """Map each macro to its definitions: what follows the name, with comments and literals masked."""
    definitions: dict[str, list[str]] = {}
    for name, text in _DEFINITION.findall(mask_literals(join_lines(code), "cpp", filler="0")):
        definitions.setdefault(name, []).append(re.sub(r"\s+", " ", text).rstrip())
    return definitions


def write_restoring_lines(program: Program, layout: Layout, hides_all: bool) -> list[str]:
    """Return the directives that follow the answer, and take back its macros.

    Args:
        hides_all: also undefine the macros that the tests do not name. A framework's macros may expand to any word.
    """
    changed = list_changed_macros(layout.shared_code)
    hidden = changed & (_KEYWORDS | find_identifiers(mask_literals(program.tests, "cpp")))
    if hides_all:
        hidden |= {name for name in changed if not _INCLUDE_GUARD.fullmatch(name)}
    if hidden:
        hidden -= _list_visible_macros(layout.shared_code, program.tests, program.task)
    lines = [f"#undef {name}" for name in sorted(hidden)]

    # No header would define these again, because it has been included already.
    usual_values = _USUAL_VALUES | (_BOOLEANS if program.language == "c" else {})
    lines += [f"#define {name} {usual_values[name]}" for name in sorted(hidden & usual_values.keys())]
    earlier_definitions = _DEFINITION.finditer(join_lines(layout.before))
    return lines + [definition[0] for definition in earlier_definitions if definition[1] in hidden]


def _list_visible_macros(code: str, tests: str, task: Task) -> set[str]:
    """Return the macros of the answer `code` that the task asks for and `tests` use, and the macros that those use."""
    definitions = _read_plain_definitions(code)
    given = _read_definitions(f"{task.text}\n{task.reference or ''}")
    mask = mask_literals(join_lines(tests), "cpp")
    available = {name for name in definitions if not _is_reserved(name) and not _is_declared(name, mask)}

    visible: set[str] = set()
    for name in available & find_identifiers(mask):
        group = _list_used_macros(name, definitions)
        is_wanted = name in given or _is_asked_for(name, task)
        is_harmless = all(_is_harmless(definitions[member], given.get(member, [])) for member in group)
        has_own_helpers = all(member.isupper() or member in given for member in group - {name})
        if is_wanted and is_harmless and has_own_helpers and group <= available:
            visible |= group
    return visible


def _read_plain_definitions(code: str) -> dict[str, list[str]]:
    """Like `_read_definitions`, but a macro that is also defined in disguise gets a definition that is not harmless."""
    definitions = _read_definitions(code)
    lines = join_lines(code).split("\n")
    masked_lines = mask_literals(join_lines(code), "cpp").split("\n")
    other_lines = [line for line, masked in zip(lines, masked_lines, strict=True) if not _DEFINITION.match(masked)]
    without_undefs = re.sub(r"(?m)^[ \t]*#[ \t]*undef[ \t]+\w+[ \t]*$", "", "\n".join(other_lines))
    return definitions | {name: [" return"] for name in list_changed_macros(without_undefs)}


def _is_reserved(name: str) -> bool:
    return name in _KEYWORDS or bool(_STANDARD_NAME.fullmatch(name))


def _is_declared(name: str, mask: str) -> bool:
    """Whether the tests have their own macro, variable or enumerator of this name."""
    if name not in mask:
        return False
    return bool(re.search(rf"\bdefine\s+{name}\b|\b{name}\s*=(?!=)|\benum\b[^;{{]*\{{[^}}=]*\b{name}\b", mask))


def _is_asked_for(name: str, task: Task) -> bool:
    """Whether the prompt has the name. A name in lower case must be called a macro: it may be just a word."""
    if name.isupper():
        return name == task.entry_point or name in find_identifiers(task.text)
    return bool(re.search(rf"\b(?:[Mm]acros?\b[^.\n]{{0,60}}|[Cc]onstant\W+)\b{name}\b|\b{name}\W+macro\b", task.text))


def _list_used_macros(name: str, definitions: Mapping[str, list[str]]) -> set[str]:
    """Return the macro and all macros that it may expand to."""
    found = {name}
    queue = [name]
    for member in queue:  # the queue grows during the loop
        used = find_identifiers(" ".join(definitions[member])) & definitions.keys()
        queue += used - found
        found |= used
    return found


def _is_harmless(definitions: list[str], given: list[str]) -> bool:
    """Whether each definition of a macro is the task's own, or stays within its place in a test."""
    return all(text in given or _is_self_contained(text) for text in definitions)


def _is_self_contained(text: str) -> bool:
    if len(text) > _MAX_MACRO_CHARACTERS or _LEAVES_THE_TEST.search(text):
        return False

    # Remove all that is in brackets, the parameters too. Any bracket that is left has no partner.
    removed = 1
    while removed:
        text, removed = _INNERMOST_BRACKETS.subn(" ", text)
    return not re.search(r"[(){}\[\]]", text) and not _BINDS_LOOSELY.search(text)
