"""Recognise tests for Jest, Vitest and Mocha, and list the features they use that our jest.js and expect.js lack."""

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
"""Runner globals that could also be the name of the function that a task asks for."""

_NOT_A_MEMBER = r"(?<![\w$.])"
_EXPECT = re.compile(rf"{_NOT_A_MEMBER}expect\s*\(")
_OWN_EXPECT = re.compile(r"\b(?:function|const|let|var|import)\b[\w\s,{]{0,200}\bexpect\b(?!\s*\.)")
_JEST_USAGE = re.compile(
    rf"{_NOT_A_MEMBER}(?:(?:before|after)All\s*\(|(?:test|it|describe)\.(?:each|failing)\b|(?:jest|vi)\.\w)"
)
_MOCHA_USAGE = re.compile(
    rf"{_NOT_A_MEMBER}(?:x(?:it|describe)\(|it\(\s*,\s*(?:async\s*)?(?:function\s*\(\)|[\w ]*\(?done\b))"
)
_AMBIGUOUS_CALL = re.compile(
    rf"{_NOT_A_MEMBER}({'|'.join(AMBIGUOUS_GLOBALS)})(?:\.(?:only|skip))?\(\s*,\s*(?:async\s*)?(?:function\s*)?\((?:done)?\)"
)
"""A call of one of AMBIGUOUS_GLOBALS with a title and a body, in masked code, where the title is blank."""
_RUNNER_IMPORT = re.compile(rf"\{{([\w\s,:]*)\}}\s*(?:from\s*|=\s*require\()['\"](?:{'|'.join(JEST_MODULES)})['\"]")
_MATCHER = re.compile(r"(?:\s*\.\s*(?:not|resolves|rejects)\b)*\s*\.\s*(\w+)")
_MEMBER = re.compile(rf"{_NOT_A_MEMBER}(expect|jest|vi|test|it|describe)((?:\s*\.[a-z]\w*)+)")
_OTHER_UNSUPPORTED = re.compile(
    rf"\b(?:mockThrow(?:Once)?|mock\.settledResults|this\.(?:retries(?=\()|currentTest)|onTest(?:Finished|Failed))\b"
    rf"|{_NOT_A_MEMBER}(?:expectTypeOf|__dirname|__filename|jasmine(?=\.))"
)
_SPY_ON_JEST = re.compile(r"spyOn\(\s*Array\.prototype,\s*['\"](push|shift)\b")
"""A spy on an array method that Jest's mocks call themselves. In our harness they share it with the answer."""


def uses_jest(tests: str) -> bool:
    """Whether the tests are written for Jest, Vitest or Mocha, and not for Node's own runner."""
    mask = mask_literals(tests, "javascript")
    is_imported = re.search(rf"['\"](?:{'|'.join(JEST_MODULES)}|chai)['\"]", tests)
    is_mocha = "node:test" not in tests and (_MOCHA_USAGE.search(mask) or _AMBIGUOUS_CALL.search(mask))
    return bool(is_imported or is_mocha or _JEST_USAGE.search(mask) or uses_our_expect(tests))


def uses_vitest(tests: str) -> bool:
    return bool(re.search(rf"['\"]vitest['\"]|{_NOT_A_MEMBER}vi\.(?:fn|spyOn)\b", tests))


def uses_our_expect(tests: str) -> bool:
    """Whether the tests call an `expect` that they neither define nor take from an installed package."""
    mask = mask_literals(tests, "javascript")
    is_ours = not _OWN_EXPECT.search(mask) or re.search(r"['\"](?:@jest/globals|vitest|expect)['\"]", tests)
    return bool(_EXPECT.search(mask) and is_ours)


def list_globals(tests: str) -> set[str]:
    """Return the names that mean the runner's functions in these tests, whatever the answer defines."""
    return (GLOBALS - {"test", "it", "describe", "before", "after"}) | {
        *_AMBIGUOUS_CALL.findall(mask_literals(tests, "javascript"))
    }


def list_lacking(tests: str) -> Iterator[str]:
    """Yield the features of their runner that the tests use and our harness does not provide."""
    mask = mask_literals(_RUNNER_IMPORT.sub("", tests), "javascript")
    is_ours = uses_our_expect(tests)
    supported = json.loads(read_script("vendor/names.json"))
    custom = set(re.findall(rf"{_NOT_A_MEMBER}\w+", mask)) if "expect.extend" in mask else set()

    # Matchers, as in `expect(x).toBe`.
    if is_ours:
        matchers = {*supported["matchers"], *ALIASES, *custom}
        for call in _EXPECT.finditer(mask):
            closing = find_closing_bracket(mask, call.end() - 1, len(mask))
            matcher = _MATCHER.match(mask, closing + 1)
            if matcher and matcher[1] not in matchers:
                yield f"expect(…).{matcher[1]}"

    # Members, as in `jest.fn` and `test.each`.
    members = {"jest": MOCKING, "vi": MOCKING}
    if is_ours or not _OWN_EXPECT.search(mask):
        members["expect"] = {*supported["expect"], *custom}
    for name in ("test", "it", "describe"):
        if not re.search(rf"{_NOT_A_MEMBER}{name}\s*(?:[=,:)}}\]]|of\b)", mask):  # Otherwise it is a variable.
            members[name] = MODIFIERS
    for owner, path in _MEMBER.findall(mask):
        if owner in members and not members[owner].issuperset(path.replace(".", " ").split()):
            yield owner + "".join(path.split())

    # Names imported from the runner's module.
    for item in ",".join(_RUNNER_IMPORT.findall(tests)).split(","):
        words = item.replace(":", " ").split()
        if not words:
            continue
        imported_name = words[0]
        local_name = words[-1]
        is_unknown = imported_name[0].islower() and imported_name not in {*GLOBALS, *AMBIGUOUS_GLOBALS, "type"}
        if is_unknown and re.search(rf"{_NOT_A_MEMBER}{local_name}\b", mask):
            yield imported_name

    yield from _OTHER_UNSUPPORTED.findall(mask)
    yield from (f"spy on Array.prototype.{name}" for name in _SPY_ON_JEST.findall(tests))
