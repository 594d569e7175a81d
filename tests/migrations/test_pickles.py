"""What a user's program passed to an earlier release still loads, although it names modules that have moved."""

from __future__ import annotations

import base64
import sys

import pytest

from haloforge.core.errors import BadInput
from haloforge.core.records import Task
from haloforge.judge.verifiers.custom import find_class, import_users_module
from haloforge.judge.verifiers.pickled import format_verifier_module
from haloforge.migrations.pickles import load_pickle
from tests.support.migrations import copy_sample

needs_the_samples_python = pytest.mark.skipif(sys.version_info[:2] != (3, 14), reason="the samples hold bytecode")


@pytest.fixture
def inputs(tmp_path, monkeypatch):
    monkeypatch.setattr(sys, "path", list(sys.path))
    for file in copy_sample("pickles", tmp_path).glob("*.txt"):
        file.rename(file.with_suffix(".py"))
    return tmp_path


@needs_the_samples_python
def test_a_class_that_names_prompt_and_moved_modules_gives_verdicts(inputs):
    verifier = find_class(f"{inputs}/verifier_Short_0000000a.py:Verifier")()

    assert [verifier.verify(code).success for code in ("print(1)", "print(1)\n" * 9)] == [True, False]
    assert verifier.verify.__annotations__["task"] is Task


@needs_the_samples_python
def test_a_tool_that_was_stored_without_our_loader_runs(inputs):
    (tool,) = import_users_module(f"{inputs}/tools_0000000b.py", "tools", "episodes.tools").VALUE
    assert tool("```python\nx = 1\n```").strip() == "x = 1"


def test_the_bytecode_of_another_python_is_refused(inputs):
    with pytest.raises(BadInput, match="another version of Python has stored it; pass it again"):
        find_class(f"{inputs}/verifier_Short_00000311.py:Verifier")


def pickle_name(module, name):
    return base64.b64encode(f"c{module}\n{name}\n.".encode()).decode()


def test_a_name_is_found_wherever_it_has_moved_and_a_lost_one_is_named():
    assert load_pickle(pickle_name("haloforge.records", "Prompt")) is Task
    with pytest.raises(ImportError, match=r"haloforge.records.Absent, which is gone"):
        load_pickle(pickle_name("haloforge.records", "Absent"))


def test_a_newer_module_is_refused(inputs):
    source = format_verifier_module(lambda completions: [1.0] * len(completions))
    (inputs / "newer.py").write_text(source.replace("schema=", "schema=99 + 0 * "))

    with pytest.raises(BadInput, match=r"newer.py belongs to a function .* in format 99"):
        find_class(f"{inputs}/newer.py:Verifier")
