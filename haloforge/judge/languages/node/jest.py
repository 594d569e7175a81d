"""Recognises tests for Jest, Vitest and Mocha, and names what they use that jest.js and expect.js lack."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator

from haloforge.judge.answers.lexing import find_closing_bracket, mask_literals
from haloforge.judge.languages.node.modules import JEST_MODULES
from haloforge.judge.languages.node.tools import read_script

ALIASES = {
    "toThrowError": "toThrow",
    "toBeCalled": "toHaveBeenCalled",
    "toBeCalledTimes": "toHaveBeenCalledTimes",
    "toBeCalledWith": "toHaveBeenCalledWith",
}
"""Names of matchers that Jest 29 and Vitest have, and Jest 30 has dropped."""
MOCKING = {
    "fn", "spyOn", "mocked", "isMockFunction", "replaceProperty", "clearAllMocks", "resetAllMocks", "restoreAllMocks",
    "setTimeout",
}  # fmt: skip
MODIFIERS = {"skip", "todo", "only", "failing", "fails", "concurrent", "sequential", "each", "for", "skipIf", "runIf"}
GLOBALS = {
    "expect", "jest", "vi", "test", "it", "describe", "xit", "xtest", "xdescribe", "xcontext", "xspecify", "fdescribe",
    "before", "after", "beforeAll", "afterAll", "beforeEach", "afterEach",
}  # fmt: skip
AMBIGUOUS_GLOBALS = ("context", "suite", "specify", "fit")
"""A task may as well ask for a function of such a name."""

_FREE = r"(?<![\w$.])"
_EXPECT = re.compile(rf"{_FREE}expect\s*\(")
_OWN_EXPECT = re.compile(r"\b(?:function|const|let|var|import)\b[\w\s,{]{0,200}\bexpect\b(?!\s*\.)")
_OF_JEST = re.compile(rf"{_FREE}(?:(?:before|after)All\s*\(|(?:test|it|describe)\.(?:each|failing)\b|(?:jest|vi)\.\w)")
_OF_MOCHA = re.compile(rf"{_FREE}(?:x(?:it|describe)\(|it\(\s*,\s*(?:async\s*)?(?:function\s*\(\)|[\w ]*\(?done\b))")
_AMBIGUOUS = re.compile(
    rf"{_FREE}({'|'.join(AMBIGUOUS_GLOBALS)})(?:\.(?:only|skip))?\(\s*,\s*(?:async\s*)?(?:function\s*)?\((?:done)?\)"
)
"""Matches, where literals are masked, a call with a title and a body."""
_IMPORTED = re.compile(rf"\{{([\w\s,:]*)\}}\s*(?:from\s*|=\s*require\()['\"](?:{'|'.join(JEST_MODULES)})['\"]")
_MATCHER = re.compile(r"(?:\s*\.\s*(?:not|resolves|rejects)\b)*\s*\.\s*(\w+)")
_MEMBER = re.compile(rf"{_FREE}(expect|jest|vi|test|it|describe)((?:\s*\.[a-z]\w*)+)")
_OTHER_LACKING = re.compile(
    rf"\b(?:mockThrow(?:Once)?|mock\.settledResults|this\.(?:retries(?=\()|currentTest)|onTest(?:Finished|Failed))\b"
    rf"|{_FREE}(?:expectTypeOf|__dirname|__filename|jasmine(?=\.))"
)
_SPY_ON_JEST = re.compile(r"spyOn\(\s*Array\.prototype,\s*['\"](push|shift)\b")
"""Jest's mocks call these methods themselves, and here they share them with the answer."""


def uses_jest(tests: str) -> bool:
    """Whether the tests are written for Jest, Vitest or Mocha, and not for Node's own runner."""
    mask = mask_literals(tests, "javascript")
    is_imported = re.search(rf"['\"](?:{'|'.join(JEST_MODULES)}|chai)['\"]", tests)
    is_mocha = "node:test" not in tests and (_OF_MOCHA.search(mask) or _AMBIGUOUS.search(mask))
    return bool(is_imported or is_mocha or _OF_JEST.search(mask) or uses_our_expect(tests))


def uses_vitest(tests: str) -> bool:
    return bool(re.search(rf"['\"]vitest['\"]|{_FREE}vi\.(?:fn|spyOn)\b", tests))


def uses_our_expect(tests: str) -> bool:
    """Whether the tests call an `expect` that they neither define nor take from an installed package."""
    mask = mask_literals(tests, "javascript")
    is_ours = not _OWN_EXPECT.search(mask) or re.search(r"['\"](?:@jest/globals|vitest|expect)['\"]", tests)
    return bool(_EXPECT.search(mask) and is_ours)


def list_globals(tests: str) -> set[str]:
    """Return the names that mean the runner's functions in these tests, whatever the answer defines."""
    return (GLOBALS - {"test", "it", "describe", "before", "after"}) | {
        *_AMBIGUOUS.findall(mask_literals(tests, "javascript"))
    }


def list_lacking(tests: str) -> Iterator[str]:
    """Yield what the tests use of their runner and cannot have here."""
    mask = mask_literals(_IMPORTED.sub("", tests), "javascript")
    is_ours = uses_our_expect(tests)
    real = json.loads(read_script("vendor/names.json"))
    custom = set(re.findall(rf"{_FREE}\w+", mask)) if "expect.extend" in mask else set()

    if is_ours:
        matchers = {*real["matchers"], *ALIASES, *custom}
        for call in _EXPECT.finditer(mask):
            closing = find_closing_bracket(mask, call.end() - 1, len(mask))
            matcher = _MATCHER.match(mask, closing + 1)
            if matcher and matcher[1] not in matchers:
                yield f"expect(…).{matcher[1]}"

    members = {"jest": MOCKING, "vi": MOCKING}
    if is_ours or not _OWN_EXPECT.search(mask):
        members["expect"] = {*real["expect"], *custom}
    for name in ("test", "it", "describe"):
        if not re.search(rf"{_FREE}{name}\s*(?:[=,:)}}\]]|of\b)", mask):  # Otherwise it is a variable.
            members[name] = MODIFIERS
    for owner, path in _MEMBER.findall(mask):
        if owner in members and not members[owner].issuperset(path.replace(".", " ").split()):
            yield owner + "".join(path.split())

    for item in ",".join(_IMPORTED.findall(tests)).split(","):
        words = item.replace(":", " ").split()
        is_unknown = words and words[0][0].islower() and words[0] not in {*GLOBALS, *AMBIGUOUS_GLOBALS, "type"}
        if is_unknown and re.search(rf"{_FREE}{words[-1]}\b", mask):
            yield words[0]

    yield from _OTHER_LACKING.findall(mask)
    yield from (f"spy on Array.prototype.{name}" for name in _SPY_ON_JEST.findall(tests))
