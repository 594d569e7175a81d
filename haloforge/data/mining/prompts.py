"""Writes a mined task's prompt: the function, and as much of its context as fits into the token budget."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import takewhile
from textwrap import dedent, indent
from typing import NamedTuple

from haloforge.data.mining.kinds import Candidate
from haloforge.data.mining.syntax import Declaration, Function, SourceFile
from haloforge.judge.answers.lexing import find_closing_bracket, find_identifiers, mask_literals
from haloforge.judge.languages import MINED, get_title

CHARACTERS_PER_TOKEN = 3
"""A low estimate, so that the budget holds for the tokenizers of small models too."""
MAX_TEST_LINES = 24
FUNCTION_SHARE = 0.7
"""The largest share of the budget that the function may take."""
MIN_REJECTING_TESTS = 2
"""A prompt may show a test's expected values only if at least this many tests notice a wrong answer."""
MAX_OWNERS = 2
"""If more types than this have a field of the same name, the prompt shows none of them."""
_FIELD = re.compile(r"^[ \t]+(?:pub\S* |readonly )?(\w+)\??[: \t]", re.M)
"""Captures the name at the start of an indented line, which in a type's declaration is a field."""
_ASSIGNED_ATTRIBUTE = re.compile(r"\b(?:self|this)\.(#?\w+)(?::.*)? = ")
_COMMENT_OR_ATTRIBUTE = re.compile(r"\s*(?://|#\[|/\*\*|\*(?:[ /]|$))")


class _Declared(NamedTuple):
    """A declaration, and the file that has it."""

    path: str
    declaration: Declaration


class _TestSource(NamedTuple):
    owners: list[str]
    """The names of what encloses the test, such as its class."""
    text: str


class Context:
    """What the source files of a part declare and call, and the texts of its tests."""

    def __init__(self, project: str, language: str, tokens: int) -> None:
        self._project = project
        self._language = language
        self._budget = tokens * CHARACTERS_PER_TOKEN
        self._comment = "#" if language == "python" else "//"

        self._declared: dict[str, list[_Declared]] = defaultdict(list)
        """Maps a name to its declarations and imports."""
        self._calls: dict[str, tuple[Function, str]] = {}
        """Maps a function's name to the first function that calls it, and the line of that call."""
        self._attributes: dict[tuple[str, tuple[str, ...]], dict[str, None]] = defaultdict(dict)
        """Maps a class's path and scopes to the attributes that its methods assign, in order."""
        self._owners: dict[str, list[_Declared]] = defaultdict(list)
        """Maps a field's name to the types that declare or assign it."""

        self._tests: dict[str, list[_TestSource]] = defaultdict(list)
        """Maps a name to the tests of that name."""
        self._test_calls: dict[str, list[str]] = {}
        """Maps a path to the source of its tests that are written as calls, such as `it("adds", …)`."""

    def add_source(self, file: SourceFile, functions: Sequence[Function]) -> None:
        for declaration in file.list_declarations():
            declared = _Declared(file.path, declaration)
            for name in declaration.names:
                self._declared[name].append(declared)
            for name in set(_FIELD.findall(declaration.text)):
                self._owners[name].append(declared)

        for function in functions:
            body = file.read_lines(function.body)
            self._attributes[file.path, function.scopes] |= dict.fromkeys(_ASSIGNED_ATTRIBUTE.findall(body))
            self._add_calls(function, body)

        classes = dict.fromkeys(function.scopes for function in functions if function.scopes)
        for scopes in classes:
            declared = _Declared(file.path, self._declare_attributes(file.path, scopes))
            for name in self._attributes[file.path, scopes]:
                self._owners[name].append(declared)

    def _add_calls(self, caller: Function, body: str) -> None:
        """Note the calls that fit on one line, since only those can be shown alone."""
        for line in body.split("\n"):
            is_complete = line.count("(") == line.count(")")
            if not is_complete or line.lstrip().startswith((self._comment, "def ", ">>>")):
                continue
            for name in re.findall(r"(\w+)\(", line):
                if name != caller.own_name:
                    self._calls.setdefault(name, (caller, line.strip()))

    def _declare_attributes(self, path: str, scopes: tuple[str, ...]) -> Declaration:
        names = ", ".join(self._attributes[path, scopes])
        return Declaration(frozenset(), f"{self._comment} attributes: {names}", scopes)

    def add_tests(self, file: SourceFile) -> None:
        for name, owners, text in file.list_tests():
            self._tests[name].append(_TestSource(owners, _shorten_test(text)))

        texts = [_shorten_test(text) for text in file.list_test_calls()]
        if texts:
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
        rejections: int = MIN_REJECTING_TESTS,
        rejecting: Sequence[str] = (),
    ) -> str:
        """Return the prompt, or "" if not even the place fits the budget.

        Args:
            tests: the ids of some tests that run the place.
            bug: the code of the planted bug.
            failure: the failure message of the first test.
            rejections: how many tests reject a wrong answer, besides the function's doctest. One must stay hidden.
            rejecting: the names of those tests, if `tests` are whole files.
        """
        function = candidate.function
        request = self._write_request(file, candidate)
        shows_expected = rejections >= MIN_REJECTING_TESTS

        # A prompt with a failure shows only the test that failed.
        example_tests = tests[:1] if failure else tests
        example_names = rejecting[:1] if failure else rejecting
        test_texts = self._list_test_texts(function, example_tests, failure)
        if not test_texts:
            test_texts = self._find_tests_by_title(tests, example_names)

        failure_note = ""
        if failure:
            failure_note = f"A test fails:\n\n{fence_code('', failure)}" if shows_expected else "A test fails."

        room = FUNCTION_SHARE * (self._budget - len(request) - len(failure_note))
        function_text = self._show_function(file, candidate, bug, room, rejections)
        if not function_text:
            return ""

        def assemble(extras: Sequence[Declaration | str]) -> str:
            declarations = [extra for extra in extras if isinstance(extra, Declaration)]
            uses = [extra for extra in extras if isinstance(extra, str)]
            code = self._arrange(declarations, Declaration(frozenset(), function_text, function.scopes))
            return "\n\n".join(filter(None, [fence_code(self._language, code), *uses, failure_note, request]))

        # Fill the budget greedily, with the most useful context first.
        offered: list[Declaration | str] = [
            *self._list_declarations(file, function, candidate.lines),
            *self._list_uses(function, test_texts, shows_expected),
            *self._list_declarations(file, function, (function.first, function.body[1])),
        ]
        taken: list[Declaration | str] = []
        for extra in dict.fromkeys(offered):
            if len(assemble([*taken, extra])) <= self._budget:
                taken.append(extra)

        prompt = assemble(taken)
        return prompt if len(prompt) <= self._budget else ""

    def write_prefill(
        self, file: SourceFile, candidate: Candidate, bug: str = "", rejections: int = MIN_REJECTING_TESTS
    ) -> str:
        """Return the start of the answer, which reveals nothing beyond the prompt."""
        room = FUNCTION_SHARE * (self._budget - len(self._write_request(file, candidate)))
        head = self._show_function(file, candidate, bug, room, rejections).split("\n")
        if candidate.kind.mark:
            mark = f"{self._comment} {candidate.kind.mark}"
            head = list(takewhile(lambda line: not line.endswith(mark), head))
        if any("```" in line for line in (*head, bug)):
            return ""  # it would close the prefill's fence

        non_blank_lines = [line.strip() for line in head if line.strip(" \t\"'")]
        first, last = candidate.lines
        return candidate.kind.prefill.format(
            fence=f"```{self._language}",
            head="\n".join(head).rstrip(),
            before=non_blank_lines[-1] if non_blank_lines else candidate.function.own_name,
            unit="line" if first == last else "code",
            bug=" ".join(bug.split()),
        )

    def _write_request(self, file: SourceFile, candidate: Candidate) -> str:
        return candidate.kind.request.format(
            project=self._project, function=candidate.function.name, path=file.path, language=get_title(self._language)
        )

    def _show_function(self, file: SourceFile, candidate: Candidate, bug: str, room: float, rejections: int) -> str:
        """Return the function with the place marked. To fit, cut the docstring's end first, then distant lines."""
        function = candidate.function
        body_start, body_end = function.body
        start, end = candidate.lines
        indentation = file.read_indentation(start)

        head = self._read_head(file, function)
        if not rejections:
            head = _drop_doctest_outputs(head)
        before = file.lines[body_start - 1 : start - 1]
        after = file.lines[end:body_end]

        place = []
        closing_brace = []
        if candidate.kind.mark:
            mark = f"{self._comment} {candidate.kind.mark}"
            place = [f"{line}  {mark}" for line in bug.split("\n")] if bug else [indentation + mark]
            if self._language != "python":
                closing_brace = [file.lines[body_end]]

        shown_lines = (*head, *before, *place, *after, *closing_brace)
        excess = sum(len(line) + 1 for line in shown_lines) - room

        # The first lines of the documentation stay, and so does the line that closes it.
        masked_head = mask_literals("\n".join(head), self._language).split("\n")
        doc_lines = [index for index, line in enumerate(masked_head) if not line.strip()]
        for index in reversed(doc_lines[4:-1]):
            if excess > 0:
                excess -= len(head.pop(index)) + 1

        # About twice as many lines stay before the place as after it.
        is_start_cut = False
        is_end_cut = False
        while excess > 0 and (before or after):
            if len(before) > 2 * len(after):
                dropped = before.pop(0)
                is_start_cut = True
            else:
                dropped = after.pop()
                is_end_cut = True
            excess -= len(dropped) + 1
        if excess > 0:
            return ""

        ellipsis = f"{indentation}{self._comment} ..."
        if is_start_cut:
            before.insert(0, ellipsis)
        if is_end_cut:
            after.append(ellipsis)
        return dedent("\n".join([*head, *before, *place, *after, *closing_brace]))

    def _read_head(self, file: SourceFile, function: Function) -> list[str]:
        """Return the lines before the body. Outside Python, they begin with the comments and attributes above."""
        top = function.first
        while self._language != "python" and top > 1 and _COMMENT_OR_ATTRIBUTE.match(file.lines[top - 2]):
            top -= 1
        return file.lines[top - 1 : function.body[0] - 1]

    def _list_declarations(self, file: SourceFile, function: Function, lines: tuple[int, int]) -> Iterator[Declaration]:
        """Yield context for these lines: each name's nearest declaration, field owners, and the method's class."""
        mask = mask_literals(file.read_lines(lines), self._language)
        used = find_identifiers(file.read_lines(function.body))
        members = set(re.findall(r"(?:\.#?|::)(\w+)", mask))

        # In Python, the method's class is shown around it. In other languages, its type is a separate declaration.
        own_types = set(function.name.split(".")[:-1])
        names = find_identifiers(mask)
        names = names - own_types if self._language == "python" else names | own_types

        for name in sorted(names - {"_", "self", function.own_name}):
            is_member = name in members
            imports = [declared for declared in self._list_meanings(name, is_member) if declared.declaration.is_import]
            if imports and re.search(rf"(?<![\w.]){name}\b", mask):
                yield from _select_in_file(imports, file)
            if definition := self._find_definition(file, function, name, is_member):
                yield definition.shorten(used)

        fields_of_others = set(re.findall(r"(?<!\bself)(?<!\bthis)\.(\w+)", mask))
        for name in sorted(fields_of_others):
            owners = self._owners.get(name, [])
            nearest = _select_in_file(owners, file) or [owner.declaration for owner in owners]
            if len(nearest) <= MAX_OWNERS:
                yield from (owner.shorten(used) for owner in nearest)

        yield from self._describe_own_class(file, function)

    def _list_meanings(self, name: str, is_member: bool) -> list[_Declared]:
        """Return the declarations that a name may refer to: those of members only if it is used as one."""
        meanings = self._declared.get(name, [])
        if is_member:
            return meanings
        return [declared for declared in meanings if not declared.declaration.is_member]

    def _find_definition(self, file: SourceFile, function: Function, name: str, is_member: bool) -> Declaration | None:
        """Return the last definition of a name in the function's file and scope, or else the project's only one."""
        definitions = [
            declared for declared in self._list_meanings(name, is_member) if not declared.declaration.is_import
        ]
        in_scope = [local for local in _select_in_file(definitions, file) if local.scopes in ((), function.scopes)]
        if in_scope:
            return in_scope[-1]

        # A Python file can use another file's name only through an import, or as a member.
        is_named_in_file = any(declared.path == file.path for declared in self._declared.get(name, ()))
        is_visible = is_named_in_file or is_member or self._language != "python"
        return definitions[0].declaration if len(definitions) == 1 and is_visible else None

    def _describe_own_class(self, file: SourceFile, function: Function) -> Iterator[Declaration]:
        """Yield the attributes and the constructor of a method's class."""
        constructor = MINED[self._language].constructor
        if not constructor or not function.scopes:
            return

        if self._attributes.get((file.path, function.scopes)):
            yield self._declare_attributes(file.path, function.scopes)
        if function.own_name != constructor:
            constructors = _select_in_file(self._declared.get(constructor, []), file)
            yield from (declaration for declaration in constructors if declaration.scopes == function.scopes)

    def _list_test_texts(self, function: Function, tests: Sequence[str], failure: str) -> list[str]:
        """Return the tests' source. Given a `failure` message, take from a test file only the tests that it names."""
        texts = []
        for test in tests:
            naming_tests = self.list_naming_tests(test, function)
            if failure:
                naming_tests = [text for text in naming_tests if _find_title(text) in failure]
            texts += naming_tests

            # If several tests have this name, take the one whose file and classes match most of the test's id.
            without_parameters = test.partition("[")[0]
            *words, name = re.findall(r"\w+", without_parameters)
            sources = self._tests.get(name, [])
            if len(sources) > 1:
                sources = [source for source in sources if set(source.owners) <= set(words)]
            if sources:
                texts.append(max(sources, key=lambda source: len("".join(source.owners))).text)
        return texts

    def _find_tests_by_title(self, paths: Sequence[str], names: Sequence[str]) -> list[str]:
        """Return the source of the tests in these files whose title ends one of the names."""
        texts = [text for path in paths for text in self._test_calls.get(path, ())]
        return [text for text in texts if any(name.endswith(_find_title(text)) for name in names)]

    def _list_uses(self, function: Function, texts: list[str], shows_expected: bool) -> Iterator[str]:
        """Yield usage examples: a test or only its call, and another caller if no test names the function."""
        examples = [text for text in texts if re.search(rf"\b{re.escape(function.public_name)}\b", text)]
        if not shows_expected:
            calls = [_find_call(text, function.public_name, self._language) for text in examples]
            examples = [call for call in calls if call]
            if examples:
                yield f"A test calls it:\n\n{fence_code(self._language, examples[0])}"
        elif texts:
            shortest = min(examples or texts, key=len)
            yield f"A test that runs it:\n\n{fence_code(self._language, shortest)}"

        name = function.own_name
        if examples or name not in self._calls:
            return

        # Calls are matched by name alone, so with two definitions the call could be to the other one.
        definitions = [declared for declared in self._declared[name] if not declared.declaration.is_import]
        if len(definitions) == 1:
            caller, line = self._calls[name]
            yield f"`{caller.name}` calls it:\n\n{fence_code(self._language, line)}"

    def _arrange(self, declarations: Sequence[Declaration], function: Declaration) -> str:
        """Lay out the code with imports first, each class once, and the function last."""
        by_scope: dict[tuple[str, ...], list[str]] = {(): []}
        for declaration in sorted(declarations, key=lambda declaration: not declaration.is_import):
            by_scope.setdefault(declaration.scopes, []).append(declaration.text)

        # Taking the function's scope out and putting it back moves it to the end.
        neighbours = by_scope.pop(function.scopes, [])
        by_scope[function.scopes] = [*neighbours, "", function.text] if neighbours else [function.text]

        pieces = []
        for scopes, texts in by_scope.items():
            text = "\n".join(texts)
            for head in reversed(scopes):
                inner = indent(text, "\t" if "\n\t" in text else "    ")
                text = f"{head}\n{inner}" if self._language == "python" else f"{head} {{\n{inner}\n}}"
            pieces.append(text)
        return "\n\n".join(filter(None, pieces))


def _select_in_file(declared: Sequence[_Declared], file: SourceFile) -> list[Declaration]:
    return [declaration for path, declaration in declared if path == file.path]


def _find_title(test: str) -> str:
    """Return the title of a test that a call defines, such as `it("adds", …)`."""
    title = re.search(r"""(["'`])(.+?)\1""", test)
    return title[2] if title else test


def _find_call(test: str, name: str, language: str) -> str:
    """Return the first call of a function in a test's body, with its arguments; "" if there is none."""
    mask = mask_literals(test, language)
    body_start = mask.find("\n") + 1
    call = re.compile(rf"(?:[\w$]+(?:\.|::))*(?<![\w$]){re.escape(name)}\(").search(mask, body_start)
    if call is None:
        return ""

    end = find_closing_bracket(mask, call.end() - 1, len(mask))
    return "" if end == len(mask) else test[call.start() : end + 1]


def _drop_doctest_outputs(head: list[str]) -> list[str]:
    kept = []
    is_example = False
    for line in head:
        is_input = line.lstrip().startswith((">>> ", "... "))
        is_example = is_input or (is_example and bool(line.strip()))
        if is_input or not is_example:
            kept.append(line)
        elif closing := re.fullmatch(r"(?P<margin>\s*).*(?P<quotes>\"{3}|'{3})\s*", line):
            kept.append(closing["margin"] + closing["quotes"])  # the docstring ends on an output's line
    return kept


def _shorten_test(text: str) -> str:
    lines = text.split("\n")
    if len(lines) <= MAX_TEST_LINES:
        return text
    return "\n".join([*lines[:MAX_TEST_LINES], "    ..."])


def fence_code(language: str, code: str) -> str:
    """Wrap code in a fence that is longer than any inside it."""
    longest_inside = max(map(len, re.findall("`{3,}", code)), default=0)
    marks = "`" * max(3, longest_inside + 1)
    return f"{marks}{language}\n{code}\n{marks}"
