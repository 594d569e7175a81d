"""A model's answer and its task's tests, put together as the files that are compiled and run.

    program = assemble_program(sample.text, task)

Pure text: nothing is compiled or run, and what comes out says nothing of whether the answer is any good.
The answer's share and the tests' share also stand alone in the result, for a verifier whose harness goes between.
"""

from __future__ import annotations

from dataclasses import dataclass

from haloforge.core.records import Task
from haloforge.judge.answers.assemble.gaps import place_answer, splice_answer
from haloforge.judge.answers.assemble.parts import Assembly, Parts, find_called_names, remove_function_end
from haloforge.judge.answers.detect import choose_language
from haloforge.judge.answers.extract import extract_code
from haloforge.judge.answers.turns import mend_characters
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
    """The answer's share as it is compiled: completed by the prompt, its own main and tests dropped.
    "" where the answer has no code."""
    tests: str
    """The tests' share, "" where there is none."""
    files: dict[str, str]
    """Relative path → text: all that is written before the build."""
    main: str
    """The key of `files` that is compiled or run; "" for a project, whose `cmd` knows."""
    checks: tuple[str, ...]
    """Names of the tests, from the tests and never from the answer: functions in Go and Rust ("tests::adds"),
    ("main",) where one runs them all, ("line 7", …) of the statements that check in Python."""
    names: tuple[str, ...] = ()
    """The entry points: the answer's names that the tests call, as far as they are known."""
    cmd: str = ""
    """The command that runs the tests of a project."""
    code_path: str = ""
    """The key of `files` where the answer lies in a project."""


def assemble_program(text: str, task: Task, *, as_it_stands: bool = False) -> Program:
    """Assemble the program that judges `text` as an answer to `task`.

    Args:
        text: raw model text, or code.
        as_it_stands: `text` is the answer's share already (a row's `code`): nothing is extracted, completed or
            dropped.
    """
    names = () if task.tests_kind == "stdio" else find_entry_points(task)
    found = extract_code(text, task.language, names, task.text)
    language = choose_language(found.code, found.language, task)
    code = mend_characters(text).replace("\r\n", "\n") if as_it_stands else found.code
    if task.tests_kind == "files":
        path = task.code_path or ""
        code = splice_answer(code, task) if task.entry_point else code
        files, path = place_answer(code, task.files, path, language or "")
        return Program(language, "files", code, "", files if code.strip() else {}, "", (), names, task.cmd or "", path)
    source = SOURCE_FILES.get(language or "", "main.txt")
    if task.tests_kind == "stdio" or language not in _ASSEMBLERS:
        code = set_up_answer(code, task) if language == "python" else code
        code = gnu.wrap_void_main(code) if language == "c" and task.cases else code
        files = {source: code} if code.strip() else {}
        return Program(language, task.tests_kind, code, task.tests, files, source, ())
    raw = code if as_it_stands else text
    row = _ASSEMBLERS[language]
    task, is_left_open = remove_function_end(task, language)
    parts: Parts = row.load(row.assembler)(raw, code, Assembly(task, language, names, as_it_stands, is_left_open))
    files = parts.files(source) if parts.code.strip() else {}
    main = next((name for name in files if not name.endswith("_test.go")), next(iter(files), source))
    return Program(language, task.tests_kind, parts.code, parts.tests, files, main, parts.checks, names)


def find_entry_points(task: Task) -> tuple[str, ...]:
    """Return the names of which an answer must define one: from the row, the prompt's open function, or the tests."""
    if task.entry_point:
        return (task.entry_point.rpartition(".")[2],)
    if task.tests_kind == "files":
        return find_called_names(task)
    language = choose_language("", None, task)
    if language == "python":
        return python.find_entry_points(task)
    if language in _ASSEMBLERS:
        return Assembly(task, language, (), False).entry_points()
    return ()
