"""Decides whether a task that a teacher wrote is worth learning. Each rejection is a BadInput: "reason: details"."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable, Iterator, Sequence

from haloforge.core.errors import BadInput
from haloforge.core.records import PASSED, UNUSED_LIBRARY, Answer, Task
from haloforge.data.generating.from_docs.questions import Subject, is_skip
from haloforge.data.generating.written_tasks import DUPLICATE, audit_written_task, split_parts
from haloforge.data.grouping import flatten_reference
from haloforge.data.meaning import KnownTasks
from haloforge.judge.api.answers import find_fenced_blocks, parse_python
from haloforge.judge.api.importers import parse_prompt
from haloforge.judge.api.tasks import add_language_hint
from haloforge.judge.api.verdicts import Judge

NOTHING_TO_ASK = "the teacher found nothing to ask"
UNUSED = "the solution does not use the library"
_IDENTIFIER = re.compile(r"[A-Za-z_]\w*")
_FENCED = re.compile(r"^```.*\n((?s:.*?))^```", re.M)
_CASE_MARK = re.compile(r"^(INPUT|OUTPUT):[ \t]*\n?", re.M)
_DATA = re.compile(r"""\w+://[^\s`]+|"[^"\n]*"|(?<!\w)'[^'\n]*'""")
"""Matches a URL or a quoted string, whose words are an example's data."""
_REPEAT_FIRST_RESULT = """
def {name}(*arguments, _solve={name}, _results=[], **keywords):
    _results.append(_solve(*arguments, **keywords))
    return _results[0]
"""
"""Appended to a solution, this makes it constant. The audit tries only literals, never a library's objects."""


def parse_written_task(text: str, subject: Subject) -> Task:
    """Parse what follows a task's heading, and make the checks that run nothing. Raises BadInput."""
    if is_skip(text):
        raise BadInput(NOTHING_TO_ASK)

    parts = split_parts(f"### Task\n{text}")
    prompt = parts["task"]
    solution = _read_block(parts["solution"], subject)
    tests = _read_block(parts["tests"], subject)
    if not prompt or not solution.strip() or not tests.strip():
        raise BadInput("the reply has no task, solution and tests under their headings")

    if subject.is_library:
        return _parse_library_task(prompt, solution, tests, subject)
    return _parse_language_task(prompt, solution, tests, subject)


def _read_block(text: str, subject: Subject) -> str:
    if subject.is_library:
        return next((block.code for block in find_fenced_blocks(text, "python")), "")
    fenced = _FENCED.search(text)  # cases are no code, and must stay as they are
    return fenced[1] if fenced else ""


def _parse_library_task(prompt: str, solution: str, tests: str, subject: Subject) -> Task:
    module = parse_python(solution)
    if module is None:
        raise BadInput("the solution does not pass its tests: it is no valid Python")
    tested = _list_tested(solution, tests)
    if not tested or not set(tested) <= set(_IDENTIFIER.findall(prompt)):
        raise BadInput("the task does not name the function that its tests call")

    # A solution that is handed the library's objects needs no import: `return a | b`.
    is_handed_objects = _imports(tests, subject.name) and _passes_objects(tests, tested)
    if not (_imports(solution, subject.name) or is_handed_objects):
        raise BadInput(f"{UNUSED}: it neither imports {subject.name}, nor is handed its objects")

    # A task must name its own function and parameters, and may name the classes of its arguments and result.
    parameters = [node.arg for node in ast.walk(module) if isinstance(node, ast.arg)]
    calls = {name.word for name in subject.names if not name.is_class} & list_used_words(solution)
    _refuse_given_calls(prompt, calls - {*tested, *parameters, subject.name})

    # The verifier knows by the prompt that a task asks for the library.
    if not re.search(rf"\b{re.escape(subject.name)}\b", prompt):
        prompt += f"\n\nUse the {subject.name} library."
    row = {"prompt": prompt, "language": "python", "library": subject.name, "tests": tests, "reference": solution}
    return parse_prompt(row)


def _imports(code: str, library: str) -> bool:
    modules = []
    for node in _walk(code):
        if isinstance(node, ast.Import):
            modules += [alias.name for alias in node.names]
        elif isinstance(node, ast.ImportFrom):
            modules.append(node.module or "")
    return library.partition(".")[0] in {module.partition(".")[0] for module in modules}


def _passes_objects(tests: str, functions: Sequence[str]) -> bool:
    """Whether the tests call one of the functions with more than literals."""
    calls = [node for node in _walk(tests) if isinstance(node, ast.Call) and ast.unparse(node.func) in functions]
    arguments = [argument for call in calls for argument in (*call.args, *call.keywords)]
    return any(isinstance(node, ast.Name) for argument in arguments for node in ast.walk(argument))


def _walk(code: str) -> Iterator[ast.AST]:
    return ast.walk(parse_python(code) or ast.Module([], []))


def _list_tested(solution: str, tests: str) -> list[str]:
    """List the solution's functions and classes that the tests name."""
    module = parse_python(solution) or ast.Module([], [])
    defined = [node.name for node in module.body if isinstance(node, ast.FunctionDef | ast.ClassDef)]
    return [name for name in defined if name in _IDENTIFIER.findall(tests)]


def list_used_words(solution: str) -> set[str]:
    """List the attributes that Python code uses, and the names that it imports."""
    words = set()
    for node in _walk(solution):
        if isinstance(node, ast.Attribute):
            words.add(node.attr)
        elif isinstance(node, ast.ImportFrom):
            words.update(alias.name for alias in node.names)
    return words


def _parse_language_task(prompt: str, solution: str, tests: str, subject: Subject) -> Task:
    _, *pieces = _CASE_MARK.split(tests)
    marks = pieces[::2]
    if not marks or marks != ["INPUT", "OUTPUT"] * (len(marks) // 2):
        raise BadInput("the tests are not pairs of INPUT and OUTPUT")

    inputs = [_end_with_one_newline(text) for text in pieces[1::4]]
    outputs = [_end_with_one_newline(text) for text in pieces[3::4]]
    if len(set(map(_remove_spaces, outputs))) == 1:
        raise BadInput("the tests are weak: they accept a constant output")
    if list(map(_remove_spaces, inputs)) == list(map(_remove_spaces, outputs)):
        raise BadInput("the tests are weak: they accept a program that repeats its input")

    # A language's names are known only from the headings of its docs. Words of the cases are the task's own.
    headings = " ".join(section.title for section in subject.sections)
    calls = set(_IDENTIFIER.findall(_DATA.sub("", solution))) & set(_IDENTIFIER.findall(headings))
    _refuse_given_calls(prompt, {call for call in calls - {subject.name, *_IDENTIFIER.findall(tests)} if len(call) > 1})
    if f"`{solution.strip()}`" in prompt:
        raise BadInput("the task gives away the calls: it has the solution")

    cases = [{"input": given, "output": expected} for given, expected in zip(inputs, outputs, strict=True)]
    task = parse_prompt({"prompt": prompt, "language": subject.name, "tests": cases, "reference": solution})
    return add_language_hint(task, [subject.name])


def _end_with_one_newline(text: str) -> str:
    return text.rstrip("\n") + "\n" if text.strip() else ""


def _remove_spaces(text: str) -> str:
    return "".join(text.split())


def _refuse_given_calls(prompt: str, calls: Iterable[str]) -> None:
    """Raise BadInput if the prompt has one of the calls as code. As a plain word, such as "union", it may stand."""
    text = _DATA.sub("", prompt)
    for call in sorted(calls):
        word = re.escape(call)
        as_code = rf"\b{word}\b" if "_" in call else rf"\.{word}\b|\b{word}\((?!s\))|`{word}`"
        if re.search(as_code, text):
            raise BadInput(f"the task gives away the calls: {call}")


def verify_written_task(task: Task, subject: Subject, judge: Judge) -> float | None:
    """Run the solution and wrong answers. Return the share of these that the tests reject, or raise BadInput."""
    finding = audit_written_task(task, judge)
    assert finding.reference is not None
    if unused := finding.reference.metadata.get(UNUSED_LIBRARY):
        raise BadInput(f"{UNUSED}: it passes without {unused}")
    if finding.passed_cheats:
        raise BadInput(f"the tests are weak: they accept a wrong answer ({finding.passed_cheats[0]})")

    if subject.is_library:
        solution = task.reference or ""
        repeaters = (_REPEAT_FIRST_RESULT.format(name=name) for name in _list_tested(solution, task.tests))
        wrong, description = "\n".join([solution, *repeaters]), "a constant result"
    else:
        wrong, description = "\n", "an empty program"
    if judge.verify(Answer(wrong, task, as_it_stands=True)).status == PASSED:
        raise BadInput(f"the tests are weak: they accept {description}")
    return finding.score


class Duplicates:
    """Recognises a task that asks the same as an earlier one, or has the very same solution."""

    def __init__(self, tasks: Sequence[Task]) -> None:
        self._known = KnownTasks(tasks)
        self._solutions = set(map(flatten_reference, tasks))

    def add_or_refuse(self, task: Task) -> None:
        solution = flatten_reference(task)
        if solution in self._solutions or not self._known.add_if_new(task):
            raise BadInput(DUPLICATE)
        self._solutions.add(solution)
