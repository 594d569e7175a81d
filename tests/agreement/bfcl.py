"""`python -m tests.agreement.bfcl PACKAGE [RESULTS …]` gives the same calls to haloforge and to BFCL's own checker.

PACKAGE is the folder bfcl_eval of the unpacked wheel bfcl-eval, which has the tasks and the checker. That runs in the
sandbox. The answers are each task's reference and mutants of it. Each of RESULTS is the folder of a model that calls
functions, from github.com/HuanzhiMao/BFCL-Result (2024-08-11), and adds its real answers. Exits with 1 if a
difference has no known reason.
"""

from __future__ import annotations

import json
import os
import random
import sys
from collections import Counter, defaultdict
from contextlib import closing, suppress
from pathlib import Path

from haloforge.core.records import Answer, ToolCall
from haloforge.judge import sandbox
from haloforge.judge.answers.calls import read_calls, write_calls
from haloforge.judge.importers.sources.sources import read_source_rows
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.judge import Judge

CATEGORIES = ["simple_python", "multiple", "parallel", "parallel_multiple"]
CATEGORIES += ["live_simple", "live_multiple", "live_parallel", "live_parallel_multiple"]
CHECKER_FILES = ("eval_checker/ast_eval/**/*.py", "constants/enums.py", "constants/type_mappings.py")
IN_BOX = """
import collections, json, sys, types
sys.path.insert(0, ".")
models = sys.modules["bfcl_eval.constants.model_config"] = types.ModuleType("model_config")
models.MODEL_CONFIG_MAPPING = collections.defaultdict(lambda: types.SimpleNamespace(underscore_to_dot=False))
from bfcl_eval.eval_checker.ast_eval.ast_checker import Language, ast_checker

row_by_id, answers = json.load(open("answers.json"))
for id_, calls in answers:
    row = row_by_id[id_]
    output = [{name: arguments} for name, arguments in calls]
    try:
        verdict = ast_checker(row["function"], output, row["ground_truth"], Language.PYTHON, id_, "model")
    except Exception:
        verdict = {"valid": False, "error_type": "the checker crashes"}
    print("" if verdict["valid"] else verdict["error_type"])
"""
NOT_LISTED = "NO KNOWN REASON"
KNOWN = {
    "parallel_178": "the checker pairs each expected call with the first that fits, and leaves none for another",
    "live_multiple_596-158-2": "1 for 1.0, or the reverse",
}
LIMITS = sandbox.Limits(cpu_s=300, wall_s=900, memory_bytes=2048 * sandbox.MIB)


def change_value(value, rng):
    """Return other spellings of a value, and other values, by what was done."""
    if isinstance(value, bool):
        return {"negated": not value, "as a number": int(value)}
    if isinstance(value, int | float):
        return {"plus one": value + 1, "as a text": str(value), "as a decimal": float(value)}
    if isinstance(value, str):
        return {"in capitals": value.upper(), "longer": f"{value}x"}
    if isinstance(value, list) and value:
        return {"shorter": value[:-1], "reversed": value[::-1]}
    if isinstance(value, dict) and value:
        key = rng.choice(list(value))
        return {f"nested, {how}": value | {key: new} for how, new in change_value(value[key], rng).items()}
    return {}


def list_mutants(calls, row, rng):
    """Yield (what was done, calls). One call and one of its arguments are changed."""
    yield "reference", calls
    yield "calls reversed", calls[::-1]
    yield "a call dropped", calls[1:]
    yield "a call repeated", [*calls, calls[0]]

    position = rng.randrange(len(calls))
    name, arguments = calls[position]
    properties = next(function for function in row["function"] if function["name"] == name)["parameters"]["properties"]
    defaults = {key: schema["default"] for key, schema in properties.items() if "default" in schema}
    changes = {"an unknown argument": arguments | {"extra": 1}, "defaults spelt out": defaults | arguments}
    if arguments:
        key = rng.choice(list(arguments))
        changes["an argument dropped"] = {other: value for other, value in arguments.items() if other != key}
        changes |= {how: arguments | {key: new} for how, new in change_value(arguments[key], rng).items()}
    for how, changed in changes.items():
        yield how, [*calls[:position], (name, changed), *calls[position + 1 :]]


def convert_numbers(value, schema):
    """Write each whole number in the type that its schema names."""
    if isinstance(value, list):
        return [convert_numbers(member, schema.get("items", {})) for member in value]
    if type(value) in (int, float) and value == int(value):
        return {"integer": int, "float": float}.get(schema.get("type"), type(value))(value)
    return value


def explain_difference(calls, row):
    """Return why only haloforge may accept the calls, or None."""
    expected = [pair for answer in row["ground_truth"] for pair in answer.items()]
    for name, arguments in calls:
        function = next(function for function in row["function"] if function["name"] == name)
        properties = function["parameters"]["properties"]
        for key, value in arguments.items():
            listed = [values.get(key) for expected_name, values in expected if expected_name == name]
            if key not in properties or [] in listed:
                return "the checker refuses every answer to this task"
            if None in listed and value == properties[key].get("default"):
                return "an argument that the answer does not list has its default"
            if repr(convert_numbers(value, properties[key])) != repr(value):
                return "1 for 1.0, or the reverse"
    return KNOWN.get(row["id"])


def read_real_answers(folder, rows):
    """Yield (id, calls). Servers refuse a dot in a function's name, so the models wrote an underscore."""
    for file in sorted(folder.rglob("*_result.json")):
        for line in file.read_text().splitlines():
            result = json.loads(line)
            id_ = result["id"].replace("_function", "").replace("simple_", "simple_python_")  # as they were in 2024
            if id_ not in rows or not isinstance(result["result"], list):
                continue
            names = {function["name"].replace(".", "_"): function["name"] for function in rows[id_]["function"]}
            with suppress(ValueError, TypeError, AttributeError):  # both sides fail what is no list of calls
                pairs = [pair for call in result["result"] for pair in call.items()]
                yield id_, [(names.get(name, name), dict(json.loads(given))) for name, given in pairs]


def ask_checker(package, rows, answers):
    """Return the checker's type of error for each answer, which is "" if it accepts that."""
    found = [file for pattern in CHECKER_FILES for file in package.glob(pattern)]
    files = {str(file.relative_to(package.parent)): file.read_bytes() for file in found}
    files |= {"check.py": IN_BOX, "answers.json": json.dumps([rows, answers])}
    with sandbox.box(files, LIMITS, level=sandbox.level()) as box:
        done = box.run([os.path.realpath(sys.executable), "-I", "-S", "check.py"])
    if not done.ok:
        sys.exit(f"the checker does not run ({done.ended_by}): {done.stderr.decode()[-2000:]}")
    return done.stdout.decode().splitlines()


def compare_category(package, category, result_folders, judge, counts, differences):
    (file,) = package.glob(f"data/BFCL_v?_{category}.json")
    rows = {row["id"]: row for _, row in read_source_rows(file, "tasks")}
    tasks = {id_: parse_prompt(row) for id_, row in rows.items()}

    rng = random.Random(0)
    answers = []
    for id_, task in tasks.items():
        calls = [(call.name, json.loads(call.arguments)) for call in read_calls(task.reference, ())]
        answers += [("mutated", how, id_, mutant) for how, mutant in list_mutants(calls, rows[id_], rng)]
    for folder in result_folders:
        answers += [("real", folder.name, *answer) for answer in read_real_answers(folder, rows)]

    errors = ask_checker(package, rows, [answer[2:] for answer in answers])
    for (origin, how, id_, calls), error in zip(answers, errors, strict=True):
        text = write_calls([ToolCall(name, json.dumps(arguments)) for name, arguments in calls]) or "No."
        ours = judge.verifier.judge(Answer(text, tasks[id_]))
        counts[origin].update(answers=1, accepted=not error, equal=ours.success != bool(error))
        if ours.success == bool(error):
            why = explain_difference(calls, rows[id_]) if ours.success else None
            differences[origin, why or NOT_LISTED].append(f"{id_}, {how}: {error or ours.details}")


def main(package, *result_folders):
    counts = defaultdict(Counter)
    differences = defaultdict(list)
    with closing(Judge()) as judge:
        for category in CATEGORIES:
            compare_category(package, category, result_folders, judge, counts, differences)

    for origin, count in counts.items():
        print(f"{origin}: {count['equal']} of {count['answers']} agree; the checker accepts {count['accepted']}")
    for (origin, why), cases in sorted(differences.items()):
        examples = cases if why == NOT_LISTED else cases[:1]
        print(f"{len(cases)} {origin}: {why}", *(f"  {case}" for case in examples), sep="\n")
    return any(why == NOT_LISTED for _, why in differences)


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:])))
