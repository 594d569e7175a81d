"""Detect tests that affect the answer through their process or through files, and so must share its process.

In two sandboxes the answer would not see a file that the tests write, or a mock that they put on `input`. A right
answer then fails, and a wrong one may pass, such as one that should delete its file and does not. This is decided from
the tests and the reference, never from an answer.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterator
from typing import NamedTuple

from haloforge.core.records import Task
from haloforge.judge.answers.lexing import parse_python
from haloforge.judge.kinds.python.plan import Suite
from haloforge.judge.kinds.python.plan.imports import LIBRARY_MODULES

_FILE_FUNCTIONS = frozenset((
    "os.remove", "os.unlink", "os.mkdir", "os.makedirs", "os.rmdir", "os.rename", "os.listdir", "os.stat", "os.chdir",
    "os.path.exists", "os.path.isfile", "os.path.isdir", "os.path.getsize", "zipfile.ZipFile", "tarfile.open",
    "gzip.open", "shelve.open", "os.walk", "os.scandir", "glob.glob", "glob.iglob",
))  # fmt: skip
_FILE_MODULES = ("tempfile.", "shutil.")
_PATH_METHODS = frozenset(("write_text", "write_bytes", "read_text", "read_bytes", "touch", "mkdir", "exists"))
_FILE_FIXTURES = frozenset(("tmp_path", "tmpdir", "tmp_path_factory"))
_DECIMAL_CONTEXT_FUNCTIONS = frozenset(("decimal.getcontext", "decimal.setcontext", "decimal.localcontext"))
_USES_ENVIRONMENT = "environ|getenv|expandvars|expanduser"
_FORWARDED = ("sys.stdout", "sys.stderr")
"""The answer's output is forwarded to the tests' process, so tests may replace these streams there."""
_CAPTURES_LOGS = re.compile(r"\b(?:assert(?:No)?Logs|caplog)\b")
_CAPTURES_WARNINGS = re.compile(
    r"\b(?:assertWarns(?:Regex)?|recwarn|pytest\.warns|deprecated_call|catch_warnings\(record)\b"
)
_SHARED_STATE_HINTS = re.compile(
    r"open|os\b|file|shutil|sqlite3|pathlib|glob|tmp|patch|sys\b|seed|context|builtins|import"
)
"""Most tests have none of these words, and need not be parsed."""
_MOCKED_METHOD = re.compile(r"(?<!\bself)\.\w+\.(?:return_value|side_effect|assert_\w+|call_count|call_args|called)\b")
_INSPECTING_NAME = re.compile(
    r"(?:inspect|pickle|weakref|gc)\.\w+|dataclasses\.(?:is_dataclass|fields|asdict|astuple|replace)"
    r"|typing\.get_type_hints|sys\.getsizeof"
)
_INSPECTING_ATTRIBUTES = frozenset((
    "__annotations__", "__bases__", "__mro__", "__abstractmethods__", "__dataclass_fields__", "__dataclass_params__",
    "__wrapped__", "__code__", "__defaults__", "__closure__",
))  # fmt: skip
_ERROR_CHECKS = ("raises", "assertRaises", "assertRaisesRegex")
_CLASS_CHECKS = ("isinstance", "issubclass", "assertIsInstance")
_RECOGNISED_MODULES = frozenset((
    "collections", "typing", "types", "numbers", "datetime", "decimal", "fractions", "pathlib", "os", "numpy",
))  # fmt: skip
"""Libraries whose classes `isinstance` recognises across two sandboxes."""
_DRIVES_GENERATOR = re.compile(r"\.throw\(|StopIteration[\s\S]*\.value\b|\bnext\([\s\S]*\.close\(\)")
_PLAIN_BASES = frozenset(("list", "dict", "set", "frozenset", "tuple", "str", "int", "float"))
_INSIGHT_HINTS = re.compile(r"import|__|[iI]nstance|issubclass|vars|next")


class _Channel(NamedTuple):
    """A way in which the tests affect the answer, other than by calling it."""

    action: str
    """What the tests do, worded to follow "its tests"."""
    names: str
    """Pattern of the names by which a reference shows that it is affected."""


_FILES = _Channel(
    "use files", r"open|os|pathlib|shutil|glob|sqlite3|shelve|logging|exists|\w*[fF]ile|(?:read|write|load|save|to_)\w*"
)
_ANY_NAME = r"\w+"
_MENTIONS_FILE = re.compile(r"file|path|folder|director|database|\bdisk\b|\w\.[a-z]{2,4}\b", re.I)


def explain_shared_state(task: Task, suite: Suite, reference: str | None, packages: frozenset[str]) -> str:
    """Return why the tests must run in the answer's process, or "" if two sandboxes will work.

    Args:
        packages: the top-level modules that the sandboxes have besides the standard library.
    """
    test_paths = suite.files.keys() - suite.beside.keys()
    test_files = [text for name, text in task.files.items() if name in test_paths]
    channels: list[_Channel] = []
    for text in (task.tests, *test_files):
        # These count whatever the reference does, because tests may check that nothing is logged or warned of.
        if _CAPTURES_LOGS.search(text):
            channels.append(_Channel("capture logs", _ANY_NAME))
        if _CAPTURES_WARNINGS.search(text):
            channels.append(_Channel("capture warnings", _ANY_NAME))

        tree = parse_python(text) if _SHARED_STATE_HINTS.search(text) else None
        if tree:
            channels += _list_channels(tree, has_files=bool(task.files))

        if reference is None and _INSIGHT_HINTS.search(text):  # a reference would show by failing in two sandboxes
            channels += _list_insights(text, packages)

    # A reference may reach a file through the project's other modules.
    reference_code = "\n".join([reference or "", *suite.beside.values()])
    for channel in channels:
        if reference is None:
            is_affected = channel is not _FILES or _may_learn_of_file(task, suite)
        else:
            is_affected = bool(re.search(rf"\b(?:{channel.names})\b", reference_code))
        if is_affected:
            return f"its tests {channel.action}, which does not work with an answer in another sandbox"
    return ""


def _list_insights(text: str, packages: frozenset[str]) -> Iterator[_Channel]:
    """Yield the ways in which tests look at the answer's real objects, for which a stand-in will not do."""
    if "Mock" in text and _MOCKED_METHOD.search(text):
        yield _Channel("give the answer mocks with methods", _ANY_NAME)
    if _DRIVES_GENERATOR.search(text):
        yield _Channel("end a generator, or read its result", _ANY_NAME)
    if re.search(r"\bvars\([A-Z]\w*\)|\b[A-Z]\w*\.__dict__", text):
        yield _Channel("read the __dict__ of a class", _ANY_NAME)

    tree = parse_python(text)
    nodes = list(ast.walk(tree)) if tree else []
    imported = _map_imports(nodes)
    assignments = [node for node in nodes if isinstance(node, ast.Assign) and _is_construction(node.value)]
    constructed = {ast.unparse(node.targets[0]) for node in assignments}
    for node in nodes:
        # An error crosses as a stand-in, which the class of a package does not catch.
        for name in (_name(caught, imported) for caught in _list_caught(node)):
            if name.partition(".")[0] in packages - _RECOGNISED_MODULES:
                yield _Channel(f"catch {name}", _ANY_NAME)

        if isinstance(node, ast.Attribute) and node.attr in _INSPECTING_ATTRIBUTES:
            yield _Channel(f"read {node.attr}", _ANY_NAME)
        if not isinstance(node, ast.Call):
            continue

        name = _name(node.func, imported)
        if _INSPECTING_NAME.fullmatch(name):
            yield _Channel(f"call {name}", _ANY_NAME)
        elif name.rpartition(".")[2] in _CLASS_CHECKS and len(node.args) > 1:
            subject = node.args[0]
            base = _name(node.args[1], imported)
            is_no_plain_data = name == "issubclass" or _is_construction(subject) or ast.unparse(subject) in constructed
            if _is_foreign_class(base) or (base in _PLAIN_BASES and is_no_plain_data):
                yield _Channel(f"ask whether something is a {base}", _ANY_NAME)


def _list_caught(node: ast.AST) -> list[ast.expr]:
    """Return the classes that an `except` clause, or a call such as `pytest.raises`, catches."""
    caught = None
    if isinstance(node, ast.ExceptHandler):
        caught = node.type
    elif isinstance(node, ast.Call) and node.args and _name(node.func, {}).rpartition(".")[2] in _ERROR_CHECKS:
        caught = node.args[0]

    if isinstance(caught, ast.Tuple):
        return caught.elts
    return [caught] if caught else []


def _is_foreign_class(name: str) -> bool:
    """Whether this is a library's class that no stand-in is an instance of. Exceptions cross with their classes."""
    module = name.partition(".")[0]
    is_library = "." in name and module in LIBRARY_MODULES - _RECOGNISED_MODULES
    return name == "property" or (is_library and not name.endswith("Error"))


def _is_construction(node: ast.expr) -> bool:
    """Whether this looks like `Stack()` or `Color.RED`."""
    if isinstance(node, ast.Attribute):
        return isinstance(node.value, ast.Name) and node.value.id[0].isupper() and node.attr.isupper()
    return isinstance(node, ast.Call) and ast.unparse(node.func).rpartition(".")[2][:1].isupper()


def _may_learn_of_file(task: Task, suite: Suite) -> bool:
    """Whether an answer could know a file's name: not if the prompt names none and the tests give it only numbers."""
    if task.files or not suite.asked or _MENTIONS_FILE.search(task.text):
        return True
    names = "|".join(map(re.escape, suite.asked))
    calls_with_numbers = re.findall(rf"\b(?:{names})\([-\d\s.,\[\]]+\)(?!\.)", task.tests)
    return len(calls_with_numbers) < len(re.findall(rf"\b(?:{names})\b", suite.text))


def _list_channels(tree: ast.Module, has_files: bool) -> Iterator[_Channel]:
    """Yield what the tests share with the answer.

    Args:
        has_files: whether the task has files. If so, merely reading a file does not count as shared state.
    """
    nodes = list(ast.walk(tree))
    imported = _map_imports(nodes)
    calls = [(_name(node.func, imported), node) for node in nodes if isinstance(node, ast.Call)]

    has_fixture = any(isinstance(node, ast.arg) and node.arg in _FILE_FIXTURES for node in nodes)
    has_paths = any(name.startswith("pathlib.") for name, _ in calls)
    if has_fixture or any(_touches_file(name, call, has_files, has_paths) for name, call in calls):
        yield _FILES

    # Tests that also draw random numbers are taken to seed the generator for their own inputs.
    draws = {name for name, _ in calls if name.startswith("random.")}
    if draws == {"random.seed"}:
        yield _Channel("seed the module random", "random")

    if any(name in _DECIMAL_CONTEXT_FUNCTIONS for name, _ in calls):
        yield _Channel("use the context of the module decimal", "[Dd]ecimal")

    replaced = [_find_replaced(name, call, imported) for name, call in calls]
    stores = [node for node in nodes if isinstance(getattr(node, "ctx", None), ast.Store | ast.Del)]
    replaced += [_name(node, imported) for node in stores if isinstance(node, ast.Attribute)]
    replaced += [_name(node.value, imported) for node in stores if isinstance(node, ast.Subscript)]
    for target in filter(None, replaced):
        module = target.partition(".")[0]
        is_module = "." in target and module in sys.stdlib_module_names
        if target.startswith("os.environ"):
            yield _Channel("set environment variables", _USES_ENVIRONMENT)
        elif target == "sys.stdin":
            yield _Channel("replace sys.stdin", "stdin|input|fileinput")
        elif is_module and target not in _FORWARDED:
            yield _Channel(f"replace {target}", re.escape(target.rpartition(".")[2]))


def _touches_file(name: str, call: ast.Call, has_files: bool, has_paths: bool) -> bool:
    arguments = [*call.args, *(keyword.value for keyword in call.keywords)]
    texts = [str(node.value) for node in arguments if isinstance(node, ast.Constant)]
    if name in ("open", "io.open"):
        writes = any(re.fullmatch(r"[rbt]*[wax+][bt+]*", text) for text in texts)
        return writes or not has_files
    if name == "sqlite3.connect":
        return ":memory:" not in texts

    method = call.func.attr if isinstance(call.func, ast.Attribute) else ""
    if has_paths and method in _PATH_METHODS:
        return not (has_files and method.startswith("read"))
    return name in _FILE_FUNCTIONS or name.startswith(_FILE_MODULES)


def _find_replaced(name: str, call: ast.Call, imported: dict[str, str]) -> str:
    """Return the full name of what a call of `patch`, `monkeypatch` or `os.environ` replaces; else ""."""
    if re.fullmatch(r"monkeypatch\.(?:set|del)env|os\.putenv|os\.environ\.(?:update|pop|setdefault|clear)", name):
        return "os.environ"
    if not call.args or not re.search(r"(?:^|\.)patch(?:\.object|\.dict)?$|^monkeypatch\.set(?:attr|item)$", name):
        return ""

    first, *others = call.args
    if isinstance(first, ast.Constant):
        target = str(first.value)
        # `solution.time.sleep` is a function of the module `time`, which the answer has imported.
        return target.removeprefix("solution.") if target.count(".") > 1 else target

    attribute = ""
    if others and isinstance(others[0], ast.Constant):
        attribute = str(others[0].value)
    return f"{_name(first, imported)}.{attribute}".rstrip(".")


def _map_imports(nodes: list[ast.AST]) -> dict[str, str]:
    """Map the names that the tests bind to full names. A variable becomes `<name>`, which matches no module."""
    names = {}
    for node in nodes:
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
            names[node.id] = f"<{node.id}>"
        elif isinstance(node, ast.arg) and node.arg != "monkeypatch":
            names[node.arg] = f"<{node.arg}>"

    # An import takes precedence over a variable of the same name.
    for node in nodes:
        if isinstance(node, ast.Import):
            names |= {alias.asname: alias.name for alias in node.names if alias.asname}
        elif isinstance(node, ast.ImportFrom):
            names |= {alias.asname or alias.name: f"{node.module}.{alias.name}" for alias in node.names}
    return names


def _name(node: ast.expr, imported: dict[str, str]) -> str:
    """Return the full name of an expression such as `path.exists`, or "" if it is not a dotted name."""
    if isinstance(node, ast.Name):
        return imported.get(node.id, node.id)
    if not isinstance(node, ast.Attribute):
        return ""
    owner = _name(node.value, imported)
    return f"{owner}.{node.attr}" if owner else ""
