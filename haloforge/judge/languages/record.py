"""The record that describes a language. Each language defines its record in the `__init__.py` of its folder.

Records are data, and import only this module. They refer to code as "module:name", relative to the language's folder,
so that the code is imported only when it is needed. "A function" in the fields below means such a reference.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, field
from pkgutil import resolve_name
from typing import Any

LINE_COMMENT = r"//[^\n]*"
BLOCK_COMMENT = r"/\*.*?(?:\*/|\Z)"
DOUBLE_QUOTED = r"\"(?:\\.|[^\"\\\n])*\"?"
SINGLE_QUOTED = r"'(?:\\.|[^'\\\n])*'?"
NO_BODY = "has no body"


@dataclass(frozen=True, slots=True)
class Syntax:
    """Enough syntax to move whole declarations without a parser (answers/lexing.py). The defaults suit C."""

    literals: tuple[str, ...]
    """Patterns of comments and literals. A group named `keep` matches code that must not be masked, and a group named
    `nested` matches the start of a comment that can nest."""
    has_directives: bool = False
    """Whether a line that begins with # is a preprocessor directive."""
    attributes: str = ""
    """Pattern of one attribute or annotation in front of a declaration."""
    function: str = ""
    """Pattern of a function's head, with its name in a group. By default the name is the word before a parenthesis."""
    method: str = ""
    """Pattern of a method's head with empty parentheses, if `function` misses methods. It counts only in a class."""
    defines: str = ""
    """Pattern of other ways to define the name NAME, such as those without braces."""
    header: str = ""
    """Pattern of an import or package declaration."""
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
    """For a library: it counts as installed if any of these paths exists."""
    version_flag: str = "--version"
    version_reader: str = ""
    """A function that reads the version, given the tool's path. For a tool that is too slow to start for that."""
    usual_folders: str = ""
    """A function that lists the folders to search if the tool is not on PATH."""
    locator: str = ""
    """A function that returns what sandboxes must mount of a tool outside /usr (verifiers/toolchain.py)."""


@dataclass(frozen=True, slots=True)
class Grammar:
    """A tree-sitter grammar, and its node types that data/mining/syntax.py does not already know."""

    parsers: Mapping[str, str]
    """Suffix of a source file → the function, as "package:name", that returns its grammar."""
    functions: tuple[str, ...] = ()
    scopes: tuple[str, ...] = ()
    """Node types of classes and similar scopes."""
    passages: tuple[str, ...] = ()
    """Node types that may contain function definitions, such as an export statement."""
    values: tuple[str, ...] = ()
    """Node types that declare types and constants."""
    test_calls: tuple[str, ...] = ()
    """Functions that define a test when they are called."""
    conditions_have_parentheses: bool = False


@dataclass(frozen=True, slots=True)
class Mining:
    """How tasks are mined from a project in this language, and how answers are put back into the project."""

    grammar: Grammar
    manifests: tuple[str, ...]
    """Files that mark their folder as a project."""
    test_files: str
    """Pattern of the paths of test files."""
    other_files: str
    """Pattern of the paths of other files that yield no tasks."""
    where_tests_are: str
    """The hint shown when a project has no tests."""
    environment: str
    """A function that returns the environment of a part's tests, given a request and the part's folder."""
    suite: str
    """The class that runs the tests (kinds/project/suites/base.py)."""
    head: str
    """Pattern of the start of the definition of the function NAME."""
    ways_out: frozenset[str]
    """Names that an answer could use to end the tests with a forged result, or to make the compiler read a file."""
    stub_bodies: tuple[tuple[str, str, str], ...]
    """Function bodies that solve nothing, as (description, pattern of the signature, code). The first always fails."""
    empty_values: tuple[tuple[str, str], ...] = ()
    """Constants that a cheating answer returns, each with a pattern of the return types that it fits. An unknown type
    is matched as "". A language needs none if one of its stubs returns the empty value of any type."""
    equality: str = "{} == {}"
    """The code that compares two values by their content."""
    surroundings: tuple[tuple[str, str], ...] = ()
    """Code to put before and after a function that does not parse by itself, such as a method."""
    constructor: str = ""
    """The name of the constructor method."""
    outer_helpers: tuple[str, ...] = ()
    """The kinds of an answer's helpers (kinds/project/helpers.py) that cannot be nested in a function."""
    runs_own_tests: str = ""
    """A function that tells from its manifest whether a workspace member can run its own tests. By default all can."""
    lists_packages: str = ""
    """A function that lists the names and versions of an environment's packages that no stored file pins."""
    mends_imports: str = ""
    """A function that fixes a file's imports after an answer was put into it."""


@dataclass(frozen=True, slots=True)
class Stubbing:
    """How to make stubs, which keep an answer's signatures and return constants (verifiers/stub_trial.py)."""

    returns: tuple[tuple[str, tuple[str, ...]], ...]
    """Pattern of a return type, and statements that each return another constant. TYPE stands for that type. The first
    pattern that matches counts. Constants on which tests are least likely to crash come first."""
    find_functions: Callable[[str], Iterable[Function]]
    declare: Callable[[Sequence[str], str, str], str]
    """(names, prompt, tests) → an answer with empty functions of these names, or "" if their signatures are unknown."""
    no_body: str
    """A statement that completes a function of any type."""
    crash: str
    """Pattern of a verdict's message if the tests stumbled over a constant, and did not check it."""
    ways_to_fail: str
    """Pattern of what tests can fail by. It counts only if no stub decides before the first answer."""
    missing_name: str = ""
    """Pattern of a verdict's message if the tests use a name that is not defined, where that is no build error."""
    runs_uncalled_tests: bool = True
    """Whether a test runner may call a function of the tests that they never name again."""


@dataclass(frozen=True, slots=True)
class Function:
    """A function that a stub can make return early."""

    name: str
    returns: str
    """The return type without modifiers; "" if there is none, or if the language has no types."""
    body: tuple[int, int]
    """The span of its statements."""
    early_return: str = "{};"
    """The code that is put before them, with {} for the statement that returns."""


@dataclass(frozen=True, slots=True)
class KnownLanguage:
    """A language that answers can be in."""

    name: str
    title: str
    """The display name."""
    file: str
    """The file name of a single-file program."""
    _: KW_ONLY
    called: str = ""
    """Other names, in lower case, separated by spaces. These and `name` may be followed by a version, as in C++17."""
    also: str = ""
    """Aliases that take no version, such as the tags of Markdown fences and file suffixes."""
    named_by: str = ""
    """Pattern of a prompt's request for this language. CODE stands for "program", "function" and similar words."""
    marks: tuple[tuple[int, str], ...] = ()
    """(weight, pattern) pairs for detecting the language of unlabelled code. The first match of a pattern scores its
    weight, and each further match a little more."""
    rank: int = 100
    """Breaks ties in detection: the language with the lowest rank wins."""
    family: str = ""
    """The language of which this is a variant. Fence tags confuse the two, and tests do not tell them apart."""
    is_last_choice: bool = False
    """If the task names no language, an answer's code blocks in this one are used only if it has no others."""
    syntax: Syntax | None = None

    tools: tuple[KnownTool, ...] = ()
    toolchains: str = ""
    """A reference to a table: verifier name → language → how it is built, run and tested (verifiers/builds)."""
    library_folders: tuple[str, ...] = ()
    """The system's folders in which answers and tests find libraries."""
    library_variable: str = ""
    """The environment variable that names further such folders."""
    twice: str = ""
    """For the self-test: a program that prints the number it reads times FACTOR."""
    out_of_memory: str = ""
    """Pattern of the runtime's out-of-memory message."""
    traceback: str = ""
    """Pattern of what the runtime prints before the line that names an uncaught error."""

    assembler: str = ""
    """A function that joins an answer to its test code (answers/assemble)."""
    main: str = ""
    """Pattern that identifies tests of the kind append_main as being in this language."""
    test_code: str = ""
    """Pattern of other append_main tests, used only for rows that name the language."""
    exclusive_tests: str = ""
    """Pattern of tests that no other language of its family can run, such as GoogleTest's in C++."""
    tests_kinds: tuple[str, ...] = ()
    """Kinds of tests that only this language has."""
    stubbing: str = ""
    """A reference to the language's `Stubbing`. Every language with test code needs one."""
    tests_to_ask_for: str = ""
    """The form of tests that a language model is asked to write."""
    function_end: str = ""
    """The text that closes the function which a prompt has begun."""
    exercism_skip: str = ""
    """Matches what switches a test off in Exercism's track. Set if the track's test files run as test code."""
    humaneval_x: Mapping[str, str] = field(default_factory=dict)
    multipl_e: Mapping[str, str] = field(default_factory=dict)
    """The fields that a row of HumanEval-X or MultiPL-E gets in this language; empty if the benchmark lacks it."""
    mining: Mining | None = None

    folder: str = ""
    """The language's package; set when the record is found."""

    def load(self, name: str) -> Any:
        """Import and return the object that the record names as "module:name"."""
        return resolve_name(f"{self.folder}.{name}")
