"""The one rule by which an answer, in any language, gets the declarations of its prompt."""

from __future__ import annotations

from collections.abc import Sequence

from haloforge.judge.answers.indentation import shift_code
from haloforge.judge.answers.names import Declared, list_declared, list_names, list_uses

_CALLED_UNNAMED = {"init", "__init__"}


def add_needed(code: str, prompt: str, name: str, tests: str, language: str) -> str:
    """Return an answer with what it or the tests need of the prompt, which ends in the function `name`.

    Each declaration keeps its scope, and stands behind the answer's versions of those that it follows in the prompt.
    """
    answer, of_tests = list_declared(code, language), list_declared(tests, language)
    given = [scope[:at] for scope, at in _find_scopes(list_declared(prompt, language, skips_prose=True), name)]
    scopes = _find_scopes(answer, name) or [(answer, 0)]
    own = [one for scope, at in scopes for one in (*scope[:at], *scope[at + 1 :])]
    used = list_uses(answer) | (list_uses(of_tests) - list_names(of_tests))
    needed = choose_needed([one for scope in given for one in scope], used, own, name, "main", "Main")
    additions: list[tuple[int, str]] = []
    for depth, declared in enumerate(given if answer else ()):
        scope, last = scopes[depth and max(0, depth + len(scopes) - len(given))]
        at = next((at for at in range(last) if scope[at].names), last)  # behind the answer's includes and the like
        for one in declared:
            if one in needed:
                indent = scope[at].text.removesuffix(scope[at].text.lstrip())
                additions.append((scope[at].start, f"{shift_code(one.text, indent, language)}\n"))
            at = max([at, *(place + 1 for place in range(last) if _is_version(one, scope[place]))])
    for start, text in reversed(sorted(additions, key=lambda addition: addition[0])):
        code = code[:start] + text + code[start:]
    return code


def choose_needed(offered: Sequence[Declared], used: set[str], own: Sequence[Declared], *kept: str) -> list[Declared]:
    """Return the declarations of the `used` names, with those that they use in turn, in their order.

    One without a plain name, such as an include or a method, is needed unless it uses what the answer has replaced.

    Args: own: the answer's declarations, which replace those of the same names. kept: further names that are its own.
    """
    there, wanted = {*list_names(own), *kept}, used | _CALLED_UNNAMED
    replaced = there & {*list_names(offered), *kept}
    unnamed = [one for one in offered if all("::" in name for name in one.names) and not one.uses & replaced]
    unnamed = [one for one in unnamed if not any(_is_version(one, other) for other in own)]
    while True:
        lacking = ({name.rpartition("::")[2] for name in one.names - there} - there for one in offered)
        needed = [one for one, names in zip(offered, lacking, strict=True) if names & wanted or one in unnamed]
        if list_uses(needed) <= wanted:
            return needed
        wanted |= list_uses(needed)


def _is_version(one: Declared, other: Declared) -> bool:
    return bool(one.names & other.names) or "".join(one.text.split()) == "".join(other.text.split())


def _find_scopes(scope: Sequence[Declared], name: str) -> list[tuple[Sequence[Declared], int]]:
    """Return the scopes around the function `name`, outermost first, each with the place of what leads to it."""
    for at in reversed(range(len(scope))):
        if (inner := _find_scopes(scope[at].members, name)) or name in scope[at].names:
            return [(scope, at), *inner]
    return []
