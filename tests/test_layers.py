"""Each room (package) imports only from those below it, within its group or in a lower one.

The judge is a library with entry points, and heavy packages stay out of what must be quick.
"""

from __future__ import annotations

import ast
import graphlib
import importlib
import re
import subprocess
import sys

import pytest

from tests.support.layers import GROUPS, HEAVY, MODULES, ROOMS
from tests.support.paths import ROOT

PARTS = {
    "judge": (
        *("languages", "kinds", "profiles", "code_digest", "provenance", "compare", "images", "messages"),
        *(
            "answers",
            "tasks",
            "importers",
            "sandbox",
            "workers",
            "verifiers",
            "tools",
            "verdicts",
            "judging",
            "judge",
            "api",
        ),
    ),
    "run": (
        "versions",
        "provenance",
        "folders",
        "metrics",
        "reports",
        "stock_programs",
        "eligibility",
        "objectives",
        "loop",
    ),
}
"""The order inside the two largest rooms."""
UPWARD_IMPORTS = {
    ("haloforge.judge.tasks.prompts", "haloforge.judge.importers.task_files"),  # the documented path
    ("haloforge.judge.kinds.record", "haloforge.judge.verifiers.base"),  # only for a type annotation
}
LIGHT_ROOMS = {"config", "processes", "progress", "hardware", "page", "jobs", "api", "commands", "raft", "sft"}
"""The rooms that import none of HEAVY, not even inside a function."""


def room(name):
    """The first word behind `haloforge`."""
    return name.split(".")[1] if name.startswith("haloforge.") else ""


def imports(tree):
    """Every module that is imported: inside functions and under TYPE_CHECKING too."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert not node.level, "relative imports hide the room"
            for alias in node.names:
                whole = f"{node.module}.{alias.name}"
                yield whole if whole in MODULES else node.module


def is_code_of_a_language_or_kind(name):
    """Its folder has what it needs in each part of the judge. Only its record lies below them all."""
    return name.startswith(("haloforge.judge.languages.", "haloforge.judge.kinds.")) and name.count(".") > 3


def test_no_code_outside_of_their_folders_knows_the_languages_that_came_with_records():
    own = ("haloforge.judge.languages.node", "haloforge.judge.languages.java")
    outside = {name: tree for name, tree in MODULES.items() if not name.startswith(own)}
    texts = [
        (name, node.value) for name, tree in outside.items() for node in ast.walk(tree) if type(node) is ast.Constant
    ]
    naming = {name for name, text in texts if text in ("java", "javascript", "typescript", "javac", "tsc")}
    assert naming == {"haloforge.judge.importers.shapes.bfcl"}, "there they name a data set's categories"
    assert [name for name, tree in outside.items() if any(target.startswith(own) for target in imports(tree))] == []


@pytest.mark.parametrize("module", ["gnu.assemble", "python.stubs", "python.assemble.grading", "node.suite"])
def test_the_code_of_a_language_can_be_imported_first(module):
    subprocess.run([sys.executable, "-c", f"import haloforge.judge.languages.{module}"], check=True)


def test_each_room_has_its_place_in_the_order():
    assert {room(name) for name in MODULES} - {""} == set(ROOMS)


def test_a_room_imports_only_from_rooms_below_it():
    wrong = [
        f"{name} imports {target}"
        for name, tree in MODULES.items()
        for target in imports(tree)
        if room(name) and room(target) and ROOMS.index(room(target)) > ROOMS.index(room(name))
    ]
    assert wrong == []


def list_imports_of(rooms):
    return {target for name, tree in MODULES.items() if room(name) in rooms for target in imports(tree)}


def test_the_judge_and_the_rewards_need_only_the_core_and_the_migrations():
    assert set(map(room, list_imports_of(["judge"]))) <= {"", "core", "migrations", "judge"}
    assert set(map(room, list_imports_of(GROUPS["judge"]))) <= {"", "core", "migrations", *GROUPS["judge"]}


def test_other_packages_import_exactly_the_entry_points_that_the_judges_page_names():
    chapter = (ROOT / "haloforge/judge/README.md").read_text().partition("\n## Entry points\n")[2]
    rows = re.findall(r"^\| [^|]+ \| (`.*) \|$", chapter, re.M)
    named = {f"haloforge.judge.api.{name}" for row in rows for name in re.findall(r"`(\w+)`", row)}
    assert {target for target in list_imports_of({"", *ROOMS} - {"judge"}) if room(target) == "judge"} == named


def test_each_name_of_an_entry_point_exists_and_is_used():
    def list_from_imports(tree):
        statements = (node for node in ast.walk(tree) if isinstance(node, ast.ImportFrom))
        return {(node.module, alias.name) for node in statements for alias in node.names}

    entry_points = [name for name in MODULES if name.startswith("haloforge.judge.api.")]
    listed = {(entry, name) for entry in entry_points for _, name in list_from_imports(MODULES[entry])}
    listed = {(entry, name) for entry, name in listed if name not in ("TYPE_CHECKING", "import_on_use")}
    used = {pair for tree in MODULES.values() for pair in list_from_imports(tree) if pair[0] in entry_points}
    assert listed == used
    for entry, name in listed:
        getattr(importlib.import_module(entry), name)


@pytest.mark.parametrize("whole", PARTS)
def test_a_part_of_a_room_imports_only_from_parts_below_it(whole):
    def part(name):
        is_part = room(name) == whole and name.count(".") > 1 and not is_code_of_a_language_or_kind(name)
        return name.split(".")[2] if is_part else None

    assert {part(name) for name in MODULES} - {None} == {*PARTS[whole]}
    order = PARTS[whole].index
    wrong = [
        f"{name} imports {target}"
        for name, tree in MODULES.items()
        for target in imports(tree)
        if part(name)
        and part(target)
        and order(part(target)) > order(part(name))
        and (name, target) not in UPWARD_IMPORTS
    ]
    assert wrong == []


@pytest.mark.parametrize("package", ["trainer", "engine", "run", "jobs", "actors", "improve"])
def test_the_modules_of_a_package_import_each_other_without_a_cycle(package):
    graph = {name: {*imports(tree)} - {name} for name, tree in MODULES.items() if room(name) == package}
    assert graph
    graphlib.TopologicalSorter(graph).prepare()  # raises CycleError, which lists the modules


def test_what_runs_in_a_users_environment_is_written_for_python_3_11():
    """That is older than haloforge's own oldest Python, so ruff and mypy do not notice."""
    from_sandbox = ("sandbox.zygote", "sandbox.script")
    from_tests = ("kinds.python.solution_side", "kinds.python.suites", "kinds.python.with_pytest")
    pending = {f"haloforge.judge.{name}" for name in (*from_sandbox, *from_tests)}
    seen = {"haloforge.judge.sandbox"}  # a zygote puts an empty module in its place
    while pending:
        name = pending.pop()
        seen.add(name)
        pending |= (set(imports(MODULES[name])) & set(MODULES)) - seen
        ast.parse(ast.unparse(MODULES[name]), name, feature_version=(3, 11))
    assert len(seen) > 10


def test_no_regex_repeats_a_group_possessively():
    """A user's Python before 3.11.5 can match `(…)*+` wrongly (CPython issue 106052). Write `(?>(…)*)`."""
    possessive = re.compile(r"(?<!\\)\)(?:[*+?]|\{+[\d,]+\}+)\+")
    assert [file for file in (ROOT / "haloforge").rglob("*.py") if possessive.search(file.read_text())] == []


def test_a_run_knows_nothing_of_the_demo():
    assert [name for name, tree in MODULES.items() if room(name) == "run" and "demo" in map(room, imports(tree))] == []


def test_ray_is_only_in_actors_and_heavy_packages_only_in_rooms_that_work_with_models():
    wrong = [
        f"{name} imports {target}"
        for name, tree in MODULES.items()
        for target in imports(tree)
        if (target.split(".")[0] in HEAVY - {"ray"} and room(name) in LIGHT_ROOMS)
        or (target.split(".")[0] == "ray" and room(name) != "actors")
    ]
    assert wrong == []


@pytest.mark.parametrize(
    "statement",
    [
        "import haloforge",
        "from haloforge import train_raft",
        "import haloforge.judge.verifiers",
        "import haloforge.commands.cli; haloforge.commands.cli.build_app()",
        "import haloforge.actors",
    ],
)
def test_what_must_be_quick_pulls_in_nothing_heavy(statement):
    code = f"import sys; {statement}; print([m for m in {sorted(HEAVY)!r} if m in sys.modules])"
    found = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert found.stdout.strip() == "[]"


def test_the_judge_is_imported_with_the_standard_library_alone():
    code = "import haloforge.judge.verifiers, haloforge.judge.judging, haloforge.judge.verdicts.rows"
    bare = [sys.executable, "-I", "-S", "-c", f"import sys; sys.path.insert(0, {str(ROOT)!r}); {code}"]
    subprocess.run(bare, check=True)
