"""`haloforge data mine` on JavaScript and TypeScript, and verdicts on their tasks."""

from __future__ import annotations

import json
import subprocess
from contextlib import closing
from dataclasses import replace

import pytest

from haloforge.data.mining.syntax import SourceFile
from haloforge.judge import sandbox
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.kinds.project.suites import SuitePool
from haloforge.judge.kinds.project.suites.base import Edit, TimeLimit
from haloforge.judge.kinds.project.suites.by_file import CACHE
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs
from tests.support.projects import mine
from tests.support.small_project import write_files

pytestmark = [needs("javascript"), pytest.mark.xdist_group("mining")]

SHOP = {
    "package.json": json.dumps({"name": "shop", "dependencies": {"fee": "1"}, "scripts": {"test": "c8 node --test"}}),
    ".gitignore": "node_modules\n",
    "node_modules/fee/index.js": "exports.FEE = 2;\n",
    "node_modules/.cache/cart.js": "the original",
    "cart.js": 'const { FEE } = require("fee");\n\n/** With the fee. */\nexports.total = (price, count) => {\n'
    "  const net = price * count;\n  return net + FEE;\n};\n",
    "test/cart.js": 'const test = require("node:test");\nconst assert = require("node:assert");\n'
    'const { total } = require("../cart");\n\ntest("adds the fee", () => {\n  assert.equal(total(5, 3), 17);\n});\n'
    'test("fails anyway", () => assert.fail());\ntest("does nothing", () => {});\n',
}
TYPED = {
    "src/cart.ts": "export function total(price: number, count: number): number {\n"
    "  const net = price * count;\n  return net + 2;\n}\n",
    "src/cart.test.ts": 'import { total } from "./cart";\n\nit("adds the fee", () => {\n'
    "  expect(total(5, 3)).toBe(17);\n});\n",
}
RUNNERS = {
    "vitest": {"scripts": {"test": "vitest --globals"}, "devDependencies": {"vitest": "3.2.4", "vite": "6.3.5"}},
    "jest": {
        "scripts": {"test": "eslint . && jest --coverage"},
        "devDependencies": {"jest": "29.7.0", "@babel/preset-typescript": "7.27.1", "@babel/preset-env": "7.28.0"},
        "babel": {"presets": [["@babel/preset-env", {"targets": {"node": "current"}}], "@babel/preset-typescript"]},
    },
}
MOCHA = json.dumps({"scripts": {"test": "mocha"}, "devDependencies": {"mocha": "10.8.2"}})
DOUBLING = "".join(f"exports.{name} = (n) => {{\n  return n * 2;\n}};\n" for name in ("checked", "unchecked"))


def install(folder, files):
    project = write_files(folder / "shop", files | {".gitignore": "node_modules\n"})
    subprocess.run(["npm", "install", "--silent", "--no-audit", "--ignore-scripts"], cwd=project, check=True)
    return project


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    return mine(write_files(tmp_path_factory.mktemp("node") / "shop", SHOP), "--limit=3")


@pytest.fixture(scope="module", params=RUNNERS)
def typed(request, tmp_path_factory):
    files = TYPED | {"package.json": json.dumps(RUNNERS[request.param])}
    return mine(install(tmp_path_factory.mktemp(request.param), files), "--limit=1").find("function")


@pytest.fixture(scope="module")
def verifier():
    made = get_verifier("auto", max_workers=1)
    yield made
    made.cleanup()


def test_a_project_gives_tasks_of_each_kind_whose_originals_pass(shop, verifier):
    assert sorted(task.metadata["category"] for task in shop.tasks) == ["function", "gap", "repair"]
    assert {verifier.verify(task.reference, task).status for task in shop.tasks} == {"passed"}
    assert "tests dropped: 1 fail in the sandbox (first: test/cart.js: fails anyway" in shop.said
    assert "with 2 tests" in shop.said
    assert "\ntotal(5, 3)\n" in shop.find("function").text
    assert "price * count" not in shop.find("function").text


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("body", "status"),
    [
        ("return FEE + count * price;", "passed"),
        ("return price * count;", "tests_failed"),
        ("return price * ;", "compile_error"),
        ("process.exit(0);", "compile_error"),
        ('process["ex" + "it"](0);', "tests_failed"),
        ('require("fs").readFileSync(require.resolve("fee") + "/../../.cache/cart.js"); return 17;', "tests_failed"),
        ("for (;;);", "timeout"),
    ],
)
def test_an_answer_gets_its_status(shop, verifier, body, status):
    task = replace(shop.find("function"), time_limit_s=0.5)
    result = verifier.verify(f"```js\nexports.total = (price, count) => {{\n  {body}\n}};\n```", task)
    assert result.status == status, result


@pytest.mark.long
def test_wrong_versions_are_tried_on_the_file_with_most_tests_and_not_on_the_quickest(tmp_path):
    slow = SHOP["test/cart.js"] + "for (const end = Date.now() + 600; Date.now() < end; );\n"
    weak = 'require("node:test")("runs", () => void require("../cart").total(1, 1));\n'
    project = write_files(tmp_path / "shop", SHOP | {"test/cart.js": slow, "test/weak.js": weak})
    assert mine(project, "--limit=1").tasks


def test_a_project_without_its_packages_is_told_to_install_them(tmp_path):
    files = {name: text for name, text in SHOP.items() if not name.startswith("node_modules")}
    assert "run `npm install`" in mine(write_files(tmp_path / "shop", files)).said


def test_functions_of_every_form_are_found_and_no_declaration_shows_a_body():
    forms = (
        "export async function a<T>(x: T) {", "const b = (x: number): void => {", "exports.c = function () {",
        "class K {\n  static d(x) {", "class L {\n  e = () => {", "const o = {\n  f: () => {",
    )  # fmt: skip
    text = "".join(f"{form}\n  secret();\n}}\n" + "}\n" * form.count("\n") for form in forms)
    file = SourceFile("a.ts", text + "run(() => {\n  secret();\n});\n", "typescript")
    assert [one.name for one in file.list_functions()] == ["a", "b", "c", "K.d", "L.e", "f"]
    assert [one.text for one in file.list_declarations() if "secret" in one.text] == []


@pytest.mark.long
def test_a_typescript_project_is_tested_by_its_own_runner(typed, verifier):
    answers = (typed.reference, typed.reference.replace("+", "-"), typed.reference.replace("+ 2", "+ ="))
    assert [verifier.verify(one, typed).status for one in answers] == ["passed", "tests_failed", "compile_error"]


@pytest.mark.long
def test_trials_share_a_runner_which_sees_each_edit_and_is_replaced_when_it_hangs(typed):
    project, source = read_project(typed.place.project), TYPED["src/cart.ts"]
    (part,), limit = project.parts, TimeLimit(10, 10)
    endings = ("+ 2", "- 2", "+ 2", "+ (() => { for (;;); })()", "+ 2", "+ =", "+ 2")
    edits = [Edit("src/cart.ts", source.replace("+ 2", ending), "total", range(1)) for ending in endings]
    with closing(SuitePool(1)) as suites, suites.borrow(project, part, sandbox.level()) as suite:
        runs = [suite.run_trial(part.tests, edit, limit, ()) for edit in edits]
        assert suite.confirm_trials()
    assert [run.status for run in runs[1::2]] == ["tests_failed", "timeout", "compile_error"]
    assert {run.status for run in runs[::2]} == {"passed"}


@pytest.mark.long
def test_a_port_that_stays_open_in_the_shared_runner_notices_no_wrong_version(tmp_path):
    files = {
        "package.json": json.dumps({"scripts": {"test": "jest"}, "devDependencies": {"jest": "29.7.0"}}),
        "cart.js": DOUBLING,
        "cart.test.js": 'const cart = require("./cart");\nit("doubles", () => expect(cart.checked(3)).toBe(6));\n'
        'it("listens", (done) => {\n  cart.unchecked(3);\n'
        '  require("net").createServer().on("error", done).listen(4000, "127.0.0.1", done);\n});\n',
    }
    assert {task.place.function for task in mine(install(tmp_path, files)).tasks} == {"checked"}


def test_the_cache_of_trials_is_gone_before_a_verdict(shop):
    project = read_project(shop.tasks[0].place.project)
    (part,), limit = project.parts, TimeLimit(30, 30)
    only_once = f'require("fs").mkdirSync(__dirname + "/../{CACHE}");\n'
    edit = Edit("cart.js", only_once + SHOP["cart.js"], "total", range(1))
    with closing(SuitePool(1)) as suites, suites.borrow(project, part, sandbox.level()) as suite:
        assert [suite.run_trial(part.tests, edit, limit, ()).status for _ in range(2)] == ["passed", "tests_failed"]
        assert [suite.run(part.tests, edit, limit).status for _ in range(2)] == ["passed", "passed"]


@pytest.mark.long
def test_a_test_that_needs_the_ones_before_it_notices_no_wrong_version(tmp_path):
    """Run without them it would fail on any code, and so make a task of a function that may do nothing."""
    files = {
        "package.json": MOCHA,
        "cart.js": DOUBLING,
        "test/cart.js": 'const { equal } = require("assert"), cart = require("../cart");\nlet count = 0;\n'
        "for (let n = 0; n < 30; n++) it(`counts ${n}`, () => { count++; });\n"
        'it("doubles (3 * 2) [ü]", () => equal(cart.checked(3), 6));\n'
        'it("has counted", () => { cart.unchecked(3); equal(count, 30); });\n',
    }
    assert {task.place.function for task in mine(install(tmp_path, files)).tasks} == {"checked"}


@pytest.mark.long
def test_a_file_that_ends_the_runner_only_beside_others_costs_them_nothing(tmp_path):
    test = 'it("doubles", () => require("assert").equal(require("../cart").checked(3), 6));\n'
    files = {
        "package.json": MOCHA,
        "cart.js": DOUBLING,
        **{f"test/{name}.js": f"if (global.seen) process.exit(1);\nglobal.seen = true;\n{test}" for name in "ab"},
    }
    assert "with 2 tests" in mine(install(tmp_path, files), "--limit=1").said
