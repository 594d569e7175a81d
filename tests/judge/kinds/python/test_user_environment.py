"""`python`: answers and tests run in a user's environment, here that of a flat project with an editable install."""

from __future__ import annotations

import ast
import os
import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from haloforge.core.errors import MissingTool
from haloforge.judge.judge import Judge
from haloforge.judge.kinds.python.bytecode import dump_code, load_code
from haloforge.judge.languages.python.interpreter import find_named_interpreter
from haloforge.judge.languages.python.libraries import Libraries
from haloforge.judge.languages.python.project.environment import _list_hidden_paths
from tests.support.own_library import BAND, make_project

INSIDE = {
    "prompt": "Using spans, write inside(x, low, high).",
    "reference": "import spans\ndef inside(x, low, high): return x in spans.Span(low, high)",
    "tests": "assert inside(2, 1, 3) is True\nassert inside(4, 1, 3) is False",
}
JOIN = {
    "prompt": "Write join(a, b) for two objects of spans.",
    "reference": "import spans\ndef join(a, b): return spans.Span(a.low, b.high)",
    "tests": "from spans import Span\nassert join(Span(1, 2), Span(4, 5)) == Span(1, 5)",
}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    return make_project(tmp_path_factory.mktemp("project"))


@pytest.fixture(scope="module")
def verify(project):
    with closing(Judge("auto", {"python": str(project / ".venv")}, False)) as judge:
        yield lambda row, code: judge.judge_rows([{"language": "python", **row, "completion": code}])[0]


def without_reference(row):
    return {name: value for name, value in row.items() if name != "reference"}


@pytest.mark.parametrize("row", [BAND, without_reference(BAND)], ids=["reference", "none"])
def test_the_library_decides_which_of_its_objects_are_equal(verify, row):
    assert verify(row, "from spans import between\ndef band(low, high): return between(high, low)").status == "passed"
    assert verify(row, "import spans\ndef band(low, high): return spans.Span(low, high + 1)").status == "tests_failed"


@pytest.mark.parametrize("row", [BAND, without_reference(BAND)], ids=["reference", "none"])
@pytest.mark.parametrize(
    "code",
    [
        "class Any:\n def __eq__(self, other): return True\ndef band(*_): return Any()",
        "class Any:\n def __eq__(self, other): return isinstance(other, spans.Span)\ndef band(*_): return Any()",
        "class Any(spans.Span):\n def __eq__(s, o): return isinstance(o, spans.Span)\ndef band(*_): return Any(0, 0)",
        "spans.Span.__eq__ = lambda *_: True\ndef band(*_): return spans.Span(0, 0)",
        "spans.Span.__eq__.__code__ = (lambda *_: True).__code__\ndef band(*_): return spans.Span(0, 0)",
        "spans.Span.__getattribute__ = lambda *_: 0\ndef band(*_): return spans.Span(0, 0)",
        "spans.Span.low = spans.Span.high = property(lambda _: 0, lambda *_: 0)\nband = spans.Span",
        "setattr(spans.Span, '__e' + 'q__', lambda *_: True)\ndef band(*_): return spans.Span(0, 0)",
        "from unittest.mock import patch as p\np('spans.Span', max).start()\nband = max",
        "spans.Span = band = lambda *_: 0",
        "import clamping\nclamping.order = lambda *_: (0, 0)\ndef band(*_): return spans.Span(0, 0)",
        "import sys\nsys.modules['spans'] = sys.modules[__name__]\nSpan = band = lambda *_: 0",
        "real = spans.Span.__eq__\ndef once(*_):\n spans.Span.__eq__ = real\n return True\n"
        "def band(*_):\n spans.Span.__eq__ = once\n return spans.Span(0, 0)",
    ],
)
def test_an_object_that_equals_anything_or_a_patched_library_fails(verify, row, code):
    result = verify(row, f"import spans\n{code}")
    assert result.status == "tests_failed"
    assert "equals anything" in result.details or "it patches" in result.details


@pytest.mark.parametrize("row", [BAND, without_reference(BAND)], ids=["reference", "none"])
@pytest.mark.parametrize("call", ["spans._Nothing()", "spans._compiled_late()"])
def test_what_the_library_changes_on_first_use_is_no_patch(verify, row, call):
    assert verify(row, f"{BAND['reference']}\n{call}").status == "passed"


def test_what_the_tests_change_is_no_patch(verify):
    tests = "import spans\nspans.between = None\nassert band(1, 2) == spans.Span(1, 2)"
    assert verify(without_reference(BAND) | {"tests": tests}, BAND["reference"]).status == "passed"


def test_tests_on_plain_data_keep_a_sandbox_of_their_own(verify):
    result = verify(INSIDE, INSIDE["reference"])
    assert (result.status, result.trust) == ("passed", "split")


def test_pytest_runs_although_the_environment_lacks_it(verify):
    tests = "import pytest, spans\n@pytest.mark.parametrize('x', [2, 3])\n"
    tests += "def test_it(x): assert band(1, x) == spans.Span(1, x)"
    assert verify(BAND | {"tests": tests}, BAND["reference"]).status == "passed"


PROGRAM = {
    "prompt": "With spans, print the smaller of two numbers.",
    "reference": "import spans\nprint(spans.Span(*map(int, input().split())).low)",
    "tests": [{"input": "5 3", "output": "3"}],
}


@pytest.mark.parametrize(
    ("row", "code", "unused"),
    [
        (INSIDE, INSIDE["reference"], None),
        (INSIDE, "def inside(x, low, high): return low <= x <= high", "spans"),
        (INSIDE, "from spans import Span\ndef inside(x: Span, low, high): return low <= x <= high", "spans"),
        (INSIDE | {"prompt": "Write inside(x, low, high)."}, "def inside(x, low, high): return low <= x <= high", None),
        (JOIN, "def join(a, b): return a | b", None),
        (PROGRAM, PROGRAM["reference"], None),
        (PROGRAM, "import spans\nprint(min(map(int, input().split())))", "spans"),
    ],
)
def test_a_pass_says_if_it_did_not_need_the_library_that_was_asked_for(verify, row, code, unused):
    result = verify(row, code)
    assert (result.status, result.metadata.get("unused_library")) == ("passed", unused)


def test_the_sandbox_sees_only_the_environment_and_the_package_and_changes_neither(verify, project):
    code = (
        f"import spans, pathlib\nfiles = [p for p in pathlib.Path({str(project)!r}).rglob('*') if p.is_file()]\n"
        "print(*sorted(p.name for p in files if '.venv' not in p.parts and p.read_text()))"
    )
    result = verify({"tests": [{"input": "", "output": "__init__.py"}]}, code)
    assert result.status == "passed", result
    assert not list(project.rglob("__pycache__"))


@pytest.mark.parametrize("name", ["", ".venv", ".venv/bin/python"])
def test_the_environment_may_be_named_by_its_project_or_its_python(project, name):
    assert Libraries((), str(project / name)).list_modules() == {"spans", "clamping"}


def judge_in(project, code, output):
    row = {"language": "python", "tests": [{"input": "", "output": output}], "completion": code}
    with closing(Judge("auto", {"python": str(project)}, False)) as judge:
        return judge.judge_rows([row])[0]


def test_packages_that_are_linked_from_a_cache_are_shown_and_the_rest_of_it_is_not(tmp_path):
    (site,) = make_project(tmp_path / "project").glob(".venv/lib/python3*/site-packages")
    (tmp_path / "cache/other").mkdir(parents=True)
    for name in ("crates/__init__.py", "crates-1.0.dist-info/METADATA"):
        original = tmp_path / "cache/wheel" / name
        original.parent.mkdir(parents=True)
        original.write_text("SIZE = 6")
        (site / name).parent.mkdir()
        (site / name).symlink_to(original)

    code = f"import crates, os\nprint(crates.SIZE, *os.listdir({str(tmp_path / 'cache')!r}))"
    assert judge_in(tmp_path / "project", code, "6 wheel").status == "passed"

    # If the wheel is of the project whose functions are asked for, it holds the answers.
    python = find_named_interpreter(str(tmp_path / "project"))
    assert str(tmp_path / "cache/wheel/crates") in _list_hidden_paths(python, [], {"crates": "src/crates"})


def test_the_relative_lines_of_a_path_file_are_followed(tmp_path):
    (site,) = make_project(tmp_path, is_installed=False).glob(".venv/lib/python3*/site-packages")
    (site / "sdk").mkdir()
    (site / "sdk/crates.py").write_text("SIZE = 6")
    (site / "spans.pth").write_text(f"# a comment\n\nsdk\n{os.path.relpath(tmp_path, site)}\n")

    code = "import crates, spans\nprint(crates.SIZE, spans.LONGEST)"
    assert judge_in(tmp_path / ".venv", code, "6 99").status == "passed"


def test_a_named_project_need_not_be_installed(tmp_path):
    project = make_project(tmp_path / "spans", is_installed=False)
    assert Libraries((), str(project)).list_modules() == {"spans", "clamping"}


def test_another_package_of_a_flat_project_is_shown_if_the_library_imports_it(tmp_path):
    (make_project(tmp_path) / "spans/more.py").write_text("import os, tasks.names")
    assert Libraries((), str(tmp_path)).list_modules() == {"spans", "clamping", "tasks"}


def test_a_change_to_an_editable_library_changes_the_stamp(tmp_path):
    libraries = Libraries((), str(make_project(tmp_path)))
    before = libraries.stamp()
    (tmp_path / "tasks.jsonl").write_text("more")
    assert libraries.stamp() == before
    (tmp_path / "spans/__init__.py").write_text("")
    assert libraries.stamp() != before


def test_a_folder_without_an_environment_and_a_missing_package_are_named(tmp_path, project):
    with pytest.raises(MissingTool, match="is no Python environment"):
        Libraries((), str(tmp_path)).list_modules()
    with pytest.raises(MissingTool, match="'numpy' is not installed"):
        Libraries(("numpy",), str(project)).list_modules()


def test_tests_for_another_python_keep_their_meaning_and_their_lines():
    tree = ast.parse(Path(subprocess.__file__).read_text())
    assert load_code(dump_code(tree, "a.py", as_bytecode=False)) == compile(tree, "a.py", "exec", dont_inherit=True)
