"""The prompt of a task: the function, and as much of what a programmer would look at as a budget of tokens allows."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from textwrap import dedent, indent
from typing import Any

from haloforge.data.mining.kinds import Candidate
from haloforge.data.mining.syntax import Declaration, Function, SourceFile
from haloforge.judge.answers.lexing import find_closing_bracket, find_identifiers, mask_literals
from haloforge.judge.languages import MINED, get_title

CHARACTERS_PER_TOKEN = 3
"""A low estimate, so that the budget holds for the tokenizers of small models too."""
MAX_TEST_LINES = 24
FUNCTION_SHARE = 0.7
"""The largest share of the budget that the function may take."""
ENOUGH_JUDGES = 2
"""If so many tests notice a wrong answer, a prompt may show one of them."""
MAX_OWNERS = 2
"""If more types have a field of one name, the prompt shows none of them."""
_FIELD = re.compile(r"^[ \t]+(?:pub\S* |readonly )?(\w+)\??[: \t]", re.M)
_ASSIGNED_ATTRIBUTE = re.compile(r"\b(?:self|this)\.(#?\w+)(?::.*)? = ")
_COMMENT_OR_ATTRIBUTE = re.compile(r"\s*(?://|#\[|/\*\*|\*(?:[ /]|$))")


class Context:
    """What the source files of a part declare and call, and the texts of its tests."""

    def __init__(self, project: str, language: str, tokens: int) -> None:
        self._project = project
        self._language = language
        self._budget = tokens * CHARACTERS_PER_TOKEN
        self._comment = "#" if language == "python" else "//"
        self._declared: dict[str, list[tuple[str, Declaration]]] = defaultdict(list)
        self._tests: dict[str, list[tuple[list[str], str]]] = defaultdict(list)
        self._test_calls: dict[str, list[str]] = {}
        """Path → its tests, where these are calls and a whole file is run as one."""
        self._calls: dict[str, tuple[Function, str]] = {}
        self._attributes: dict[tuple[str, tuple[str, ...]], dict[str, None]] = defaultdict(dict)
        self._owners: dict[str, list[tuple[str, Declaration]]] = defaultdict(list)
        """The name of a field → the types that declare or assign it, with their files."""

    def add_source(self, file: SourceFile, functions: Sequence[Function]) -> None:
        for declaration in file.list_declarations():
            for name in declaration.names:
                self._declared[name].append((file.path, declaration))
            for name in set(_FIELD.findall(declaration.text)):
                self._owners[name].append((file.path, declaration))
        for function in functions:
            body = file.read_lines(function.body)
            self._attributes[file.path, function.scopes] |= dict.fromkeys(_ASSIGNED_ATTRIBUTE.findall(body))
            for line in body.split("\n"):
                for name in re.findall(r"(\w+)\(", line) if line.count("(") == line.count(")") else ():
                    if name != function.own_name and not line.lstrip().startswith((self._comment, "def ", ">>>")):
                        self._calls.setdefault(name, (function, line.strip()))
        for scopes in dict.fromkeys(function.scopes for function in functions if function.scopes):
            for name in self._attributes[file.path, scopes]:
                self._owners[name].append((file.path, self._declare_attributes(file.path, scopes)))

    def _declare_attributes(self, path: str, scopes: tuple[str, ...]) -> Declaration:
        names = ", ".join(self._attributes[path, scopes])
        return Declaration(frozenset(), f"{self._comment} attributes: {names}", scopes)

    def add_tests(self, file: SourceFile) -> None:
        for name, owners, text in file.list_tests():
            self._tests[name].append((owners, _shorten_test(text)))
        if texts := list(map(_shorten_test, file.list_test_calls())):
            self._test_calls[file.path] = texts

    def list_naming_tests(self, test: str, function: Function) -> list[str]:
        """Return the source of each test in the file `test` that names the function."""
        name = re.compile(rf"(?<![\w$]){re.escape(function.public_name)}(?![\w$])")
        return [text for text in self._test_calls.get(test, ()) if name.search(text)]

    def write_prompt(
        self,
        file: SourceFile,
        candidate: Candidate,
        tests: Sequence[str],
        bug: str = "",
        failure: str = "",
        judges: int = ENOUGH_JUDGES,
        noticing: Sequence[str] = (),
    ) -> str:
        """Return the prompt, or "" if not even the place fits the budget.

        Args:
            tests: the ids of some tests that run the place.
            bug, failure: the planted bug's code, and the first test's failure message.
            judges: how many tests notice a wrong answer, besides the function's doctest. One must stay unseen.
            noticing: the names of such tests, where `tests` are whole files.
        """
        function = candidate.function
        request = self._write_request(file, candidate)
        texts = self._list_test_texts(function, tests[:1] if failure else tests, failure) or [
            text
            for test in tests
            for text in self._test_calls.get(test, ())
            if any(name.endswith(_find_title(text)) for name in (noticing[:1] if failure else noticing))
        ]
        shows_expected = judges >= ENOUGH_JUDGES
        if failure:
            failure = f"A test fails:\n\n{fence_code('', failure)}" if shows_expected else "A test fails."
        room = FUNCTION_SHARE * (self._budget - len(request) - len(failure))
        shown = self._show_function(file, candidate, bug, room, judges)
        if not shown:
            return ""

        def join(declarations: Sequence[Declaration], uses: Sequence[str]) -> str:
            code = self._arrange(declarations, Declaration(frozenset(), shown, function.scopes))
            return "\n\n".join(filter(None, [fence_code(self._language, code), *uses, failure, request]))

        declarations: list[Declaration] = []
        uses: list[str] = []
        near = list(self._list_declarations(file, function, candidate.lines))
        far = list(self._list_declarations(file, function, (function.first, function.body[1])))
        for more in dict.fromkeys([*near, *self._list_uses(function, texts, shows_expected), *far]):
            chosen: list[Any] = uses if isinstance(more, str) else declarations
            chosen.append(more)
            if len(join(declarations, uses)) > self._budget:
                chosen.pop()
        text = join(declarations, uses)
        return text if len(text) <= self._budget else ""

    def write_prefill(self, file: SourceFile, candidate: Candidate, bug: str = "", judges: int = ENOUGH_JUDGES) -> str:
        """Return the start of the answer, which reveals nothing beyond the prompt."""
        function = candidate.function
        mark = f"{self._comment} {candidate.kind.mark}"
        room = FUNCTION_SHARE * (self._budget - len(self._write_request(file, candidate)))
        rows = self._show_function(file, candidate, bug, room, judges).split("\n")
        head = list(takewhile(lambda row: not (candidate.kind.mark and row.endswith(mark)), rows))
        if any("```" in row for row in (*head, bug)):
            return ""
        before = next((row.strip() for row in reversed(head) if row.strip(" \t\"'")), function.own_name)
        return candidate.kind.prefill.format(
            fence=f"```{self._language}",
            head="\n".join(head).rstrip(),
            before=before,
            unit="line" if candidate.lines[0] == candidate.lines[1] else "code",
            bug=" ".join(bug.split()),
        )

    def _write_request(self, file: SourceFile, candidate: Candidate) -> str:
        return candidate.kind.request.format(
            project=self._project, function=candidate.function.name, path=file.path, language=get_title(self._language)
        )

    def _show_function(self, file: SourceFile, candidate: Candidate, bug: str, room: float, judges: int) -> str:
        """Return the function with the place marked. To fit, cut the docstring's end first, then distant lines."""
        function, (start, end) = candidate.function, candidate.lines
        top = function.first
        while self._language != "python" and top > 1 and _COMMENT_OR_ATTRIBUTE.match(file.lines[top - 2]):
            top -= 1
        head = file.lines[top - 1 : function.body[0] - 1]
        head = head if judges else _drop_doctest_outputs(head)
        before = file.lines[function.body[0] - 1 : start - 1]
        after = file.lines[end : function.body[1]]
        margin = file.read_indentation(start)
        mark = f"{self._comment} {candidate.kind.mark}"
        place = [f"{row}  {mark}" for row in bug.split("\n")] if bug else [margin + mark]
        close = [] if self._language == "python" else [file.lines[function.body[1]]]
        place, close = (place, close) if candidate.kind.mark else ([], [])
        masked_head = mask_literals("\n".join(head), self._language).split("\n")
        prose = [at for at, row in enumerate(masked_head) if not row.strip()]
        excess = sum(len(row) + 1 for row in (*head, *before, *place, *after, *close)) - room
        for at in reversed(prose[4:-1]):
            excess -= len(head.pop(at)) + 1 if excess > 0 else 0
        cut_before = cut_after = False
        while excess > 0 and (before or after):
            if len(before) > 2 * len(after):
                excess = excess - len(before.pop(0)) - 1
                cut_before = True
            else:
                excess = excess - len(after.pop()) - 1
                cut_after = True
        dots = [f"{margin}{self._comment} ..."]
        rows = [*head, *dots * cut_before, *before, *place, *after, *dots * cut_after, *close]
        return dedent("\n".join(rows)) if excess <= 0 else ""

    def _list_declarations(self, file: SourceFile, function: Function, lines: tuple[int, int]) -> Iterator[Declaration]:
        """Yield the nearest declaration of each name in these lines, the owners of fields, and the own class."""
        mask = mask_literals(file.read_lines(lines), self._language)
        members, owners = set(re.findall(r"(?:\.#?|::)(\w+)", mask)), set(function.name.split(".")[:-1])
        used = find_identifiers(file.read_lines(function.body))
        names = find_identifiers(mask) - owners if self._language == "python" else find_identifiers(mask) | owners
        for name in sorted(names - {"_", "self", function.own_name}):
            known = [one for one in self._declared.get(name, ()) if not one[1].is_member or name in members]
            imports = [one for path, one in known if one.is_import and path == file.path]
            if imports and re.search(rf"(?<![\w.]){name}\b", mask):
                yield from imports
            known = [(path, one) for path, one in known if not one.is_import]
            own = [one for path, one in known if path == file.path and one.scopes in ((), function.scopes)]
            is_in_file = any(path == file.path for path, _ in self._declared.get(name, ()))
            if own or (len(known) == 1 and (is_in_file or self._language != "python" or name in members)):
                yield (own[-1] if own else known[0][1]).shorten(used)
        for name in sorted(set(re.findall(r"(?<!\bself)(?<!\bthis)\.(\w+)", mask))):
            types = self._owners.get(name, [])
            nearest = [one for path, one in types if path == file.path] or [one for _, one in types]
            yield from (one.shorten(used) for one in nearest if len(nearest) <= MAX_OWNERS)
        if (constructor := MINED[self._language].constructor) and function.scopes:
            if self._attributes.get((file.path, function.scopes)):
                yield self._declare_attributes(file.path, function.scopes)
            inits = [one for path, one in self._declared.get(constructor, ()) if path == file.path]
            yield from (one for one in inits if one.scopes == function.scopes and function.own_name != constructor)

    def _list_test_texts(self, function: Function, tests: Sequence[str], failure: str) -> list[str]:
        """Return the tests' source. Given a `failure` message, take from a test file only the tests that it names."""
        texts = []
        for test in tests:
            naming = self.list_naming_tests(test, function)
            texts += [text for text in naming if not failure or _find_title(text) in failure]
            *words, name = re.findall(r"\w+", test.partition("[")[0])
            known = self._tests.get(name, [])
            fitting = [(owners, text) for owners, text in known if len(known) == 1 or set(owners) <= set(words)]
            texts += [max(fitting, key=lambda one: len("".join(one[0])))[1]] if fitting else []
        return texts

    def _list_uses(self, function: Function, texts: list[str], shows_expected: bool) -> Iterator[str]:
        """Yield usage examples: a test or only its call, and another caller if no test names the function."""
        name = function.own_name
        naming = [text for text in texts if re.search(rf"\b{re.escape(function.public_name)}\b", text)]
        if not shows_expected:
            naming = list(filter(None, (_find_call(text, function.public_name, self._language) for text in naming)))
            yield from (f"A test calls it:\n\n{fence_code(self._language, call)}" for call in naming[:1])
        elif texts:
            yield f"A test that runs it:\n\n{fence_code(self._language, min(naming or texts, key=len))}"
        if not naming and name in self._calls and sum(not one.is_import for _, one in self._declared[name]) == 1:
            caller, line = self._calls[name]
            yield f"`{caller.name}` calls it:\n\n{fence_code(self._language, line)}"

    def _arrange(self, declarations: Sequence[Declaration], function: Declaration) -> str:
        """Lay out the code with imports first, each class once, and the function last."""
        by_scope: dict[tuple[str, ...], list[str]] = {(): []}
        for one in sorted(declarations, key=lambda one: not one.is_import):
            by_scope.setdefault(one.scopes, []).append(one.text)
        own = by_scope.pop(function.scopes, [])
        by_scope[function.scopes] = [*own, *[""] * bool(own), function.text]
        pieces = []
        for scopes, texts in by_scope.items():
            text = "\n".join(texts)
            for head in reversed(scopes):
                inner = indent(text, "\t" if "\n\t" in text else "    ")
                text = f"{head}\n{inner}" if self._language == "python" else f"{head} {{\n{inner}\n}}"
            pieces.append(text)
        return "\n\n".join(filter(None, pieces))


def _find_title(test: str) -> str:
    """Return the title of a test that a call defines, such as `it("adds", …)`."""
    title = re.search(r"""(["'`])(.+?)\1""", test)
    return title[2] if title else test


def _find_call(test: str, name: str, language: str) -> str:
    """Return the first call of a function in a test's body, with its arguments; "" if there is none."""
    mask = mask_literals(test, language)
    call = re.compile(rf"(?:[\w$]+(?:\.|::))*(?<![\w$]){re.escape(name)}\(").search(mask, mask.find("\n") + 1)
    if call is None or (end := find_closing_bracket(mask, call.end() - 1, len(mask))) == len(mask):
        return ""
    return test[call.start() : end + 1]


def _drop_doctest_outputs(head: list[str]) -> list[str]:
    kept = []
    is_example = False
    for row in head:
        is_input = row.lstrip().startswith((">>> ", "... "))
        is_example = is_input or (is_example and bool(row.strip()))
        if is_input or not is_example:
            kept.append(row)
        elif end := re.fullmatch(r"(\s*).*(\"{3}|'{3})\s*", row):
            kept.append(end[1] + end[2])
    return kept


def _shorten_test(text: str) -> str:
    rows = text.split("\n")
    return "\n".join(rows[:MAX_TEST_LINES] + ["    ..."] * (len(rows) > MAX_TEST_LINES))


def fence_code(language: str, code: str) -> str:
    """Wrap code in a fence that is longer than any inside it."""
    marks = "`" * max([3, *(len(run) + 1 for run in re.findall("`{3,}", code))])
    return f"{marks}{language}\n{code}\n{marks}"
