"""What was written against the released version finds its names: modules, functions in boxes, arguments."""

from __future__ import annotations

import importlib
import inspect
from functools import partial
from inspect import Parameter
from operator import attrgetter

import pytest

import haloforge.judge.verifiers
from haloforge import moved
from haloforge.judge import sandbox
from toolbox.signatures import read_signatures

RELEASED = """
from haloforge import records, sandbox
from haloforge.data.generating import TopicSpec, TrainingDataGenerator, get_backend
from haloforge.data.loaders import HumanEvalPlusLoader, LiveCodeBenchLoader
from haloforge.data.practice.build import Recipe, task_sets
from haloforge.data.practice.languages import PYTHON_FORGING
from haloforge.data.prepare import tasks
from haloforge.folders.run import RunFolder
from haloforge.judge import records, sandbox
from haloforge.judge.records import Answer
from haloforge.ledger import RunFolder
from haloforge.practice.build import Recipe, task_sets
from haloforge.practice.languages import PYTHON_FORGING
from haloforge.demo.builtin import ensure_practice
from haloforge.records import Answer, Prompt, VerifyResult
from haloforge.registry.managers import ModelManager, TrainingManager
from haloforge.sandbox import Flavour, box, packages
from haloforge.source.extract import extract_code
from haloforge.tasks.prompts import parse_task, read_prompts
from haloforge.trainer.sft import run_sft
from haloforge.verifiers import Case, ExecutionVerifier, GCCVerifier, Prompt, Verifier, VerifyResult, get_verifier
from haloforge.verifiers.languages import Build, Language, Unit
from haloforge.verifiers.languages.csharp import CSHARP
from haloforge.watching.report import markdown
"""
"""Every import in the README, the docs and the examples of that version."""


@pytest.mark.parametrize("line", RELEASED.strip().splitlines())
def test_the_imports_that_released_docs_teach_work(line):
    exec(line, {})


def test_an_old_name_is_the_module_itself_and_no_second_copy():
    import haloforge.data.practice.build as old
    import haloforge.ledger

    assert old is haloforge.demo.build
    assert haloforge.ledger is haloforge.run.folders.run
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("haloforge.data.nothing")


def test_every_row_of_the_table_names_a_module_that_exists():
    for old in moved.MOVED:
        assert importlib.import_module(f"haloforge.{old}").__name__ == moved.new_name(f"haloforge.{old}")


def test_a_box_is_called_by_the_released_name_of_its_function():
    with sandbox.box({"main.py": "print(6 * 7)"}, flavour=sandbox.Flavour()) as box:
        assert box.call("haloforge.sandbox.script:main", b"main.py").stdout == b"42\n"


def test_the_imports_of_halo_forges_documents_work():
    import halo_forge.rlvr.verifiers
    from halo_forge.data.llm_generate import TopicSpec  # noqa: F401
    from halo_forge.rlvr.verifiers import GCCVerifier, VerifyResult  # noqa: F401

    assert halo_forge.rlvr.verifiers is haloforge.judge.verifiers
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("halo_forge.nothing")


EARLY_BREAKS = {
    "8d3b776": {"verdict", "judge", "box_uid", "Box", "GO", "PYTHON", "Language", "Limits", "Prompt"},
    "63819a1": {"Language", "Prompt"},
    "df7c372": {"Language"},
    "3ec37ec": {"Language"},
}
"""Release → names whose calls a later release broke before this test existed. Nothing is added here.

Records got fields in their middle, `judge` and `verdict` take an `Answer` (a subclass may keep its old `judge`), and
the others were never meant for users' code.
"""


def explain_break(found, released):
    """Why a call that fitted the released parameters may not fit any more; None if each does."""
    function = partial(found.__init__, None) if isinstance(found, type) else partial(found)
    now, current = inspect.signature(function), getattr(function.func, "former_names", {})
    before = inspect.signature(eval(f"lambda {released}: 0")).parameters.values()
    open_ended = {one.kind for one in before} & {Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD}
    named = {name: one for one in before if one.kind not in open_ended and (name := current.get(one.name, one.name))}
    ordered = [name for name, one in named.items() if one.kind is not one.KEYWORD_ONLY]
    try:
        now.bind(**named)
        now.bind(**{name: one for name, one in named.items() if one.default is one.empty})
        now.bind_partial(*ordered)
    except TypeError as e:
        return str(e)
    if ordered != [*now.parameters][: len(ordered)]:
        return "its parameters have another order"
    return "it takes no further arguments" if open_ended - {one.kind for one in now.parameters.values()} else None


def test_every_call_that_a_release_took_is_still_taken():
    broken = []
    for signature, release in read_signatures().items():
        name, _, parameters = signature.partition("(")
        module, _, path = name.partition(":")
        if path.rpartition(".")[2] not in EARLY_BREAKS.get(release, ()):
            found = attrgetter(path)(__import__(module, fromlist=[path.partition(".")[0]]))
            if parameters and (why := explain_break(found, parameters[:-1])):
                broken.append(f"{release} {signature}: {why}")
    assert not broken, "\n".join(broken)


@pytest.mark.parametrize(
    "function",
    [lambda x, b=1: 0, lambda a, b: 0, lambda a, c=0, b=1: 0, lambda a, *, b=1: 0, lambda a, b=1, *, c: 0, lambda a: 0],
)
def test_a_parameter_that_is_renamed_moved_demanded_or_removed_is_a_break(function):
    assert explain_break(function, "a, b=0")
    assert not explain_break(lambda a, b=1, c=2: 0, "a, b=0")


def test_tasks_may_still_be_passed_as_prompts():
    from haloforge.verifiers import Task, check_ready, check_tasks, get_verifier, languages_of

    tasks = [Task(id="a", text="Write f.", language="python")]
    assert languages_of(prompts=tasks) == ["python"]
    assert check_ready("auto", {}, prompts=tasks) == check_tasks(get_verifier("auto"), prompts=tasks) == {}


@pytest.mark.parametrize("package", ["haloforge", "haloforge.verifiers", "haloforge.rewards"])
def test_names_that_load_late_are_offered_for_completion(package):
    module = importlib.import_module(package)
    assert {*module.__all__} - {"CodeTaskset"} <= {*dir(module)}
