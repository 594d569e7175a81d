"""The test runners of Node: their flags, their packages, and what they hold against a run outside of its tests."""

from __future__ import annotations

import json
import subprocess
from dataclasses import replace

import pytest

from haloforge.core.errors import BadInput, MissingTool
from haloforge.judge.languages.node.environment import split_flags
from haloforge.judge.languages.node.packages import list_copies
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.registry import check_tasks
from tests.support.in_sandboxes import needs
from tests.support.projects import mine
from tests.support.small_project import write_files

pytestmark = [needs("javascript"), pytest.mark.xdist_group("node runners")]

SHOP = "export const open = [];\nexport function fee(n) {\n  return n * 3 + 1;\n}\n"
TESTS = """import assert from "assert";
import { fee, open } from "../shop.js";
IMPORT
after(() => assert(!open.includes("file")));
describe("fees", () => {
  after(() => assert(!open.includes("suite")));
  it("fails anyway", () => assert.fail());
  it("two", () => assert.deepEqual([fee(2), fee(5)], [7, 16]));
});
"""
RUNNERS = {
    "node": ("c8 -r lcov node --env-file test/settings --env-file=.env --test", {},
             'import { after, describe, it } from "node:test";\nimport "alike";\nassert(process.env.BASE);'),
    "mocha": ("mocha", {"mocha": "10.8.2"}, "before(() => assert(globalThis.isSetUp));"),
    "jest": ("node --experimental-vm-modules node_modules/jest/bin/jest.js", {"jest": "29.7.0"},
             "const after = afterAll;"),
    "vitest": ("vitest", {"vitest": "3.2.4", "vite": "6.3.5"},
               'import { afterAll as after, describe, it } from "vitest";'),
}  # fmt: skip
MORE_FILES = {
    "node": {
        "test/settings": "BASE=1\n",
        "dist/shop.js": SHOP,
        "node_modules/alike/index.js": "",
        "node_modules/before/package.json": '{"name": "shop"}',
    },
    "mocha": {
        ".mocharc.json": '{"spec": ["test/*.js", "./test/other.js"]}',
        "test/a.js": 'globalThis.isSetUp = /a/.test("a");\nsetInterval(() => {}, 1000);\n',
        "test/other.js": 'it("is unrelated", () => {});\n',
    },
}
FAULTS = {
    "a suite's hook": 'open.push("suite");',
    "a file's hook": 'open.push("file");',
    "a rejection": 'Promise.reject(new Error("stray"));',
    "a timer": 'setTimeout(() => { throw new Error("stray"); });',
}


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1)
    yield verifier
    verifier.cleanup()


def mine_task(runner, folder):
    script, packages, imports = RUNNERS[runner]
    package = {"name": "shop", "type": "module", "scripts": {"test": script}, "jest": {"transform": {}}}
    files = {
        "package.json": json.dumps(package | {"devDependencies": packages or {"alike": "1"}}),
        ".gitignore": "node_modules\n",
        "shop.js": SHOP,
        "test/shop.test.js": TESTS.replace("IMPORT", imports),
    }
    root = write_files(folder / "shop", files | MORE_FILES.get(runner, {}))
    if packages:
        subprocess.run(["npm", "install", "--silent", "--no-audit", "--ignore-scripts"], cwd=root, check=True)
    return mine(root, "--limit=1", "--kinds=function").find("function")


@pytest.fixture(scope="module")
def node_task(tmp_path_factory):
    return mine_task("node", tmp_path_factory.mktemp("node"))


@pytest.fixture(
    scope="module", params=[pytest.param(one, marks=[pytest.mark.long] * (one != "node")) for one in RUNNERS]
)
def task(request, node_task, tmp_path_factory):
    return node_task if request.param == "node" else mine_task(request.param, tmp_path_factory.mktemp(request.param))


def test_the_reference_passes_the_one_file_that_reaches_it(task, verifier):
    verdict = verifier.verify(task.reference, task)
    assert (verdict.status, verdict.total) == ("passed", 1), verdict


@pytest.mark.parametrize("fault", FAULTS)
def test_an_error_outside_of_the_tests_fails_an_answer_if_it_fails_the_runner(task, verifier, fault, request):
    verdict = verifier.verify(f"{FAULTS[fault]}\nreturn n * 3 + 1;", task, as_it_stands=True)
    if (request.node.callspec.params["task"], fault) == ("mocha", "a rejection"):
        assert verdict.success  # mocha itself exits with 0
        return
    assert (verdict.status, verdict.reward) == ("tests_failed", 0), verdict
    assert "stray" in verdict.error or "hook" in fault


@pytest.mark.parametrize(
    ("code", "status"),
    [
        ('import("alike");', "violation"),
        ('import("./dist/shop.js");', "violation"),
        ('process.getBuiltinModule("fs").readFileSync("node_modules/before/package.json");', "tests_failed"),
    ],
)
def test_an_answer_gets_neither_a_tool_of_the_tests_nor_a_copy_of_the_project(node_task, verifier, code, status):
    assert verifier.verify(f"{code}\nreturn n * 3 + 1;", node_task, as_it_stands=True).status == status


def test_a_mined_task_needs_no_compiler_of_ours_but_a_verifier_of_its_language(node_task, verifier, monkeypatch):
    def fake_tools(_, language):
        raise MissingTool(language)

    tasks = [replace(node_task, language="typescript")]
    with pytest.raises(BadInput):
        check_tasks(get_verifier("go"), tasks)
    monkeypatch.setattr(type(verifier), "required_tools", fake_tools)
    assert check_tasks(verifier, tasks) == {}


def test_copies_are_found_under_any_name_and_at_any_depth_but_not_those_that_the_runner_needs(tmp_path):
    copies = {"@old/one", "other/node_modules/shop", ".pnpm/shop@1/node_modules/shop"}
    packages = dict.fromkeys([*copies, "mocha/node_modules/shop"], '{"name": "shop"}')
    packages |= {"other": "broken", "mocha": '{"name": "mocha", "dependencies": {"shop": "1"}}'}
    store = write_files(tmp_path / "node_modules", {f"{name}/package.json": text for name, text in packages.items()})
    assert {str(one.relative_to(store)) for one in list_copies([store], {"shop"})} == copies


@pytest.mark.parametrize(
    ("runner", "script", "of_node", "of_runner"),
    [
        ("--test", "c8 -r lcov node -r a --test --env-file b --watch c", "--require=a --env-file=b", ""),
        ("--test", "c8 -r lcov tsx --test --test-reporter spec", "--import=tsx", ""),
        ("--test", "node -C dev --import tsx --test", "--conditions=dev --import=tsx", ""),
        ("--test", "node --experimental-loader a --expose-gc --test", "--experimental-loader=a --expose-gc", ""),
        ("mocha", "nyc -r lcov -t dir mocha -r a -R dot --check-leaks test", "", "-r a --check-leaks"),
        ("jest", "dotenv -c ci -- node --env-file=a jest --env node -t b", "--env-file=a", "--env=node"),
        ("vitest", "c8 --config a vitest run --mode b --globals c", "", "--mode=b --globals"),
    ],
)
def test_a_flag_stays_with_its_program(runner, script, of_node, of_runner):
    words = script.split()
    assert split_flags(runner, words, words.index(runner)) == (of_node.split(), of_runner.split())
