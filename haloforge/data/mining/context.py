"""Indexes a project's source and tests, to find the declarations, callers and tests that a prompt may show."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from haloforge.data.mining.syntax import Declaration, Function, SourceFile
from haloforge.judge.api.answers import MINED, find_identifiers, mask_literals

MAX_TEST_LINES = 24
MAX_TYPES_PER_FIELD = 2
"""If more types than this have a field of the same name, the prompt shows none of them."""
_FIELD = re.compile(r"^[ \t]+(?:pub\S* |readonly )?(\w+)\??[: \t]", re.M)
"""Captures the name at the start of an indented line, which in a type's declaration is a field."""
_ASSIGNED_ATTRIBUTE = re.compile(r"\b(?:self|this)\.(#?\w+)(?::.*)? = ")


class _Declared(NamedTuple):
    """A declaration, and the file that has it."""

    path: str
    declaration: Declaration


class _TestFunction(NamedTuple):
    scope_names: list[str]
    """The names of its file and of what encloses it there, such as its class."""
    text: str


class Context:
    """What the source files of a part declare and call, and the texts of its tests."""

    def __init__(self, language: str) -> None:
        self.language = language
        self.comment = "#" if language == "python" else "//"

        self._declared: dict[str, list[_Declared]] = defaultdict(list)
        """Maps a name to its declarations and imports."""
        self._calls: dict[str, tuple[Function, str]] = {}
        """Maps a function's name to the first function that calls it, and the line of that call."""
        self._attributes: dict[tuple[str, tuple[str, ...]], dict[str, None]] = defaultdict(dict)
        """Maps a class's path and scopes to the attributes that its methods assign, in order."""
        self._types_by_field: dict[str, list[_Declared]] = defaultdict(list)
        """Maps a field's name to the types that declare or assign it."""

        self._test_functions: dict[str, list[_TestFunction]] = defaultdict(list)
        """Maps a name to the test functions of that name."""
        self._test_calls: dict[str, list[str]] = {}
        """Maps a path to the source of its tests that are written as calls, such as `it("adds", …)`."""

    def add_source(self, file: SourceFile, functions: Sequence[Function]) -> None:
        for declaration in file.list_declarations():
            declared = _Declared(file.path, declaration)
            for name in declaration.names:
                self._declared[name].append(declared)
            for name in set(_FIELD.findall(declaration.text)):
                self._types_by_field[name].append(declared)

        for function in functions:
            body = file.read_lines(function.body)
            self._attributes[file.path, function.scopes] |= dict.fromkeys(_ASSIGNED_ATTRIBUTE.findall(body))
            self._add_calls(function, body)

        classes = dict.fromkeys(function.scopes for function in functions if function.scopes)
        for scopes in classes:
            declared = _Declared(file.path, self._declare_attributes(file.path, scopes))
            for name in self._attributes[file.path, scopes]:
                self._types_by_field[name].append(declared)

    def _add_calls(self, caller: Function, body: str) -> None:
        """Note the calls that fit on one line, since only those can be shown alone."""
        for line in body.split("\n"):
            is_complete = line.count("(") == line.count(")")
            if not is_complete or line.lstrip().startswith((self.comment, "def ", ">>>")):
                continue
            for name in re.findall(r"(\w+)\(", line):
                if name != caller.own_name:
                    self._calls.setdefault(name, (caller, line.strip()))

    def _declare_attributes(self, path: str, scopes: tuple[str, ...]) -> Declaration:
        names = ", ".join(self._attributes[path, scopes])
        return Declaration(frozenset(), f"{self.comment} attributes: {names}", scopes)

    def add_tests(self, file: SourceFile) -> None:
        for name, scope_names, text in file.list_tests():
            self._test_functions[name].append(_TestFunction(scope_names, _shorten_test(text)))

        texts = [_shorten_test(text) for text in file.list_test_calls()]
        if texts:
            self._test_calls[file.path] = texts

    def list_tests_mentioning(self, path: str, function: Function) -> list[str]:
        """Return the source of each test in this file that mentions the function."""
        name = re.compile(rf"(?<![\w$]){re.escape(function.public_name)}(?![\w$])")
        return [text for text in self._test_calls.get(path, ()) if name.search(text)]

    def list_declarations(self, file: SourceFile, function: Function, lines: tuple[int, int]) -> Iterator[Declaration]:
        """Yield context for these lines: the nearest declaration of each name and field, and the method's class."""
        mask = mask_literals(file.read_lines(lines), self.language)
        used = find_identifiers(file.read_lines(function.body))
        members = set(re.findall(r"(?:\.#?|::)(\w+)", mask))

        # In Python, the method's class is shown around it. In other languages, its type is a separate declaration.
        own_types = set(function.name.split(".")[:-1])
        names = find_identifiers(mask)
        names = names - own_types if self.language == "python" else names | own_types

        for name in sorted(names - {"_", "self", function.own_name}):
            is_member = name in members
            imports = [declared for declared in self._list_meanings(name, is_member) if declared.declaration.is_import]
            if imports and re.search(rf"(?<![\w.]){name}\b", mask):
                yield from _select_in_file(imports, file)
            if definition := self._find_definition(file, function, name, is_member):
                yield definition.shorten(used)

        fields_of_others = set(re.findall(r"(?<!\bself)(?<!\bthis)\.(\w+)", mask))
        for name in sorted(fields_of_others):
            types = self._types_by_field.get(name, [])
            nearest = _select_in_file(types, file) or [declared.declaration for declared in types]
            if len(nearest) <= MAX_TYPES_PER_FIELD:
                yield from (declaration.shorten(used) for declaration in nearest)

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
        is_visible = is_named_in_file or is_member or self.language != "python"
        return definitions[0].declaration if len(definitions) == 1 and is_visible else None

    def _describe_own_class(self, file: SourceFile, function: Function) -> Iterator[Declaration]:
        """Yield the attributes and the constructor of a method's class."""
        constructor = MINED[self.language].constructor
        if not constructor or not function.scopes:
            return

        if self._attributes.get((file.path, function.scopes)):
            yield self._declare_attributes(file.path, function.scopes)
        if function.own_name != constructor:
            constructors = _select_in_file(self._declared.get(constructor, []), file)
            yield from (declaration for declaration in constructors if declaration.scopes == function.scopes)

    def find_caller(self, function: Function) -> tuple[Function, str] | None:
        """Return another function that calls this one, and the line of that call."""
        # Calls are matched by name alone, so with two definitions the call could be to the other one.
        name = function.own_name
        definitions = [declared for declared in self._declared.get(name, ()) if not declared.declaration.is_import]
        return self._calls.get(name) if len(definitions) == 1 else None

    def list_test_texts(self, function: Function, test_ids: Sequence[str], failure: str) -> list[str]:
        """Return the source of these tests.

        Args:
            test_ids: each names a test function or a whole file. A file gives its tests that mention `function`.
            failure: a failure message, or "". If given, a file gives only the tests whose title is in it.
        """
        texts = []
        for test_id in test_ids:
            texts_in_file = self.list_tests_mentioning(test_id, function)
            if failure:
                texts_in_file = [text for text in texts_in_file if _find_title(text) in failure]
            texts += texts_in_file

            if test_function := self._find_test_function(test_id):
                texts.append(test_function.text)
        return texts

    def _find_test_function(self, test_id: str) -> _TestFunction | None:
        """Return the function behind an id such as `test_cart.py::TestTotal::test_empty[3]`."""
        without_parameters = test_id.partition("[")[0]
        *scope_names, name = re.findall(r"\w+", without_parameters)

        # If several functions have this name, take the one whose file and classes match most of the id.
        candidates = self._test_functions.get(name, [])
        if len(candidates) > 1:
            candidates = [candidate for candidate in candidates if set(candidate.scope_names) <= set(scope_names)]
        return max(candidates, key=lambda candidate: len("".join(candidate.scope_names)), default=None)

    def find_tests_by_title(self, paths: Sequence[str], names: Sequence[str]) -> list[str]:
        """Return the source of the tests in these files whose title ends one of the names."""
        texts = [text for path in paths for text in self._test_calls.get(path, ())]
        return [text for text in texts if any(name.endswith(_find_title(text)) for name in names)]


def _select_in_file(declared: Sequence[_Declared], file: SourceFile) -> list[Declaration]:
    return [declaration for path, declaration in declared if path == file.path]


def _find_title(text: str) -> str:
    """Return the title of a test that a call defines, such as `it("adds", …)`."""
    title = re.search(r"""(["'`])(.+?)\1""", text)
    return title[2] if title else text


def _shorten_test(text: str) -> str:
    lines = text.split("\n")
    if len(lines) <= MAX_TEST_LINES:
        return text
    return "\n".join([*lines[:MAX_TEST_LINES], "    ..."])
