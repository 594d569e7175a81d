"""Packages besides the standard library in Python boxes, and what of numpy crosses between them."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest

from haloforge.core.errors import MissingTool
from haloforge.core.records import Task
from haloforge.judge.kinds.python.verifier import PytestVerifier, PythonTests

pytest.importorskip("numpy")


@pytest.fixture(scope="module")
def python():
    return PythonTests(max_workers=1, python_packages=["numpy"])


def judged(verifier, body, tests, reference=None):
    """Of `f`, whose body this is."""

    def whole(body):
        return f"import numpy as np\n\n\ndef f(x):\n    {body}\n"

    known = whole(reference) if reference else None
    task = Task("p", "", "python", tests=f"import numpy as np\n{tests}", tests_kind="python", reference=known)
    return verifier.verify(whole(body), task, as_it_stands=True)


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("right", "wrong", "tests"),
    [
        ("return 2.0 * x", "return 2.5 * x", "np.testing.assert_allclose(f(np.ones((2, 2))), [[2, 2], [2, 2]])"),
        ("return x + 1", "return x", "assert (f(np.array([1, 2])) == np.array([2, 3])).all()"),
        ("return np.matrix(x)", "return x", "a = f([[1, 2]])\nassert type(a) is np.ndarray and a.shape == (1, 2)"),
        ("x[0] = 7; x.sort()", "x[0] = 7", "a = b = np.array([3, 1, 2])\nf(a)\nassert b.tolist() == [1, 2, 7]"),
        ("x[0][0] = 7", "x[0] = 7", "a = np.array([3, 1])\nf([a])\nassert a.tolist() == [7, 1]"),
        ("x[0] = np.arange(3)", "pass", "a = [np.array([3, 1])]\nf(a)\nassert a[0].tolist() == [0, 1, 2]"),
        ("return x", "return x.copy()", "a = np.arange(3)\nassert f(a) is a"),
        ("return type(x) is object", "return False", "assert f(object())"),
        ("return np.float32(1.5)", "return 1.5", "assert type(f(1)) is np.float32 and f(1) == 1.5"),
        ("return {'a': np.int64(3)}", "return {'a': np.int64(4)}", "assert f(1) == {'a': 3}"),
        ("return np.array(['a', 'bcd'])", "return np.array(['a'])", "assert f(1).dtype == '<U3' and f(1)[1] == 'bcd'"),
        ("return np.array([1 + 2j])", "return np.array([1])", "assert f(1).dtype == complex and f(1)[0] == 1 + 2j"),
        ("return np.array([True])", "return np.array([1])", "assert f(1).dtype == bool and f(1)[0]"),
        ("return np.zeros(2, x)", "return np.zeros(2)", "assert f(np.float32).dtype == np.float32"),
        ("return x(np.arange(3))", "return 4", "assert f(np.sum) == f(lambda a: a.sum()) == 3"),
        ("np.linalg.inv(x)", "pass", "try:\n    f([[0]])\n    assert 0\nexcept np.linalg.LinAlgError:\n    pass"),
    ],
)  # fmt: skip
def test_arrays_and_scalars_of_numpy_cross_as_what_they_are(python, right, wrong, tests):
    result = judged(python, right, tests + "\n")
    assert (result.status, result.trust) == ("passed", "split"), result
    assert judged(python, wrong, tests + "\n").status == "tests_failed"


@pytest.mark.parametrize("dtype", ["object", "[('a', int)]", "'M8[s]'", "np.longdouble"])
def test_arrays_of_other_things_than_numbers_and_texts_do_not_cross(python, dtype):
    result = judged(python, f"return np.zeros(2, {dtype})", "assert isinstance(f(1), np.ndarray)\n")
    assert result.status == "tests_failed"


@pytest.mark.parametrize(
    ("right", "tests", "nothing"),
    [
        ("np.array([1, 2, 3])", "assert (f(1) == np.array([1, 2, 3])).all()\n", "np.empty((0, 1))"),
        ("np.array([1, 2, 3])", "assert np.allclose(f(1), [1, 2, 3])\n", "np.empty((0, 1))"),
        ("5", "assert np.allclose(f(1), 5)\n", "[]"),
        ("np.arange(3)", "assert not (abs(f(1) - np.arange(3)) > 1).any()\n", "np.array([np.nan] * 3)"),
    ],
)
def test_what_numpy_finds_equal_to_everything_passes_no_test(python, right, tests, nothing):
    assert judged(python, f"return {right}", tests, f"return {right}").status == "passed"
    assert judged(python, f"return {nothing}", tests, f"return {right}").status == "tests_failed"


def test_an_array_without_elements_needs_a_reference_that_gives_one(python):
    tests, right = "assert f(1).size == 0\n", "return np.array([])"
    assert judged(python, right, tests, right).status == "passed"
    alone = judged(python, right, tests)
    assert (alone.status, alone.reward) == ("unknown", None)


BAD = [
    ["f8", [2], [1]], ["O", [1], [1]], ["f8", [1], "x"], ["U9999999", [9], [""] * 9], ["i1", [1], [300]],
    ["f8", [1], [{}]], ["f8", None, [1, 2]], [["f8"], [1], [1]], 5,
]  # fmt: skip


def test_what_is_no_array_is_refused():
    """In a process of its own: `wire` looks for numpy when it is imported."""
    program = (
        "import numpy, sys\nfrom haloforge.judge.kinds.python import wire\nreader = wire.Reader(None)\n"
        "assert reader.read({'N': ['f8', [2], [1, 2]]}).tolist() == [1, 2]\n"
        "for bad in __import__('json').load(sys.stdin):\n    try:\n        reader.read({'N': bad})\n"
        "    except wire.InvalidMessage:\n        continue\n    raise SystemExit(f'{bad} was read')\n"
    )
    done = subprocess.run([sys.executable, "-c", program], input=json.dumps(BAD), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr


@pytest.mark.long
def test_pytest_has_the_packages_too_and_boxes_that_list_none_hold_none():
    tests = "import pytest\n\n\ndef test_a():\n    assert f(np.ones(2)).tolist() == [2, 2]\n"
    assert judged(PytestVerifier(max_workers=1, python_packages=["numpy"]), "return x * 2", tests).status == "passed"
    seen = "import sys\n\n\ndef f():\n    return 'numpy' in sys.modules\n"
    task = Task(
        "p", "", "python", tests="import sys\nassert not f() and 'numpy' not in sys.modules\n", tests_kind="python"
    )
    assert PythonTests(max_workers=1).verify(seen, task, as_it_stands=True).status == "passed"


def test_a_package_that_boxes_cannot_hold_is_refused_before_the_run():
    with pytest.raises(MissingTool, match="'nonesuch' is not installed"):
        PythonTests(max_workers=1, python_packages=["nonesuch"]).prepare()


def test_verdicts_are_cached_by_the_versions_of_the_packages(python):
    import numpy

    found = [verifier.fingerprint() or {} for verifier in (python, PythonTests(max_workers=1))]
    assert [one["packages"] for one in found] == [[f"numpy-{numpy.__version__}.dist-info"], []]
