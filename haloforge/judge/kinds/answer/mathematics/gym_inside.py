"""Runs a scorer of reasoning-gym, inside the sandbox.

Some scorers pass the answer to `eval`, directly or through sympy. An answer could then read the expected one, or have
sympy solve the task. So those modules get an `eval` that takes only literals, or formulas.
"""

from __future__ import annotations

import ast
import contextlib
import json
import re
import sys
from typing import Any

import reasoning_gym
import sympy
from sympy.parsing import sympy_parser

_FORMULA_NAMES = {"Integer", "Float", "Rational", "Symbol", "Function", "sqrt", "cbrt", "root"} | {
    name for name, value in vars(sympy).items() if isinstance(value, sympy.FunctionClass | sympy.Atom)
}
"""sympy's numbers, constants and mathematical functions, but not its algorithms, such as `integrate`."""


def _evaluate_formula(code: str, global_names: dict[str, Any], local_names: dict[str, Any]) -> Any:
    for node in ast.walk(ast.parse(code, mode="eval")):
        is_other_name = isinstance(node, ast.Name) and node.id not in _FORMULA_NAMES and node.id not in local_names
        if is_other_name or isinstance(node, ast.Attribute):
            raise ValueError("not a formula")
    return eval(code, global_names, local_names)


def _restrict_eval() -> None:
    vars(sympy_parser)["eval"] = _evaluate_formula
    for name, module in list(sys.modules.items()):
        if name.startswith("reasoning_gym."):
            vars(module)["eval"] = ast.literal_eval


def score(argument: bytes) -> None:
    """Print whether the scorer accepts the expected answer, and then whether it accepts one of the model's."""
    request = json.loads(argument)
    entry = request["entry"]
    _restrict_eval()
    with contextlib.redirect_stdout(sys.stderr):  # some scorers print
        scorer = reasoning_gym.get_score_answer_fn(request["kind"])

    def is_right(answer: str) -> bool:
        with contextlib.redirect_stdout(sys.stderr), contextlib.suppress(Exception):  # a scorer may not parse it
            return bool(scorer(answer, entry) >= 1) and _uses_given_numbers(answer, request["kind"], entry)
        return False

    if request["kind"] in ("arc_agi", "rearc"):  # their scorers compare with tuples, which JSON has made lists
        entry["metadata"]["output"] = tuple(map(tuple, entry["metadata"].get("output", ())))
    print(entry["answer"] is None or is_right(entry["answer"]), flush=True)
    print(any(map(is_right, request["answers"])))


def _uses_given_numbers(answer: str, kind: str, entry: dict[str, Any]) -> bool:
    """The scorer of puzzle24 takes any four numbers, so `6*4*1*1` would solve every task."""
    return kind != "puzzle24" or sorted(map(int, re.findall(r"\d+", answer))) == sorted(entry["metadata"]["numbers"])
