"""Assembles a model's answer and its task's tests into the files that are compiled and run.

    program = assemble_program(sample.text, task)

This only handles text: nothing is compiled or run, and the result says nothing about the answer's quality. The result
also has the answer's code and the tests separately, for verifiers that put their own harness between them.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from haloforge.core.records import Task
from haloforge.judge.answers.assemble.gaps import place_answer, splice_answer
from haloforge.judge.answers.assemble.parts import Assembly, Parts, find_called_names, remove_function_end
from haloforge.judge.answers.detect import choose_language
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.answers.turns import mend_characters
from haloforge.judge.kinds import get_kind, list_kinds
from haloforge.judge.kinds.record import Layout
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.languages.gnu import assemble as gnu
from haloforge.judge.languages.python import assemble as python
from haloforge.judge.languages.python.assemble.grading import set_up_answer

__all__ = ["SOURCE_FILES", "Program", "assemble_program", "find_entry_points"]

SOURCE_FILES = {name: row.file for name, row in LANGUAGES.items()}

_ASSEMBLERS = {name: row for name, row in LANGUAGES.items() if row.assembler}


@dataclass(frozen=True, slots=True)
class Program:
    """An answer and its tests, assembled for building and running."""

    language: str | None
    """The program's language, or None if it cannot be detected."""
    tests_kind: str
    code: str
    """The answer's code as it is compiled: completed with the prompt's code, and without its own main and tests. Empty
    if the answer has no code."""
    tests: str
    """The tests' code; empty if there is none."""
    files: dict[str, str]
    """Maps the relative path of each file that is written before the build to its text."""
    main: str
    """The key of `files` that is compiled or run. Empty for a project, where `cmd` decides what runs."""
    checks: tuple[str, ...]
    """The names of the tests, always read from the tests and never from the answer.

    In Go and Rust they are test functions ("tests::adds"), and in Python the asserting statements ("line 7"). It is
    ("main",) if one main function runs all tests.
    """
    names: tuple[str, ...] = ()
    """The entry points: the answer's names that the tests call, as far as they are known."""
    cmd: str = ""
    """The command that runs the tests of a project."""
    code_path: str = ""
    """For a project, the key of `files` that holds the answer."""
    task: Task = field(default_factory=lambda: Task(id="", text=""))
    """The task, for a harness that needs more of it than the tests."""

    @property
    def layout(self) -> Layout | None:
        return list_kinds()[self.tests_kind].layout


def assemble_program(text: str, task: Task, *, as_it_stands: bool = False) -> Program:
    """Assemble the program that judges `text` as an answer to `task`.

    Args:
        text: raw model text, or code.
        as_it_stands: `text` is already finished code, such as a row's `code`. Nothing is extracted, completed or
            dropped.
    """
    layout = get_kind(task).layout
    entry_points = () if layout is Layout.OUTSIDE else find_entry_points(task)
    extracted = extract_code(text, task.language, entry_points, task.text)
    language = choose_language(extracted.code, extracted.language, task)
    code = mend_characters(text).replace("\r\n", "\n") if as_it_stands else extracted.code

    # A project: the answer replaces one of its files or functions.
    if layout is Layout.PROJECT:
        path = task.code_path or ""
        code = splice_answer(code, task) if task.entry_point else code
        files, path = place_answer(code, task.files, path, language or "")
        return Program(
            language=language,
            tests_kind=task.tests_kind,
            code=code,
            tests="",
            files=files if code.strip() else {},
            main="",
            checks=(),
            names=entry_points,
            cmd=task.cmd or "",
            code_path=path,
        )

    file_name = SOURCE_FILES.get(language or "", "main.txt")
    # The answer is the whole program: it is tested through its input and output, or its language has no assembler.
    if layout is Layout.OUTSIDE or language not in _ASSEMBLERS:
        if language == "python":
            code = set_up_answer(code, task)
        elif language == "c" and task.cases:
            code = gnu.wrap_void_main(code)
        files = {file_name: code} if code.strip() else {}
        return Program(language, task.tests_kind, code, task.tests, files, main=file_name, checks=())

    # Otherwise the language's assembler joins the answer and the tests.
    raw_text = code if as_it_stands else text
    language_record = _ASSEMBLERS[language]
    task, is_left_open = remove_function_end(task, language)
    assemble = language_record.load(language_record.assembler)
    assembly = Assembly(task, language, entry_points, as_it_stands, is_left_open)
    parts: Parts = assemble(raw_text, code, assembly)

    files = parts.files(file_name) if parts.code.strip() else {}
    sources = [name for name in files if not name.endswith("_test.go")]
    main = next(iter(sources or files), file_name)
    return Program(
        language, task.tests_kind, parts.code, parts.tests, files, main, parts.checks, entry_points, task=task
    )


def find_entry_points(task: Task) -> tuple[str, ...]:
    """Return the names of which an answer must define at least one.

    They come from the task's `entry_point`, else from the prompt's unfinished function, else from calls in the tests.
    """
    if task.entry_point:
        return (task.entry_point.rpartition(".")[2],)
    if get_kind(task).layout is Layout.PROJECT:
        return find_called_names(task)
    language = choose_language("", None, task)
    if language == "python":
        return python.find_entry_points(task)
    if language in _ASSEMBLERS:
        return Assembly(task, language, (), False).entry_points()
    return ()
