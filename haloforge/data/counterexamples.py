"""Differential testing: varies the inputs of a task's tests until a mutant's result differs from the reference's."""

from __future__ import annotations

import ast
import random
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Any

from haloforge.core.records import Task
from haloforge.data.mutants import Mutant
from haloforge.judge.api.answers import parse_python
from haloforge.judge.api.tasks import compare
from haloforge.judge.api.verifiers import OutputRunner

MAX_TRIED_INPUTS = 60
"""How many inputs are tried to tell an accepted answer from the reference."""
RUN_CPU_S = 5.0


class CounterexampleFinder:
    """Runs mutants beside one reference. `name` is the function that the tests call, or "" for a whole program."""

    def __init__(self, task: Task, reference: str, language: str, name: str, runner: OutputRunner) -> None:
        self.task = task
        self.reference = reference
        self.language = language
        self.name = name
        self.runner = runner
        self._inputs: list[str] = []
        self._outputs: list[bytes] = []

    def find_input(self, mutant: Mutant) -> str | None:
        """Return, as text, an input on which the mutant differs from the reference, or None if none was found."""
        return self._compare_functions(mutant) if self.name else self._compare_programs(mutant)

    def _compare_programs(self, mutant: Mutant) -> str | None:
        # On the first call, collect the inputs that the reference can handle, with its outputs.
        if not self._inputs:
            for text in vary_inputs([case.stdin for case in self.task.cases]):
                if output := self.runner.outputs(self.reference, self.language, [text], RUN_CPU_S):
                    self._inputs.append(text)
                    self._outputs += output

        rule = compare.fit_rule(compare.find_rule(self.task), self.task.cases)
        mutant_outputs = self.runner.outputs(mutant.code, self.language, self._inputs, RUN_CPU_S)
        for text, reference_output, mutant_output in zip(self._inputs, self._outputs, mutant_outputs, strict=False):
            expected = reference_output.decode("utf-8", "surrogateescape")
            if rule.kind != "regex" and not compare.matches_expected(expected, mutant_output, rule):
                return text

        # If the mutant has fewer outputs than inputs, it failed on the next input.
        return self._inputs[len(mutant_outputs)] if len(mutant_outputs) < len(self._inputs) else None

    def _compare_functions(self, mutant: Mutant) -> str | None:
        calls = repr(vary_calls(self.task.tests, self.name))
        script = _COMPARE_SCRIPT.format(reference=self.reference, changed=mutant.code, name=self.name, calls=calls)
        outputs = self.runner.outputs(script, "python", [""], RUN_CPU_S)
        if not outputs:
            return None
        return outputs[0].decode("utf-8", "replace").strip() or None


_COMPARE_SCRIPT = """
import contextlib, copy, io

def function(code):
    names = {{"__name__": "answer"}}
    exec(compile(code, "answer", "exec"), names)
    return names[{name!r}]

def called(function, arguments):
    with contextlib.redirect_stdout(io.StringIO()):
        return function(*copy.deepcopy(arguments))

right, other = function({reference!r}), function({changed!r})
for arguments in {calls}:
    try:
        wanted = called(right, arguments)
    except Exception:
        continue  # no input that the task means
    try:
        same = called(other, arguments) == wanted
    except BaseException:
        same = False
    if not same:
        print({name!r} + "(" + ", ".join(map(repr, arguments))[:300] + ")")
        break
"""


def vary_calls(tests: str, name: str) -> list[tuple[Any, ...]]:
    """Return arguments for the function: those of the tests, recombined and changed a little."""
    test_calls = _list_literal_calls(tests, name)
    rng = random.Random(0)
    calls = list(test_calls)
    while test_calls and len(calls) < MAX_TRIED_INPUTS:
        arguments = list(rng.choice(test_calls))
        if not arguments:
            break
        position = rng.randrange(len(arguments))
        seen_values = [call[position] for call in test_calls if len(call) > position]
        arguments[position] = _vary_value(rng.choice(seen_values), rng)
        calls.append(tuple(arguments))
    return calls


def _list_literal_calls(tests: str, name: str) -> list[tuple[Any, ...]]:
    """Return the arguments of each call of the function that has only literals. HumanEval calls it `candidate`."""
    test_calls: list[tuple[Any, ...]] = []
    for node in ast.walk(parse_python(tests) or ast.Module([], [])):
        if not isinstance(node, ast.Call):
            continue
        callee = getattr(node.func, "id", getattr(node.func, "attr", ""))
        if callee in (name, "candidate"):
            with suppress(ValueError, TypeError, SyntaxError, RecursionError, MemoryError):
                test_calls.append(tuple(ast.literal_eval(argument) for argument in node.args))
    return test_calls


def _vary_value(value: Any, rng: random.Random) -> Any:
    """Return a value of the same kind, near the given one."""
    if isinstance(value, bool) or value is None:
        return value
    if isinstance(value, int):
        return rng.choice((value, value + 1, max(0, value - 1), value * 2, rng.randint(0, max(10, abs(value)))))
    if isinstance(value, float):
        return rng.choice((value, value / 2, value + 1))
    if isinstance(value, str):
        return rng.choice((value, value[::-1], value[1:], value + value[:1], value * 2))
    if isinstance(value, list | tuple):
        items = list(value)
        rng.shuffle(items)
        varied = [_vary_value(item, rng) for item in value]
        items = rng.choice((items, items[1:], items + items[:1], varied))
        return type(value)(items)
    return value


def vary_inputs(texts: Sequence[str]) -> Iterator[str]:
    """Yield inputs for a program: those of the tests with numbers changed a little, so that they keep their form."""
    rng = random.Random(0)
    if not texts:
        return

    def vary_number(match: re.Match[str]) -> str:
        value = int(match[0])
        return str(rng.choice((value, value, value + 1, max(0, value - 1), rng.randint(0, max(10, value)))))

    for _ in range(MAX_TRIED_INPUTS // 4):
        lines = rng.choice(texts).split("\n")
        count_line = lines[0] if len(lines) > 2 else ""  # usually the number of lines that follow, so keep it
        rest = "\n".join(lines[1:] if count_line else lines)
        varied = re.sub(r"(?<![\w.])\d{1,15}(?![\w.])", vary_number, rest)
        yield f"{count_line}\n{varied}" if count_line else varied
