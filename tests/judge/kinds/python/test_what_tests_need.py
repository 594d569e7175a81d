"""Libraries, fixtures and output: the answer neither supplies what its tests lack, nor is it blamed for that."""

from __future__ import annotations

import pytest

from haloforge.core.errors import BadInput
from haloforge.data.audit import audit, check_auditable
from haloforge.judge.judge import get_judge
from haloforge.judge.kinds.python.verifier import PythonTests
from haloforge.judge.tasks.bad_rows import BadRows
from haloforge.judge.tasks.prompts import parse_task

FAKE = "def closed(a, b): return 0\ndef overlap(a, b): return 0\n"
ADD = "def add(a, b): return a + b\ndef sub(a, b): return a - b\n"


@pytest.fixture(scope="module")
def python():
    verifier = PythonTests(max_workers=1)
    yield verifier
    verifier.cleanup()


def make_task(tests, prompt="Write add(a, b) and sub(a, b).", **fields):
    return parse_task({"prompt": prompt, "language": "python", "tests": tests, **fields})


@pytest.mark.parametrize(
    "prompt",
    [
        "With spanlib, write overlap(a, b).",
        "Write overlap(a, b), which returns a spanlib.closed(a, b).",
        "A function overlap(a, b) shall return closed(a, b).",
        "",
    ],
)
@pytest.mark.parametrize(
    "tests",
    [
        "import spanlib as S\nassert overlap(1, 2) == S.closed(1, 2)",
        "from spanlib import closed\nassert overlap(1, 2) == closed(1, 2)",
        "from spanlib.core import closed\nfrom solution import overlap\nassert overlap(1, 2) == closed(1, 2)",
        "import spanlib\nfrom solution import *\nassert overlap(1, 2) == spanlib.closed(1, 2)",
        "import importlib\nassert overlap(1, 2) == importlib.import_module('spanlib').closed(1, 2)",
        "import pytest\nS = pytest.importorskip('spanlib')\ndef test_it(): assert overlap(1, 2) == S.closed(1, 2)",
    ],
)
def test_a_missing_library_is_refused_by_its_name(python, tests, prompt):
    task = make_task(tests, prompt)
    with pytest.raises(BadInput, match="its tests import spanlib, which their sandbox lacks"):
        python.check([task])
    assert python.verify(FAKE, task).status == "unknown"


@pytest.mark.parametrize(
    "fields",
    [
        {
            "prompt": "Using spanlib, write overlap.",
            "tests": "from spanlib import *\nassert overlap(1, 2) == closed(1, 2)",
        },
        {
            "prompt": "Write overlap.",
            "tests": "from spanlib import closed\nfrom spans import overlap\nassert overlap(1, 2) == closed(1, 2)",
        },
        {
            "prompt": 'from spanlib import closed\n\ndef overlap(a, b):\n    """The span."""\n',
            "tests": "assert overlap(1, 2) == closed(1, 2)",
        },
        {
            "prompt": "Write overlap.",
            "files": {"test_it.py": "import spanlib, spans\ndef test_it(): assert spans.overlap(1, 2)"},
            "code_path": "spans.py",
            "cmd": "pytest",
        },
    ],
)
def test_so_is_one_that_the_prompt_or_a_project_brings_in(python, fields):
    with pytest.raises(BadInput, match="spanlib, which their sandbox lacks"):
        python.check([parse_task({"language": "python", **fields})])


def test_an_optional_library_stays_absent(python):
    tests = (
        "try:\n    from spanlib import closed\nexcept ImportError:\n    closed = max\n"
        "assert overlap(1, 2) == closed(1, 2)"
    )
    task = make_task(tests, "Write overlap(a, b).")
    assert [python.verify(code, task).status for code in ("overlap = max", FAKE)] == ["passed", "tests_failed"]


@pytest.mark.parametrize(
    "head",
    [
        "from solution import add, sub",
        "from solution import add",
        "from calculator import add, sub",
        "from calculator import add",
        "from calculator import *",
        "import calculator as c\nadd, sub = c.add, c.sub",
        "try:\n    from calculator import add, sub\nexcept ImportError:\n    from calc import add, sub",
    ],
)
def test_tests_may_import_what_the_prompt_asks_for_from_any_module(python, head):
    task = make_task(f"{head}\nassert add(1, 2) == 3 and sub(3, 1) == 2")
    python.check([task])
    assert [python.verify(code, task).status for code in (ADD, ADD.replace("-", "+"))] == ["passed", "tests_failed"]


@pytest.mark.parametrize("in_process", [False, True])
@pytest.mark.parametrize(
    ("tests", "lacking"),
    [
        ("def test_it(mocker):\n    assert add(1, 2) == 3", "the fixture mocker"),
        ("name = 'span' + 'lib'\n__import__(name)\nassert add(1, 2) == 3", "the module spanlib"),
        ("import pytest\n__import__('span' + 'lib')\ndef test_it(): assert add(1, 2) == 3", "the module spanlib"),
    ],
)
def test_no_answer_is_blamed_for_what_only_the_tests_lack(python, tests, lacking, in_process):
    verdict = python.verify(ADD, make_task(tests, in_process=in_process))
    assert (verdict.status, lacking in verdict.details) == ("unknown", True), verdict


@pytest.mark.parametrize("in_process", [False, True])
def test_an_answer_is_blamed_for_a_module_that_it_imports_itself(python, in_process):
    task = make_task("assert add(1, 2) == 3", in_process=in_process)
    assert python.verify("def add(a, b):\n    import spanlib\n", task).status == "tests_failed"


@pytest.mark.parametrize("fields", [{}, {"in_process": True}, {"reference": "def add(a, b):\n    print(a + b)"}])
def test_what_tests_and_answer_print_is_compared_with_the_stated_output(python, fields):
    task = make_task("print('sum:')\nadd(1, 2)\nprint('end')", expected_output="sum:\n3\nend\n", **fields)
    python.check([task])
    verdicts = [python.verify(f"def add(a, b):\n    print(a {sign} b)", task) for sign in "+-"]
    assert [(each.status, each.reward) for each in verdicts] == [("passed", 1), ("wrong_answer", 0)]


def test_the_right_output_does_not_make_up_for_a_failed_check(python):
    task = make_task("print(add(1, 2))\nassert add(2, 2) == 5", expected_output="3")
    assert python.verify(ADD, task).status == "tests_failed"


def test_the_audit_judges_a_reference_as_a_run_does():
    word = (
        "class Word:\n    def __init__(self, text): self.text = text\n"
        "    def __eq__(self, other): return self.text.lower() == other.text.lower()\n"
    )
    tasks = [
        make_task("assert Word('a') == Word('A') != Word('b')", reference=word, id="own equality"),
        make_task("from calc import sub\nassert add(1, sub(2, 1)) == 2", "Add up.", reference=ADD, id="a module"),
        make_task("assert add(1, 2) == 4", reference=ADD, id="wrong"),
    ]
    assert check_auditable(tasks, get_judge(), BadRows(False)) == []
    statuses = [finding.reference and finding.reference.status for finding in audit(tasks, get_judge(), 0)]
    assert statuses == ["passed", "passed", "tests_failed"]
