"""Tells apart tasks that are worded alike and ask for different things, such as a union and an intersection.

Wording cannot show which words matter, but the answers can: the expected results, or else the solutions. Without such
evidence, tasks that are worded alike remain near-duplicates. So does whatever resembles a task of a public dataset.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterable
from functools import cached_property

from haloforge.core.records import Task
from haloforge.data.likeness import MIN_SIMILARITY, jaccard_similarity, list_ngrams, normalise_text
from haloforge.data.solutions import anonymise_solution, read_solution
from haloforge.judge.api.answers import parse_language, parse_python
from haloforge.judge.api.tasks import EVALUATION_KEY, get_family, get_kind, get_subject

_NUMBER = re.compile(r"(?<![#\w])\d+")
_SIGNATURE = re.compile(r"\w+\([^()]*\)")


class Meaning:
    """What a task asks for, as far as its answers show it. Each part is computed once, when it is first compared."""

    def __init__(self, task: Task) -> None:
        self._task = task

    def differs_from(self, other: Meaning) -> bool:
        """Whether two tasks that are worded alike are different problems all the same."""
        if not (self._is_comparable and other._is_comparable) or self._question == other._question:
            return False
        if self._shows_solution_of(other) or other._shows_solution_of(self):
            return False

        # One problem with other numbers in its question has other results, so those say nothing then.
        shared_inputs = self._results.keys() & other._results.keys()
        if shared_inputs and _NUMBER.findall(self._question) == _NUMBER.findall(other._question):
            return any(self._results[given] != other._results[given] for given in shared_inputs)

        names = self._names | other._names
        is_renamed_copy = self._list_words(names) == other._list_words(names)
        has_same_language = parse_language(self._task.language) == parse_language(other._task.language)
        if is_renamed_copy or not (has_same_language and self._solution and other._solution):
            return False
        return self._solution != other._solution

    @cached_property
    def _is_comparable(self) -> bool:
        """Tasks about one image or one mined function give each other away, whatever they ask."""
        task = self._task
        is_public = task.origin.is_measured or task.graded_as or task.metadata.get(EVALUATION_KEY)
        return not (is_public or task.images or get_family(task))

    @cached_property
    def _question(self) -> str:
        return normalise_text(get_subject(self._task))

    @cached_property
    def _names(self) -> set[str]:
        """The names in the question's signatures."""
        signatures = " ".join(_SIGNATURE.findall(get_subject(self._task)))
        return set(normalise_text(f"{signatures} {self._task.entry_point or ''}").split())

    def _list_words(self, names: set[str]) -> list[str]:
        """List the question's words, without its numbers and these names."""
        return [word for word in re.findall(r"\w+", self._question) if word not in names and not word.isdigit()]

    @cached_property
    def _solution(self) -> str:
        """The code, but for names and numbers."""
        return _NUMBER.sub("0", anonymise_solution(self._task)) if get_kind(self._task).is_code else ""

    @cached_property
    def _plain_solution(self) -> str:
        return normalise_text(read_solution(self._task)) if get_kind(self._task).is_code else ""

    def _shows_solution_of(self, other: Meaning) -> bool:
        """Two repairs of one program, for example, each show the line that the other asks for."""
        is_statement = " " in other._plain_solution  # a single word is in a question by chance
        return is_statement and f" {other._plain_solution} " in f" {self._question} "

    @cached_property
    def _results(self) -> dict[str, str]:
        """The expected result for each input."""
        task = self._task
        if answers := get_kind(task).list_answers(task):
            return {"": normalise_text(answers[0])}
        if task.checker:  # several outputs are right
            return {}
        if task.cases:
            return {" ".join(case.stdin.split()): normalise_text(case.expected_stdout) for case in task.cases}
        return _read_assertions(task.tests)


class KnownTasks:
    """Recognises the near-duplicates among tasks that arrive one by one."""

    def __init__(self, tasks: Iterable[Task] = ()) -> None:
        self._known = [(list_ngrams(task.text), Meaning(task)) for task in tasks]

    def add_if_new(self, task: Task) -> bool:
        """Add the task unless it is a near-duplicate of a known one, and return whether it was added."""
        ngrams = list_ngrams(task.text)
        meaning = Meaning(task)
        alike = (known for other, known in self._known if jaccard_similarity(ngrams, other) >= MIN_SIMILARITY)
        is_new = all(map(meaning.differs_from, alike))
        if is_new:
            self._known.append((ngrams, meaning))
        return is_new


def _read_assertions(tests: str) -> dict[str, str]:
    """Return the right side of each `assert function(arguments) == result` in Python tests, by its arguments."""
    tree = parse_python(tests)
    if tree is None:
        return {}

    # What a variable holds is not known here, so `f(x) == expected` is no evidence.
    variables = {node.id for node in ast.walk(tree) if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)}
    results = {}
    for node in ast.walk(tree):
        match node:
            case ast.Assert(ast.Compare(ast.Call(ast.Name(), arguments, []), [ast.Eq() | ast.Is()], [result])):
                if not any(isinstance(part, ast.Name) and part.id in variables for part in ast.walk(node)):
                    results[", ".join(map(ast.unparse, arguments))] = ast.unparse(result)
    return results
