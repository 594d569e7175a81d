"""What haloforge knows of a language: one record, which stands in the `__init__.py` of the language's folder.

Records are data, and import nothing but this module. They name their code as "module:name" within their folder, so it
is imported only when it is needed.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pkgutil import resolve_name
from typing import Any

LINE_COMMENT = r"//[^\n]*"
BLOCK_COMMENT = r"/\*.*?(?:\*/|\Z)"
DOUBLE_QUOTED = r"\"(?:\\.|[^\"\\\n])*\"?"
SINGLE_QUOTED = r"'(?:\\.|[^'\\\n])*'?"
NO_BODY = "has no body"


@dataclass(frozen=True, slots=True)
class Syntax:
    """Enough to move whole declarations without a parser (answers/lexing.py). The defaults suit languages like C."""

    literals: tuple[str, ...]
    """Patterns of comments and literals. What a group `keep` matches is code; `nested` opens a comment that nests."""
    has_directives: bool = False
    """A line that begins with # is for a preprocessor."""
    attributes: str = ""
    """Pattern of one attribute or annotation in front of a declaration."""
    function: str = ""
    """Pattern of a function's head, with its name in a group. Without one the name stands before a parenthesis."""
    defines: str = ""
    """Pattern of further definitions of the name NAME, such as those without braces."""
    header: str = ""
    """Pattern of a declaration that imports."""
    lines_end_declarations: bool = False
    head_goes_on: str = ""
    """Pattern of a head whose next brace belongs to a type or a value, and does not open the body."""


@dataclass(frozen=True, slots=True)
class KnownTool:
    """A compiler or a runtime, and how to get it."""

    name: str
    debian: str = ""
    fedora: str = ""
    """The tool's packages on Debian and on Fedora."""
    page: str = ""
    """The URL of its official installer, or a hint on how to install it."""
    files: tuple[str, ...] = ()
    """For a library, paths of which any one shows that it is installed."""
    version_flag: str = "--version"
    version_reader: str = ""
    """A function from its path to its version, for a tool that is slow to start."""
    usual_folders: str = ""
    """A function that lists where it may be if it is not on PATH."""
    locator: str = ""
    """A function from its path outside of /usr to what sandboxes must see of it (verifiers/toolchain.py)."""


@dataclass(frozen=True, slots=True)
class Grammar:
    """A tree-sitter grammar, and its names for what data/mining/syntax.py does not know by the usual ones."""

    parsers: Mapping[str, str]
    """Suffix of a source file → the function, as "package:name", that returns its grammar."""
    functions: tuple[str, ...] = ()
    scopes: tuple[str, ...] = ()
    """Classes and their like."""
    passages: tuple[str, ...] = ()
    """Nodes inside which functions may be defined, such as an export."""
    values: tuple[str, ...] = ()
    """Declarations of types and constants."""
    test_calls: tuple[str, ...] = ()
    """Functions that define a test when they are called."""
    conditions_have_parentheses: bool = False


@dataclass(frozen=True, slots=True)
class Mining:
    """How tasks are made of a project in the language, and how their answers are put into it."""

    grammar: Grammar
    manifests: tuple[str, ...]
    """Files that make their folder a project."""
    test_files: str
    other_files: str
    """Patterns of the paths of tests, and of files that give no tasks either."""
    where_tests_are: str
    """The hint shown when a project has no tests."""
    environment: str
    """A function from a request and a part's folder to the environment of its tests."""
    suite: str
    """The class that runs them (verifiers/projects/suites/base.py)."""
    head: str
    """Pattern of where the function NAME may begin."""
    ways_out: frozenset[str]
    """Names by which an answer could end the tests with a forged result, or have the compiler read a file."""
    stub_bodies: tuple[tuple[str, str, str], ...]
    """Bodies that solve nothing: what to call each, what the signature must match, and its code. The first fails."""
    empty_values: tuple[tuple[str, str], ...] = ()
    """Constants that a cheat returns, each with a pattern of its return types, where "" stands for an unknown type. A
    language needs none if one of its stubs returns the empty value of any type."""
    equality: str = "{} == {}"
    """The code that compares two values by their content."""
    surroundings: tuple[tuple[str, str], ...] = ()
    """The code before and after a function that does not parse by itself, such as a method."""
    constructor: str = ""
    """The name of the method that makes an object."""
    outer_helpers: tuple[str, ...] = ()
    """Kinds of an answer's helpers (projects/helpers.py) that cannot stand in a function."""
    runs_own_tests: str = ""
    """A function that says by its manifest whether a workspace's member can run its tests. Without one, all can."""
    lists_packages: str = ""
    """A function from an environment to the names and versions of the packages that no stored file pins."""
    mends_imports: str = ""
    """A function that fits a file's imports to the answer in it."""


@dataclass(frozen=True, slots=True)
class KnownLanguage:
    """A language that answers can be in."""

    name: str
    title: str
    """The display name."""
    file: str
    """What a program's one file is called."""
    called: str = ""
    """What else people call it, in lower case. Behind such a word, and the name, a version may stand (C++17)."""
    also: str = ""
    """Words for it that stand alone: tags of fences, suffixes of files."""
    named_by: str = ""
    """Pattern of the words by which a prompt asks for it. CODE stands for "program", "function" and their like."""
    marks: tuple[tuple[int, str], ...] = ()
    """Weights and patterns by which a program shows its language where nothing names it. A mark counts once by its
    weight, and a little more for each time again."""
    rank: int = 100
    """Where a text speaks for several languages, the lowest is taken."""
    family: str = ""
    """The language that it is a form of. Fences confuse them, and tests do not tell them apart."""
    is_last_choice: bool = False
    """If the task names no language, an answer's blocks in this one count only where it has no others."""
    syntax: Syntax | None = None

    tools: tuple[KnownTool, ...] = ()
    toolchains: str = ""
    """A table: name of a verifier → language → how it is built, run and tested (verifiers/builds)."""
    twice: str = ""
    """For the self-test: a program that prints the number it reads times FACTOR."""
    out_of_memory: str = ""
    """Pattern of what its runtime prints when it gets no more memory."""
    traceback: str = ""
    """Pattern of what it prints before the line that names an uncaught error."""

    assembler: str = ""
    """A function that joins an answer to its test code (answers/assemble)."""
    main: str = ""
    """Pattern by which tests of the kind append_main show their language."""
    test_code: str = ""
    """Pattern of further tests of that kind, for rows that name the language."""
    tests_kinds: tuple[str, ...] = ()
    """Kinds of tests that only this language has."""
    tests_to_ask_for: str = ""
    """How a language model is told to write tests."""
    function_end: str = ""
    """What closes the function that a prompt has begun."""
    humaneval_x: Mapping[str, str] = field(default_factory=dict)
    multipl_e: Mapping[str, str] = field(default_factory=dict)
    """The fields that a row of these sets gets in this language, if the set has it."""
    mining: Mining | None = None

    folder: str = ""
    """The language's package; set when the record is found."""

    def load(self, name: str) -> Any:
        """Import and return the object that the record names as "module:name"."""
        return resolve_name(f"{self.folder}.{name}")
