"""What verifiers' constructors take: checked by type before anything is made, and told in the docs."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from haloforge.config import RaftConfig, load
from haloforge.config.raft import LimitsBlock
from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.evaluation.verifier_settings import build_verifier_arguments
from haloforge.judge.kinds.program.verifier import ProgramVerifier
from haloforge.judge.verifiers import VERIFIERS, get_verifier
from haloforge.judge.verifiers.arguments import list_parameters
from tests.support.paths import ROOT

FILE = {"command": "true {file}"}
TWO = [{"type": "gcc"}, {"type": "clang"}]
REFUSED: list[tuple[str, dict[str, Any], str]] = [
    ("gcc", {"check_only": "maybe"}, "gcc: check_only is 'maybe'; expected true or false"),
    ("gcc", {"run_after_compile": 1}, "run_after_compile is 1; expected true or false"),
    ("gcc", {"cpu_s": True}, "cpu_s is True; expected a number"),
    ("gcc", {"cpu_s": "1e-9"}, "cpu_s is 1e-09; expected a number from 0.01"),
    ("gcc", {"cpu_s": float("nan")}, "cpu_s is nan; expected a number from 0.01"),
    ("gcc", {"timeout": 1e30}, "timeout is 1e+30; expected a number from 0.01 to below 1e9"),
    ("gcc", {"memory_mb": 0.5}, "memory_mb is 0.5; expected a whole number"),
    ("gcc", {"max_workers": 0}, "max_workers is 0; expected a number from 1"),
    ("gcc", {"mounts": "/opt"}, "mounts is '/opt'; expected a list, each a text"),
    ("gcc", {"warnings": True}, "warnings is True; expected ignore or penalise"),
    ("gcc", {"check": True}, "does not take 'check'; did you mean 'check_only'?; it takes allow_weak, check_only, "),
    ("auto", {"reference_floor_s": "long"}, "reference_floor_s is 'long'; expected a number"),
    ("execution", {"test_cases": 3}, "test_cases is 3; expected a list"),
    ("chain", {"stages": "gcc"}, "stages is 'gcc'; expected a list, each an object"),
    ("chain", {"stages": TWO, "weights": ["0.5", "0.5"]}, "weights is ['0.5', '0.5']; expected a list, each a number"),
    ("chain", {"stages": TWO, "weights": [float("nan"), 1]}, "weights are [nan, 1]; expected numbers"),
    ("chain", {"stages": [{"type": "gcc", "args": 3}]}, "stage 1 of the chain: args is 3"),
    ("chain", {"stages": [{"type": "gcx"}]}, "no verifier 'gcx'; did you mean 'gcc'?"),
    ("subprocess", {"command": 3}, "command is 3; expected a text"),
    ("subprocess", {**FILE, "timeout": 0, "cpu_s": 2.0}, "timeout is 0; expected a number from 0.01"),
    ("subprocess", {**FILE, "check_only": True}, "does not take 'check_only'"),
    ("broken_checks:Any", {}, "cannot be imported: SyntaxError"),
    ("whole_checks:Fails", {}, "fails in its __init__: ZeroDivisionError"),
    ("whole_checks:Plain", {"most": 3}, "does not take these arguments: TypeError"),
]


@pytest.fixture
def classes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two modules of a user's, one of which is no Python."""
    (tmp_path / "broken_checks.py").write_text("class Any(:\n")
    (tmp_path / "whole_checks.py").write_text(
        "from haloforge.judge.verifiers import Verifier\n"
        "class Plain(Verifier):\n    def verify(self, code): pass\n"
        "class Fails(Plain):\n    def __init__(self): 1 / 0\n"
        "class Most(Plain):\n    def __init__(self, most=1, **more): super().__init__(**more)\n"
    )
    monkeypatch.syspath_prepend(tmp_path)


@pytest.mark.parametrize(("kind", "given", "words"), REFUSED, ids=lambda v: str(v)[:40])
def test_a_setting_that_does_not_fit_is_refused_with_what_is_wanted(classes, kind, given, words):
    with pytest.raises(BadInput, match=re.escape(words)):
        get_verifier(kind, **given)


def test_numbers_that_yaml_reads_as_texts_are_numbers():
    verifier = get_verifier("gcc", cpu_s="2e0", memory_mb="1e3")
    assert (verifier.cpu_s, verifier.memory_mb) == (2.0, 1000)
    assert isinstance(verifier.memory_mb, int)


@pytest.mark.parametrize(
    "typed",
    [
        {"verifier.type": "subprocess", "verifier.args": FILE},
        {"verifier.type": "whole_checks:Plain"},
        {"verifier.type": "whole_checks:Most", "verifier.args": {"most": 3}},
        {"verifier.type": "chain", "verifier.stages": [*TWO, {"type": "subprocess", "args": FILE}]},
    ],
)
def test_a_run_can_use_verifiers_that_compile_nothing(classes, typed):
    """A run gives every verifier its limits and compiler settings."""
    verifier = get_verifier(typed["verifier.type"], **build_verifier_arguments(load(RaftConfig, None, typed)))
    assert verifier.memory_mb == 512
    asked = {**typed, "verifier.check_only": True}
    with pytest.raises(BadInput, match="check_only"):
        get_verifier(typed["verifier.type"], **build_verifier_arguments(load(RaftConfig, None, asked)))


def test_limits_that_nobody_names_are_those_of_the_config():
    limits = LimitsBlock().model_dump()
    assert len(limits) == 5
    for name, kind in VERIFIERS.items():
        if issubclass(kind, ProgramVerifier):
            verifier = get_verifier(name)
            assert {key: getattr(verifier, key) for key in limits} == limits


CHANGED = """
from haloforge.core import records as r
r.CPU_S, r.COMPILE_CPU_S, r.MEMORY_MB, r.REFERENCE_MULTIPLE, r.REFERENCE_FLOOR_S = 3.0, 4.0, 5, 6.0, 7.0
from haloforge.config.raft import LimitsBlock
from haloforge.judge.verifiers import VERIFIERS
from haloforge.judge.verifiers.arguments import list_parameters
limits = LimitsBlock().model_dump()
assert sorted(limits.values()) == [3, 4, 5, 6, 7], limits
for name, kind in VERIFIERS.items():
    taken = {key: p.default for key, p in list_parameters(kind).items() if key in limits}
    assert taken == {key: limits[key] for key in taken}, (name, taken)
"""


def test_the_default_of_a_limit_stands_in_one_place():
    subprocess.run([sys.executable, "-c", CHANGED], cwd=DOCS.parent, check=True)


def test_a_row_with_flags_that_no_compiler_takes_is_no_verdict_on_the_sample():
    flags = Task("p", "", language="c", cflags="--wow")
    gcc = get_verifier("gcc", max_workers=1)
    result = gcc.verify("int main(void) { return 0; }", flags)
    assert (result.status, result.reward) == ("unknown", None)
    assert "cflags '--wow', which make every build fail: gcc: error" in result.details
    with pytest.raises(BadInput, match="prompt 'p' has cflags '--wow'"):
        gcc.check([flags])
    clang = get_verifier("clang", max_workers=1)
    only_cpp = Task("q", "", cflags="-std=c++17")  # clang refuses it for C; the answers may be C++
    clang.check([only_cpp])
    assert clang.verify("```cpp\nint main() { return 0; }\n```", only_cpp).status == "compiled"


def test_a_command_that_is_not_there_is_no_verdict_on_the_sample():
    absent = get_verifier("subprocess", command="nonesuch {file}", max_workers=1)
    with pytest.raises(BadInput, match="begins with nonesuch, which the sandbox does not have"):
        absent.prepare()
    assert absent.verify("int main() {}").status == "infra_error"
    says_so = get_verifier("subprocess", command="sh {file}", max_workers=1)
    assert says_so.verify("exit 127", as_it_stands=True).status == "tests_failed"


# ---- the docs ---------------------------------------------------------------------------------------------

DOCS = ROOT / "docs"
COMPILERS = {"gcc", "clang", "mingw", "rust", "go", "dotnet", "java", "node", "auto", "execution"}
PYTHON = {"asserts", "humaneval", "mbpp", "unittest", "pytest"}
OF = {
    "compilers, sql and Python": COMPILERS | PYTHON | {"sql"},
    "auto and Python": {"auto"} | PYTHON,
    "auto, execution and Python": {"auto", "execution"} | PYTHON,
    "auto and execution": {"auto", "execution"},
    "all": {*VERIFIERS},
    "all but subprocess and msvc": {*VERIFIERS} - {"subprocess", "msvc"},
    "compilers": COMPILERS,
    "compilers and msvc": COMPILERS | {"msvc"},
}


def test_the_table_of_arguments_is_what_the_constructors_take():
    table = (DOCS / "reference/verifiers.md").read_text().partition("\n## Arguments\n")[2].partition("\n## ")[0]
    told: dict[str, dict[str, str]] = {name: {} for name in VERIFIERS}
    for name, default, of in re.findall(r"^\| `(\w+)` \| (.*?) ?\| (.*?) \|", table, re.M):
        for verifier in OF.get(of) or {of}:
            assert name not in told[verifier], f"{name} of {verifier} stands there twice"
            told[verifier][name] = default
    taken = {
        verifier: {name: str(p.default) for name, p in list_parameters(kind).items()}
        for verifier, kind in VERIFIERS.items()
    }
    assert told == taken


@pytest.mark.parametrize(
    "page", ["guides/extending.md", "guides/verify.md", "guides/rewards.md", "reference/extraction.md"]
)
def test_the_python_of_the_docs_prints_what_it_says(page, home, capsys):
    """What a line prints stands behind it in a comment."""
    found = re.findall(r"^```python\n(.*?)^```$", (DOCS / page).read_text(), re.M | re.S)
    assert found
    for block in found:
        exec(compile(block, page, "exec"), {"__name__": "docs"})
        assert capsys.readouterr().out.splitlines() == re.findall(r"^print\(.*\)  # (.*)$", block, re.M)
