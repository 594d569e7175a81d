"""Reads rows of public datasets whose tests are code in the answer's language."""

from __future__ import annotations

import ast
import re
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.judge.answers.detect import detect_language, detect_main_language, parse_language
from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.importers.field_use import FieldRecord
from haloforge.judge.importers.shapes.common import drop_fields, join_lines, read_text_field
from haloforge.judge.importers.sources.files import parse_structure
from haloforge.judge.languages import LANGUAGES
from haloforge.judge.tasks.hints import add_starter
from haloforge.judge.tasks.values import Row, shorten

_GO_ASSERT = "github.com/stretchr/testify/assert"
_GO_STANDARD = re.compile(r"^[a-z0-9]+(?:/[a-z0-9]+)*$")
"""Matches the import path of a standard package, which has no domain name in it."""
_GO_SHIM = """
type assertions struct{ t *testing.T }
type assertPackage struct{}

var assert assertPackage

func (assertPackage) New(t *testing.T) assertions { return assertions{t} }
func (a assertions) Equal(want, got interface{}, _ ...interface{}) bool {
	a.t.Helper()
	if !reflect.DeepEqual(want, got) {
		a.t.Errorf("want %v, got %v", want, got)
		return false
	}
	return true
}
func (a assertions) NotEqual(unwanted, got interface{}, _ ...interface{}) bool {
	a.t.Helper()
	if reflect.DeepEqual(unwanted, got) {
		a.t.Errorf("unwanted %v", got)
		return false
	}
	return true
}
func (a assertions) True(got bool, _ ...interface{}) bool  { a.t.Helper(); return a.Equal(true, got) }
func (a assertions) False(got bool, _ ...interface{}) bool { a.t.Helper(); return a.Equal(false, got) }
func (a assertions) Nil(got interface{}, _ ...interface{}) bool {
	a.t.Helper()
	v := reflect.ValueOf(got)
	if got == nil || v.Kind() == reflect.Ptr && v.IsNil() {
		return true
	}
	a.t.Errorf("want nil, got %v", got)
	return false
}
func (a assertions) InDelta(want, got interface{}, delta float64, _ ...interface{}) bool {
	a.t.Helper()
	number := reflect.TypeOf(0.0)
	w, g := reflect.ValueOf(want).Convert(number).Float(), reflect.ValueOf(got).Convert(number).Float()
	if w-g > delta || g-w > delta {
		a.t.Errorf("want %v, got %v", want, got)
		return false
	}
	return true
}
"""
"""The parts of testify that HumanEval-X uses, written in standard Go."""


def read_test_code(row: Row, record: FieldRecord) -> Row:
    """Read a row of HumanEval, HumanEval+ or BigCodeBench, or of a set that has their fields in another language."""
    tests = row["test"]
    record.move("tests", "test")
    language = None if row.get("language") else _find_other_language(row)
    if language:
        return {"test": None, "tests": tests, "language": language}
    return {"test": None, "tests": tests, "tests_kind": "python"}


def _find_other_language(row: Row) -> str | None:
    """Return the language of a row whose tests are not Python: that of its id ("C/7"), else that of its code."""
    tests = row["test"]
    if not isinstance(tests, str):
        return None

    prefix, slash, _ = str(row.get("task_id")).partition("/")
    language = parse_language(prefix) if slash else None
    if language is None and parse_python(tests) is None:
        language = detect_language(f"{row['prompt']}\n{tests}") or detect_main_language(tests)
    return None if language == "python" else language


def leetcode(row: Row, record: FieldRecord) -> Row:
    """LeetCodeDataset: {query, prompt, test, entry_point: "Solution().name"}; `prompt` is code that the tests need."""
    record.became["prompt"] = "tests"
    record.move("prompt", "query")
    record.move("tests", "test", "entry_point")
    return {
        **drop_fields("test", "query", "starter_code", "problem_description", "input_output", "entry_point"),
        "prompt": read_text_field(row, "query"),
        "tests": f"{row['prompt']}\n\n{row['test']}\n\ncheck({row['entry_point']})\n",
        "tests_kind": "python",
        "id": row.get("id", row.get("task_id")),
    }


_HUMANEVAL_X_FIELDS = {name: language.humaneval_x for name, language in LANGUAGES.items() if language.humaneval_x}


def human_eval_x(row: Row, record: FieldRecord) -> Row:
    """Read a row of HumanEval-X or HumanEvalPack, whose task_id names the language ("CPP/0")."""
    language = parse_language(str(row["task_id"]).partition("/")[0])
    if language not in _HUMANEVAL_X_FIELDS:
        raise BadInput(
            f"task_id is {row['task_id']!r}; from HumanEval-X only {', '.join(_HUMANEVAL_X_FIELDS)} are supported"
        )

    tests = row["test"]
    record.move("tests", "test")
    if _HUMANEVAL_X_FIELDS[language]["tests_kind"] == "go_test":
        record.note("tests", "test_setup")
        setup = row.get("test_setup") or "package main\n"
        tests = adapt_go_test(setup + "\n" + tests)
    if language == "cpp" and not re.search(r"#\s*undef\s+NDEBUG", tests):  # NDEBUG would turn the asserts off
        tests = "#undef NDEBUG\n#include <assert.h>\n" + tests

    return {
        **drop_fields("test", "test_setup", "example_test", "import", "declaration"),
        "prompt": row["prompt"],
        "tests": tests,
        **_HUMANEVAL_X_FIELDS[language],
        "language": language,
    }


def mbpp(row: Row, record: FieldRecord) -> Row:
    """MBPP: {text or prompt, test_list, test_setup_code or test_imports, code}; MBPP+ has a larger `test` besides."""
    setup = row.get("test_setup_code") or "\n".join(_list(row.get("test_imports")))
    statements = _list(row["test_list"])
    if not all(isinstance(line, str) for line in statements) or not statements:
        raise BadInput(f"test_list is not a list of statements: it is {shorten(row['test_list'])}")

    # MBPP+'s `test` already includes the cases of `test_list`. For any other row, both fields are run.
    plus_tests = read_text_field(row, "test")
    parts = [setup, plus_tests] if "assertion(" in plus_tests else [setup, plus_tests, *statements]
    tests = "\n".join(filter(None, parts))

    row_tests = join_lines(parse_structure(row.get("tests"))) or ""
    are_asserts = isinstance(row_tests, str) and re.search(r"\bassert", row_tests)
    if row_tests and not are_asserts:
        raise BadInput('the row has "test_list", and "tests" of another form; put them all into "tests"')
    if row_tests not in tests:
        tests = row_tests if tests in row_tests else f"{tests}\n{row_tests}"

    record.note("prompt", "text")
    record.move(
        "tests", "test_list", "test", "tests", "test_setup_code" if row.get("test_setup_code") else "test_imports"
    )
    return {
        **drop_fields("test_list", "test", "test_setup_code", "test_imports", "challenge_test_list", "text"),
        "prompt": row.get("text") or row.get("prompt"),
        "tests": tests.replace("\r\n", "\n"),
        "tests_kind": "python",
    }


_MBPP_SPLITS = ((10, "prompt"), (510, "test"), (600, "validation"), (974, "train"))
"""The last task id of each split."""


def find_mbpp_split(row: Row) -> str | None:
    """Return an MBPP task's split by the id ranges of its paper. Tasks 1 to 10 are the few-shot split `prompt`."""
    match = re.fullmatch(r"(?:mbpp/)?(\d{1,3})", str(row.get("task_id", row.get("id"))), re.I)
    if match is None:
        return None
    number = int(match[1])
    return next((split for last_number, split in _MBPP_SPLITS if number <= last_number), None)


def is_measured_in_mbpp(row: Row) -> bool:
    """Return whether the row is in MBPP's test split or in MBPP+. Having a `test_list` is not enough."""
    is_from_mbpp = "code" in row and bool(row.keys() & {"challenge_test_list", "test_setup_code", "test_imports"})
    split = find_mbpp_split(row) if is_from_mbpp else None
    is_in_mbpp_plus = bool(split and row.get("test"))
    return split == "test" or is_in_mbpp_plus


def find_mbpp_head(row: Row) -> str:
    """Return the first line of the function that the tests call; MBPP's questions mostly do not name it."""
    module = parse_python(str(row.get("code")))
    if module is None:
        return ""

    tests = str(row.get("test_list") or row.get("tests"))
    for node in reversed(module.body):  # helpers come before the function that uses them
        if isinstance(node, ast.FunctionDef) and re.search(rf"\b{node.name}\b", tests):
            return f"def {node.name}({ast.unparse(node.args)}):"
    return ""


_MBXP_ID = re.compile(r"MB[A-Z]+P/(\d+)")
_MBXP_EXAMPLE = r"[ \t]*(?://+|\*) >+ .*\n[ \t]*(?://+|\*(?!/)) .*\n"
"""Matches an example in a comment: a line with a call, and a line with its result."""


def mbxp(row: Row, record: FieldRecord) -> Row:
    """MBXP and Multilingual HumanEval: HumanEval's fields, and the language of `test`.

    MBXP's prompts show all three tests, so an answer could pass by repeating them. Only the first is kept.
    """
    language = parse_language(row["language"])
    if language is None:
        raise BadInput(f"language is {row['language']!r}, which haloforge does not know (docs/reference/languages.md)")

    prompt = row["prompt"]
    if _MBXP_ID.fullmatch(str(row.get("task_id"))):
        prompt = re.sub(f"({_MBXP_EXAMPLE})(?:{_MBXP_EXAMPLE})+", r"\1", prompt, count=1)
    record.move("tests", "test")
    return {"test": None, "tests": row["test"], "prompt": prompt}


def is_measured_in_mbxp(row: Row) -> bool:
    """Return whether the row is in Multilingual HumanEval, or has an id from MBPP's test split."""
    task_id = str(row.get("task_id"))
    if match := _MBXP_ID.fullmatch(task_id):
        return find_mbpp_split({"task_id": match[1]}) == "test"
    return task_id.startswith("HumanEval")


_MULTIPL_E_FIELDS = {name: language.multipl_e for name, language in LANGUAGES.items() if language.multipl_e}
_CSHARP_CHECK = '    static void Check(bool ok) { if (!ok) throw new System.Exception("assertion failed"); }\n'


def multipl_e(row: Row, record: FieldRecord) -> Row:
    """Read a MultiPL-E row, and drop the brace with which its tests close the prompt's function."""
    declared = row.get("language") or str(row.get("name", "")).rpartition("_")[2]
    language = parse_language(declared)
    if language not in _MULTIPL_E_FIELDS:
        raise BadInput(f"language is {declared!r}; from MultiPL-E only {', '.join(_MULTIPL_E_FIELDS)} are supported")

    tests = row["tests"]
    record.keep("tests")
    if _MULTIPL_E_FIELDS[language]["tests_kind"] == "append_main":
        tests = re.sub(r"\A\s*\}[ \t]*\n?", "", tests)
    if language == "csharp" and "Debug.Assert(" in tests:  # does nothing in a program built without DEBUG
        tests = _CSHARP_CHECK + tests.replace("Debug.Assert(", "Check(")
    return {"tests": tests, "language": language, **_MULTIPL_E_FIELDS[language]}


def _list(value: Any) -> list[Any]:
    """Return the value as a list, parsed from a string if needed, as for CSV; [] if it is not a list."""
    parsed = parse_structure(value)
    return parsed if isinstance(parsed, list) else []


def kod_code(row: Row, record: FieldRecord) -> Row:
    """KodCode: {question, test, test_info, solution}, where `test` is a pytest module that imports `solution`."""
    declarations = [function.get("function_declaration") for function in _list(row.get("test_info"))]
    starter = "\n".join(str(declaration) for declaration in declarations if declaration)
    record.note("prompt", "test_info")
    record.move("files", "test")
    return {
        **drop_fields("test", "test_info"),
        "prompt": add_starter(row["prompt"], starter) if isinstance(row["prompt"], str) else row["prompt"],
        "tests_kind": "files",
        "files": {"test_solution.py": read_text_field(row, "test")},
        "code_path": "solution.py",
        "cmd": "python -m pytest test_solution.py",
    }


def adapt_go_test(text: str) -> str:
    """Rewrite a Go test file so that it needs only the standard library.

    Raises:
        BadInput: it imports something else.
    """
    import_paths = dict.fromkeys(re.findall(r"^[ \t]*(?:import[ \t]+)?\"([\w./-]+)\"[ \t]*$", text, re.M))
    text = re.sub(r"^import[ \t]*\([^)]*\)[ \t]*$|^import[ \t]+\"[^\"]*\"[ \t]*$", "", text, flags=re.M)
    third_party = [path for path in import_paths if path != _GO_ASSERT and not _GO_STANDARD.match(path)]
    if third_party:
        raise BadInput(f"the tests import {', '.join(third_party)}; only Go's standard library is available")

    shim = _GO_SHIM if _GO_ASSERT in import_paths else ""
    packages = {path for path in import_paths if path != _GO_ASSERT} | {"testing"}
    if shim:
        packages.add("reflect")

    # Go refuses an import that is not used.
    imports = "import (\n"
    for path in sorted(packages):
        package_name = path.rpartition("/")[2]
        if re.search(rf"\b{package_name}\.", text + shim):
            imports += f'\t"{path}"\n'
    imports += ")\n"

    package_clause = re.search(r"^package\s+\w+[ \t]*$", text, re.M)
    head = text[: package_clause.end()] if package_clause else "package main"
    rest = text[package_clause.end() :] if package_clause else text
    return f"{head}\n\n{imports}{shim}\n{rest.strip()}\n"
