"""Reads tests made of inputs and expected outputs, for a program or a Python function, in datasets' usual formats."""

from __future__ import annotations

import contextlib
import json
import math
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.core.records import MATH
from haloforge.judge.answers.detect import parse_language
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.guesses.final_answers import read_ground_truth
from haloforge.judge.importers.shapes.common import drop_fields, join_lines, read_text_field
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.profiles import CALLS_HEAD, OWN_PROFILE, PROFILES, CallRule
from haloforge.judge.tasks.values import Row, shorten

_NESTED_TEST_KEYS = ("test_cases", "tests", "input_output", "verification_info", "ground_truth")
"""The keys under which an object may hold its tests."""
_INPUT_OUTPUT_KEYS = (("inputs", "outputs"), ("input", "output"), ("stdin", "stdout"))
_CALL_TEST_TYPES = ("functional", "function_call", "call_based")
_CODE = re.compile(r"\bassert|\bmain\s*\(|\btest|\bcheck\s*\(", re.I)
"""A text counts as test code only if this matches in it."""
_NUMBER_KEY = re.compile(r"-?(?:0|[1-9]\d*)")


def parse_checks(
    value: Any, name: str, starter: str = "", function: str | None = None, rule: CallRule = OWN_PROFILE.calls
) -> Row:
    """Return a row's test fields, from a value that holds inputs and outputs in one of the usual forms.

    The value may be {inputs, outputs, fn_name?}, a list of {input, output, type?, fn_name?}, or an object with one of
    these under a key such as `test_cases`. Each may also be a JSON string. Other strings, and lists of statements, are
    test code.

    Args:
        name: the field's name, for messages.
        starter: the starter code, which shows whether the function is a method of `class Solution`.
        function: the name of the function to call, if the tests do not give it.
        rule: how that function's results are compared.

    Raises:
        BadInput: the value has another form.
    """
    value = parse_structure(value)
    if isinstance(value, Mapping):
        return _parse_object(value, name, starter, function, rule)
    if isinstance(value, list) and all(isinstance(case, Mapping) for case in value):
        return _parse_cases(value, name, starter, function, rule)
    if _is_test_code(value):
        return {"tests": value or None}
    raise BadInput(f"{name} is {shorten(value)}; expected a list of cases, or an object with inputs and outputs")


def _parse_object(value: Mapping[str, Any], name: str, starter: str, function: str | None, rule: CallRule) -> Row:
    """Read an object that wraps the tests, is a single case, or has a list of inputs and one of outputs."""
    nested_key = next((key for key in _NESTED_TEST_KEYS if value.get(key)), None)
    if nested_key:
        language = parse_language(str(value.get("language") or ""))
        function = value.get("fn_name") or function
        fields = parse_checks(value[nested_key], f"{name}.{nested_key}", starter, function, rule)
        return {"language": language, **fields} if language else fields

    keys = next((pair for pair in _INPUT_OUTPUT_KEYS if set(pair).issubset(value)), None)
    is_single_case = keys and not any(isinstance(value[key], list) for key in keys)
    if is_single_case:
        return parse_checks([value], name, starter, function, rule)
    if keys is None or not all(isinstance(value[key], list) for key in keys):
        raise BadInput(f"{name} is an object without inputs and outputs; expected a list of cases")

    inputs, outputs = (value[key] for key in keys)
    if len(inputs) != len(outputs):
        raise BadInput(f"{name} has {len(inputs)} inputs and {len(outputs)} outputs; expected the same number")

    function = value.get("fn_name") or function
    if function:
        return format_calls(function, inputs, outputs, starter, rule)
    return _format_stdio_cases(
        [{"input": stdin, "output": stdout} for stdin, stdout in zip(inputs, outputs, strict=True)]
    )


def _parse_cases(cases: list[Row], name: str, starter: str, function: str | None, rule: CallRule) -> Row:
    """Read a list of cases, which either run a program or call a function."""
    kinds = {str(case.get("testtype") or case.get("type") or "stdin") for case in cases}
    function = next((case["fn_name"] for case in cases if case.get("fn_name")), function)

    if not function and kinds.isdisjoint(_CALL_TEST_TYPES):
        unknown = kinds - {"stdin", "stdin_stdout", "stdio"}
        if unknown:
            raise BadInput(f"testtype is {' and '.join(sorted(unknown))}; only stdin and functional are supported")
        return _format_stdio_cases(cases)

    problem = f"{name} has tests of type {' and '.join(sorted(kinds))}"
    if not function:
        raise BadInput(f"{problem}, but names no function (fn_name, or func_name in metadata)")
    if not kinds <= {*_CALL_TEST_TYPES, "stdin"}:
        raise BadInput(problem)

    if rule.tuple_levels and "functional" in kinds:
        rule = replace(rule, wrapped=False)
    inputs = [case["input"] for case in cases]
    outputs = [case["output"] for case in cases]
    return format_calls(function, inputs, outputs, starter, rule)


def _is_test_code(value: Any) -> bool:
    """Return whether the value is a text or a list of texts, and either empty or recognisably code."""
    lines = value if isinstance(value, list) else [value]
    if not all(isinstance(line, str) for line in lines):
        return False
    return not any(lines) or any(_CODE.search(line) for line in lines)


def list_cases(value: Any, name: str) -> list[Row]:
    """Return a list of cases, given such a list, {input: […], output: […]}, or JSON of either. Raises BadInput."""
    parsed = parse_structure(value)
    if isinstance(parsed, Mapping):
        return parse_checks(parsed, name)["tests"] or []
    if not isinstance(parsed, list):
        raise BadInput(f"{name} is not JSON, or no list of cases: {shorten(parsed)}")
    return parsed


def _format_stdio_cases(cases: list[Row]) -> Row:
    """Return the test fields for cases that give a program its input and compare its output."""
    label_keys = ("type", "testtype", "fn_name")
    stdio_cases = []
    for case in cases:
        stdio_cases.append({key: join_lines(value) for key, value in case.items() if key not in label_keys})
    return {"tests": stdio_cases, "tests_kind": "stdio" if stdio_cases else None}


def format_calls(name: str, inputs: list[Any], outputs: list[Any], starter: str, rule: CallRule) -> Row:
    """Return test fields with one Python assert for each call of the function.

    If all inputs are strings, each is read as one JSON argument per line, and the outputs as JSON too.
    """
    if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z_]\w*", name):
        raise BadInput(f"fn_name is {shorten(name)}; expected the name of a Python function")

    if all(isinstance(arguments, str) for arguments in inputs):
        with contextlib.suppress(ValueError):  # if any string is not JSON, all stay strings
            parsed_inputs = [_parse_json_lines(arguments) for arguments in inputs]
            outputs = [json.loads(expected) if isinstance(expected, str) else expected for expected in outputs]
            inputs = parsed_inputs

    callee = f"Solution().{name}" if re.search(r"\bclass\s+Solution\b", starter) else name
    asserts = [
        _write_assert(callee, arguments, expected, rule) for arguments, expected in zip(inputs, outputs, strict=True)
    ]
    if not asserts:
        return {"tests": None, "tests_kind": None, "entry_point": name, "language": "python"}

    helper = _PLAIN if rule.tuple_levels is None else _PLAIN_TO_A_DEPTH
    return {"tests": "\n".join([helper, *asserts]), "tests_kind": "python", "entry_point": name, "language": "python"}


def _parse_json_lines(text: str) -> list[Any]:
    return [json.loads(line) for line in text.split("\n") if line.strip()]


def _write_assert(callee: str, case_input: Any, expected: Any, rule: CallRule) -> str:
    arguments = case_input if isinstance(case_input, list) else [case_input]
    call = f"{callee}({', '.join(_literal(_restore_integer_keys(argument)) for argument in arguments)})"

    # Some sets wrap the expected value in a list, so a list of one value also stands for that value.
    accepted = [expected]
    if rule.wrapped and isinstance(expected, list) and len(expected) == 1:
        accepted.append(expected[0])

    # `_plain` turns tuples into lists, since JSON has none.
    if rule.tuple_levels is None:
        result = f"_plain({call})"
    else:
        depth = rule.tuple_levels + len(accepted) - 1
        result = f"_plain({call}, {depth})"

    fits_a_float = type(expected) in (int, float) and abs(expected) < 2**53
    if rule.tolerance and fits_a_float:
        relative = rule.tolerance * abs(expected) if isinstance(expected, float) else 0
        return f"assert abs(float({result}) - {expected!r}) <= {relative + 1e-8!r}"

    literals = []
    for value in accepted:
        literals += [_literal(value), _literal(_restore_integer_keys(value))]
    return f"assert {result} in [{', '.join(dict.fromkeys(literals))}]"


_PLAIN = f"""{CALLS_HEAD}value):
    return [_plain(v) for v in value] if isinstance(value, (list, tuple)) else value

"""
_PLAIN_TO_A_DEPTH = f"""{CALLS_HEAD}value, depth):
    return [_plain(v, depth - 1) for v in value] if depth and isinstance(value, (list, tuple)) else value

"""


def _restore_integer_keys(value: Any) -> Any:
    """Convert the keys of dicts to integers where all are digits, because JSON has only string keys."""
    if isinstance(value, list):
        return [_restore_integer_keys(inner) for inner in value]
    if not isinstance(value, dict):
        return value
    has_number_keys = all(_NUMBER_KEY.fullmatch(key) for key in value)
    return {int(key) if has_number_keys else key: _restore_integer_keys(inner) for key, inner in value.items()}


class _NonFiniteFloat(float):
    """inf or nan, which Python has no literals for."""

    def __repr__(self) -> str:
        return f"float('{float(self)}')"


def _literal(value: Any) -> str:
    return repr(_wrap_non_finite(value))


def _wrap_non_finite(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _wrap_non_finite(inner) for key, inner in value.items()}
    if isinstance(value, list):
        return [_wrap_non_finite(inner) for inner in value]
    return _NonFiniteFloat(value) if isinstance(value, float) and not math.isfinite(value) else value


def codeforces(row: Row, record: FieldRecord) -> Row:
    """Read a row of open-r1's Codeforces: a question in sections, and a checker if several answers are right."""
    if (row.get("input_mode") or "stdio") != "stdio":
        raise BadInput(
            f"input_mode is {row['input_mode']!r}: the problem reads a file; only stdin and stdout are supported"
        )
    if not row["official_tests"]:
        raise BadInput("official_tests is empty; leave out rows without tests")

    parts = [read_text_field(row, "title"), read_text_field(row, "description")]
    parts += [f"{title}\n{row[key]}" for key, title in _SECTIONS.items() if row.get(key)]
    for example in row.get("examples") or []:
        parts.append(f"Example\nInput\n{example['input']}\nOutput\n{example['output']}")

    question = row["prompt"]
    if not question:
        record.note("prompt", "title", "description", "examples", *_SECTIONS)
        question = "\n\n".join(part.strip() for part in parts if part)
    if isinstance(question, str):
        question = question.strip()

    checker = row.get("checker")
    if row.get("generated_checker"):
        record.move("checker", "generated_checker")
        checker = {"language": "python", "code": row["generated_checker"], "protocol": "open-r1"}
    return {"prompt": question, "checker": checker}


_SECTIONS = {"input_format": "Input", "output_format": "Output", "note": "Note"}


def read_reward_model(row: Row, record: FieldRecord) -> Row:
    """Read a verl row whose `data_source` has no profile. Its ground_truth is read only if it is a final answer."""
    reward_model = parse_structure(row["reward_model"])
    if isinstance(reward_model, Mapping) and row.get("ability") != "code":
        answers = read_ground_truth(reward_model.get("ground_truth"), str(row.get("prompt")))
        if answers:
            record.move("answers", "reward_model")
            return {"reward_model": None, "answers": list(answers), "metric": MATH}

    known_sources = PROFILES["Eurus"].where["data_source"].replace("|", ", ")
    raise BadInput(
        f"the row's tests are in reward_model, and what they mean depends on its data_source, "
        f"{shorten(row.get('data_source'))}; haloforge knows {known_sources}, and final answers. Put what is in "
        'reward_model.ground_truth under the name "tests" (docs/reference/tasks.md), and remove reward_model'
    )


def cases_in_the_row(row: Row, record: FieldRecord) -> Row:
    """Read a case from the row itself (input or stdin, and an expected output), or its lists of inputs and outputs."""
    list_fields = _find_list_fields(row)
    if list_fields:
        inputs, outputs = (parse_structure(row[name]) for name in list_fields)
        label = " and ".join(list_fields)
        tests = parse_checks({"inputs": inputs, "outputs": outputs}, label, starter=str(row.get("prompt")))
        record.move("tests", *list_fields)
        return {**drop_fields(*list_fields), **tests}

    input_field = next((name for name in ("input", "stdin") if row.get(name) is not None), "")
    output_field = next(name for name in EXPECTED_OUTPUT_KEYS if row.get(name) is not None)
    case = {"input": row.get(input_field, ""), "output": row[output_field]}
    record.move("tests", input_field, output_field)
    return {**drop_fields(input_field, output_field), **_format_stdio_cases([case])}


EXPECTED_OUTPUT_KEYS = ("expected_output", "expected_stdout")
_LIST_FIELDS = (("inputs", "outputs"), ("inputs", "expected_outputs"))


def has_cases(row: Row) -> bool:
    """Whether the row itself is a test case."""
    has_expected_output = any(row.get(name) is not None for name in EXPECTED_OUTPUT_KEYS)
    return has_expected_output or _find_list_fields(row) is not None


def _find_list_fields(row: Row) -> tuple[str, str] | None:
    """Return the names of the row's list of inputs and its list of outputs, if it has both."""
    for inputs, outputs in _LIST_FIELDS:
        if row.get(inputs) and row.get(outputs):
            return inputs, outputs
    return None
