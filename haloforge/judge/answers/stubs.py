"""Makes stubs: answers that keep the signatures of another answer, or of a prompt, and only return constants.

A stub returns at the start of each function, and leaves the old statements in place. So it needs no parser, and the
imports and variables that a compiler wants to see used are still used.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache

from haloforge.judge.answers.lexing import (
    SYNTAX,
    find_closing_bracket,
    find_function_name,
    find_identifiers,
    find_scope_name,
    mask_literals,
    replace_spans,
    walk_declarations,
)
from haloforge.judge.answers.names import list_declared, list_names
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.record import Function, Stubbing

_FIELD = re.compile(r"(?:\.|->)(\w+)\b(?!\s*[(<.!])")
_NO_VALUE = re.compile(
    r"\s*(?:(?:pub|export)\s+)?(?:import|from|use|using|typedef|type|struct|class|interface)\b|.*=\s*require\("
)
_MODIFIER = re.compile(
    r"\b(?:public|private|protected|internal|static|inline|extern|virtual|override|constexpr|friend|final|sealed|"
    r"synchronized|default|unsafe)\b(?:\s*:(?!:))?|\btemplate\s*<[^()]*?>|\[\[.*?\]\]"
)
_TYPE_BEFORE_NAME = (
    r"(?:\b(?:const|unsigned|signed|long|short|struct|enum)\s+)*"
    r"\b[A-Za-z_][\w:]*(?:<[\w\s,:<>\[\]]{1,80}>)?(?:\[\])*(?:\s+|\s*[*&]+\s*)"
)


@dataclass(frozen=True, slots=True)
class Stubs:
    """The stubs of one answer, each with other constants."""

    codes: tuple[str, ...] = ()
    tested: frozenset[str] = frozenset()
    """The functions that return constants, and that the tests name."""
    are_complete: bool = False
    """Whether the tests name nothing that is still the answer's own work, such as a macro, a variable or a field."""


@cache
def find_stubbing(language: str | None) -> Stubbing | None:
    record = LANGUAGES.get(language or "")
    return record.load(record.stubbing) if record and record.stubbing else None


def write_stubs(code: str, tests: str, language: str, stubbing: Stubbing) -> Stubs:
    """Return the stubs of the answer `code`."""
    mask = mask_literals(code, language)
    tests_mask = mask_literals(tests, language)
    tested_names = find_identifiers(tests_mask)

    # A helper is never reached once its callers return early. Operators and the like are called without being named.
    mentions = Counter(re.findall(r"\w+", mask))
    functions = list(stubbing.find_functions(code))
    definitions = Counter(function.name for function in functions)
    returns = {
        function: _list_returns(function, stubbing)
        for function in functions
        if function.name in tested_names or mentions[function.name] <= definitions[function.name]
    }
    stubbed = [function for function in returns if returns[function]]
    tested = frozenset(function.name for function in stubbed) & tested_names
    if not stubbed:
        return Stubs()

    codes = []
    for index in range(max(map(len, returns.values()))):
        edits = []
        for function in stubbed:
            statement = returns[function][min(index, len(returns[function]) - 1)]
            edits.append((function.body[0], function.body[0], function.early_return.replace("{}", statement)))
        codes.append(replace_spans(code, edits))

    bodies = [(*function.body, "") for function in stubbed]
    outside_stubs = replace_spans(mask_literals(code, language, directives=True), bodies)
    own_work = set(_FIELD.findall(tests_mask)) & find_identifiers(outside_stubs)
    own_work |= _list_values(code, language) & tested_names
    own_work |= {function.name for function in functions} & tested_names
    return Stubs(tuple(codes), tested, are_complete=own_work <= tested)


def _list_returns(function: Function, stubbing: Stubbing) -> list[str]:
    for pattern, statements in stubbing.returns:
        if re.fullmatch(pattern, function.returns):
            return [statement.replace("TYPE", function.returns) for statement in statements]
    return []


def _list_values(code: str, language: str) -> set[str]:
    """Return the names of the top-level macros, variables and functions."""
    declarations = list_declared(code, language)
    values = [declared for declared in declarations if not declared.members and not _NO_VALUE.match(declared.text)]
    return list_names(values) - {"main"}


def walk_functions(code: str, language: str) -> Iterator[tuple[str, str, tuple[int, int]]]:
    """Yield the name, head and body of each function in a language with braces, except for constructors and main."""
    mask = mask_literals(code, language, directives=True)
    for item, scopes in walk_declarations(mask, language):
        name = (find_function_name(item, language) or "").rpartition("::")[2]
        owners = {scope[1] for scope in map(find_scope_name, scopes) if scope}
        if name and name.lstrip("~") not in (*owners, "main", "Main") and item.brace >= 0 and item.closed:
            yield name, " ".join(item.head.split()), (item.brace + 1, item.end - 1)


def read_type_before(name: str, head: str, language: str) -> str:
    """Return the return type from the head of a function in the C family, where it precedes the name."""
    if attributes := SYNTAX[language].attributes:
        head = re.sub(rf"^(?:{attributes}\s*)+", "", head)
    before_name = re.split(rf"(?:\w+(?:<\w+>)?::)*\b{re.escape(name)}\s*[(<]", head)[0]
    return _MODIFIER.sub("", before_name).strip()


def find_signatures(
    names: Sequence[str], prompt: str, guess: str = "", before: str = _TYPE_BEFORE_NAME, after: str = ""
) -> list[str]:
    """Return the first signature of each function that a prompt's words have, such as "int add(int a, int b)".

    Args:
        guess: the signature of a single function NAME that the prompt only names. It should take any arguments.
        before, after: patterns of what belongs to a signature before its name, and after its parameters.
    """
    signatures = []
    for name in names:
        if start := re.search(rf"{before}\b{re.escape(name)}\s*\((?=[A-Za-z_&)])", prompt):
            end = find_closing_bracket(prompt, start.end() - 1, len(prompt)) + 1
            result = re.match(after, prompt[end:])
            signatures.append(prompt[start.start() : end] + (result[0] if result else ""))
    if not signatures and guess and len(names) == 1:
        return [guess.replace("NAME", names[0])]
    return signatures


def find_owner(names: Sequence[str], tests: str) -> str:
    """Return the class whose methods of these names the tests call, statically or on a new object."""
    static_call = rf"\b([A-Z]\w*)(?:\(\))?\.(?:{'|'.join(map(re.escape, names))})\b"
    owner = re.search(static_call, tests) or re.search(r"=\s*new\s+([A-Z]\w*)\s*\(\s*\)", tests)
    return owner[1] if owner else "Solution"
