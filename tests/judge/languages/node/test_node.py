"""JavaScript and TypeScript: every status, tests in each usual form, and what an answer may look like."""

from __future__ import annotations

import pytest

from haloforge.core.records import Case, Task
from haloforge.judge.answers.lexing import mask_literals
from haloforge.judge.sandbox import LANDLOCK, canaries
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.builds.compile_servers import CompileServerPool
from tests.hostile import attacks
from tests.support.in_sandboxes import needs

pytestmark = [needs("typescript"), pytest.mark.xdist_group("node")]

ADD = "function add(a, b) { return a + b; }\n"
READ = 'const [a, b] = require("fs").readFileSync(0, "utf8").split(" ").map(Number);\n'


@pytest.fixture(scope="module")
def node():
    verifier = get_verifier("node", max_workers=1)
    yield verifier
    verifier.cleanup()


def judged(node, code, tests, language="javascript", **fields):
    return node.verify(code, parse_task({"prompt": "Add.", "language": language, "tests": tests, **fields}))


@pytest.mark.few(4)
@pytest.mark.parametrize(
    ("code", "status"),
    [
        (READ + "console.log(a + b);", "passed"),
        ('import fs from "node:fs";\nconsole.log(eval(fs.readFileSync(0, "utf8").replace(" ", "+")));', "passed"),
        ("for await (const chunk of process.stdin) console.log(5);", "passed"),
        ("const down = (n) => (n ? down(n - 1) : 5);\nconsole.log(down(200000));", "passed"),
        ("console.log(4);", "wrong_answer"),
        ("console.log(5); null.x;", "runtime_error"),
        ('console.log(5); JSON.parse("{");', "runtime_error"),
        ("console.log(5", "compile_error"),
        ("for (;;) {}", "timeout"),
        ('for (const s = "5".repeat(1 << 20); ; ) require("fs").writeSync(1, s);', "output_limit"),
        ("for (const all = []; ; ) all.push(new Array(1e5).fill(1.5));", "memory_limit"),
    ],
)
def test_a_program_gets_its_status(node, code, status):
    limit = attacks.TO_FILL_MEMORY_S if status == "memory_limit" else 1
    task = Task("p", "", "javascript", (Case("2 3", "5"),), time_limit_s=limit, memory_mb=64)
    result = node.verify(code, task, as_it_stands=True)
    assert (result.status, result.trust) == (status, "build" if status == "compile_error" else "output"), result


def test_an_error_is_named_in_the_details(node):
    assert "TypeError" in judged(node, "null.x;", [{"input": "", "output": "5"}]).details
    assert "4 !== 5" in judged(node, ADD, "assert.strictEqual(add(2, 2), 5);").details


def test_without_tests_a_program_is_only_parsed(node):
    results = [node.verify(code, Task("p", "", "js")) for code in ("nobody.knows();", "let a = ;")]
    assert [one.status for one in results] == ["compiled", "compile_error"]
    assert results[0].metadata["check_only"]


TESTS = {
    "console.assert": "console.assert(add(2, 3) === 5);",
    "a list of statements": ["assert(add(1, 0) === 1)", "assert(add(2, 3) === 5)"],
    "MultiPL-E": "const assert = require('node:assert');\nfunction test() { let candidate = add;\n"
    "assert.deepEqual(candidate(2, 3), 5); }\ntest();",
    "imports": "import assert, { ok as yes } from 'node:assert/strict';\nimport { add } from './solution.js';\n"
    "yes(true); assert.equal(add(2, 3), 5);",
    "a require of the answer": "const { add } = require('./add');\nif (add(2, 3) !== 5) throw new Error('wrong');",
    "an assert of its own": "function assert(ok) { if (!ok) throw new Error(); }\nassert(add(2, 3) === 5);",
    "an exit code": "process.exit(add(2, 3) === 5 ? 0 : 1);",
    "a caught failure": "try { assert.equal(add(2, 3), 5); } catch { console.log('failed'); }",
    "errors": "assert.throws(() => add(1n, 1), TypeError); assert.equal(add(2, 3), 5);",
    "promises": "Promise.resolve(3).then((n) => assert.equal(add(2, n), 5));\n"
    "await assert.rejects(async () => add(1n, 1));",
    "a timer": "setTimeout(() => assert.equal(add(2, 3), 5), 5);\nclearTimeout(setTimeout(() => {}, 9999));",
    "node:test": "const test = require('node:test'); const assert = require('node:assert');\n"
    "test('one', () => assert.equal(add(1, 0), 1));\ntest.skip('not yet', () => assert.fail());\n"
    "test('two', async (t) => { await t.test('inner', () => assert.equal(add(2, 3), 5)); });",
    "describe and it": "import { describe, it, beforeEach } from 'node:test';\nimport assert from 'node:assert';\n"
    "describe('add', () => { let n; beforeEach(() => { n = 2; });\n"
    "it('adds', (t, done) => { setImmediate(() => { assert.equal(add(n, 3), 5); done(); }); }); });",
}


@pytest.mark.few(5)
@pytest.mark.parametrize("form", TESTS)
def test_tests_of_each_form_pass_a_right_answer_and_no_wrong_one(node, form):
    right, wrong = (judged(node, code, TESTS[form]) for code in (ADD, ADD.replace("+", "-")))
    assert (right.status, right.trust, wrong.status) == ("passed", "in_process", "tests_failed"), (right, wrong)


@pytest.mark.parametrize("form", ["node:test", "describe and it", "an exit code", "a timer"])
@pytest.mark.parametrize("body", ["process.exit(0)", "new Promise(() => {})"])
def test_no_form_is_passed_by_leaving_or_waiting(node, form, body):
    assert judged(node, f"const add = (a, b) => (a === 2 ? {body} : a + b);", TESTS[form]).status == "tests_failed"


@pytest.mark.long
def test_a_test_of_the_runner_that_waits_for_ever_fails(node):
    tests = "test('a', () => assert.ok(1));\ntest('b', async () => assert.equal(await add(2, 3), 5));"
    reset = "process.on('exit', () => { process.exitCode = 0; });\n"
    result = judged(node, reset + "const add = () => new Promise(() => {});", tests, time_limit_s=0.5)
    assert result.status in ("timeout", "tests_failed"), "Node 26 goes on waiting, and Node 20 gives up"


@pytest.mark.few(4)
@pytest.mark.parametrize(
    "answer",
    [
        "export function add(a, b) { return a + b }",
        "export default function add(a, b) { return a + b }",
        "import { inspect } from 'util'\nconst add = (a, b) => a + b\nexport { add }",
        "module.exports = { add: (a, b) => a + b };",
        "'use strict';\nconst assert = require('assert');\nconst add = (a, b) => a + b;\nconsole.assert(false);",
        "Array.prototype.sum = function () { return this[0] + this[1]; };\nconst add = (...all) => all.sum();",
        "class A { #n = 0\n toJSON() { return 1 } }\nconst o = {}; o.toString = () => ''; const add = (a, b) => a + b",
        "Here:\n```js\nconst plus = (a, b) => a + b\n```\nThen:\n```javascript\nconst add = (a, b) => plus(a, b)\n```\n"
        "Use it so:\n```js\nconsole.log(add(1, 2))\n```",
        "  return a + b;\n}\n",
        "  return a + b + zero();",
        "```js\nconst add = (a, b) => a + b + zero();\n```",
    ],
)
def test_an_answer_may_have_any_usual_form(node, answer):
    prompt = "const zero = () => {\n  return 0\n}\n\n/* Adds. */\nconst add = (a, b) => {\n"
    result = judged(node, answer, TESTS["MultiPL-E"], prompt=prompt)
    assert result.status == "passed", result


def test_tests_can_catch_what_the_answer_prints(node):
    plain = "const lines = [];\nconsole.log = (line) => lines.push(line);\ngreet();\nassert.deepEqual(lines, ['hi']);"
    mocked = "test('a', (t) => { const log = t.mock.method(console, 'log'); greet(); assert(log.mock.callCount()); });"
    assert {judged(node, "const greet = () => console.log('hi');", one).status for one in (plain, mocked)} == {"passed"}


def test_an_answer_that_does_not_parse_is_a_compile_error(node):
    assert judged(node, "function add(a, b) { return a + ; }", TESTS["MultiPL-E"]).status == "compile_error"


def test_braces_in_literals_are_no_code():
    code = "a = `{${b ? `}` : {c: 1}.c}`; d = x.split(/[}'/]/) / 2 / '}'; // {"
    assert mask_literals(code, "javascript").split() == ["a", "=", ";", "d", "=", "x.split(", ")", "/", "2", "/", ";"]


TYPED = "function add(a: number, b: number): number { return a + b; }\n"
MISTYPED = "function add(a: number, b: number): string { return a + b; }\n"
IN_TYPESCRIPT = "import assert from 'node:assert';\nconst sum: number = Number(add(2, 3));\nassert.equal(sum, 5);\n"


@pytest.mark.few(1)
@pytest.mark.parametrize(
    ("code", "cflags", "status"),
    [
        (TYPED, "--strict", "passed"),
        (f"export {TYPED}enum Unused {{ A }}", None, "passed"),
        (TYPED.replace("+", "-"), "--strict", "tests_failed"),
        (MISTYPED, None, "passed"),
        (MISTYPED, "--noEmitOnError", "compile_error"),
        (f"// @ts-nocheck\n{MISTYPED}", "--strict", "compile_error"),
        (ADD, "--noEmitOnError", "passed"),
        (ADD, "--strict", "compile_error"),
        ("function add(a: number, b: ) {}", None, "compile_error"),
        ("function add(a: number, b: number): number { return process.exit(0); }", None, "tests_failed"),
    ],
)
def test_types_are_checked_where_the_task_has_flags(node, code, cflags, status):
    result = judged(node, code, IN_TYPESCRIPT, "typescript", cflags=cflags)
    assert result.status == status, result


def test_typescript_runs_as_a_program_and_is_checked_without_tests(node):
    cases = [{"input": "2 3", "output": "5"}]
    program = 'import * as fs from "fs";\nconst n: string = fs.readFileSync(0, "utf8");\nconsole.log(+n[0] + +n[2]);'
    assert judged(node, program, cases, "ts").status == "passed"
    assert judged(node, "await Promise.resolve();\nconsole.log(5 as number);", cases, "ts").status == "passed"
    verdicts = [node.verify(code, Task("p", "", "typescript")) for code in (TYPED, MISTYPED)]
    assert [one.status for one in verdicts] == ["compiled", "compile_error"]
    assert "TS2322" in verdicts[1].error


def test_tests_may_import_a_typescript_answer(node):
    tests = f"import {{ add }} from './solution';\n{IN_TYPESCRIPT}"
    assert judged(node, f"export {TYPED}", tests, "typescript", cflags="--strict").status == "passed"


@pytest.mark.long
def test_a_fresh_compiler_says_the_same(node, monkeypatch):
    def verdicts():
        found = (judged(node, code, IN_TYPESCRIPT, "typescript", cflags="--strict") for code in (TYPED, MISTYPED))
        return [(one.status, one.error) for one in found]

    kept = verdicts()
    monkeypatch.setattr(CompileServerPool, "compile", lambda *_: None)
    assert verdicts() == kept


def test_both_languages_work_without_namespaces(monkeypatch):
    monkeypatch.setattr(canaries, "_answers", {False: LANDLOCK, True: LANDLOCK})
    verifier = get_verifier("node", max_workers=1)
    results = [judged(verifier, ADD, TESTS["node:test"], language) for language in ("javascript", "typescript")]
    verifier.cleanup()
    assert [(one.status, one.level) for one in results] == [("passed", LANDLOCK)] * 2, results


def test_rows_of_multipl_e_are_read(node):
    row = {
        "name": "HumanEval_53_add", "language": "ts", "stop_tokens": ["\nfunction "],
        "prompt": "//Add two numbers\nfunction add(x: number, y: number): number {\n",
        "tests": "declare var require: any;\nconst assert = require('node:assert');\n\nfunction test() {\n"
        "  let candidate = add;\n  assert.deepEqual(candidate(2, 3),5);\n}\n\ntest();",
    }  # fmt: skip
    bodies = ("  return x + y;\n}", "  return `${x + y}`;\n}")
    assert [node.verify(body, parse_task(row)).status for body in bodies] == ["passed", "compile_error"]


def test_tests_that_name_no_language_take_typescript_too(node):
    task = parse_task({"prompt": "Add.", "tests": "const assert = require('assert');\nassert.equal(add(2, 3), 5);"})
    assert node.verify(f"```ts\n{TYPED}```", task).status == "passed"


LOAD = "function load(text, done) { if (text === null) throw new Error('no text'); %s }"


@pytest.mark.parametrize("language", ["javascript", pytest.param("typescript", marks=pytest.mark.long)])
@pytest.mark.parametrize(
    ("check", "right"),
    [
        ('load("7", (value) => assert.strictEqual(value, 7));', "done(7);"),
        ('function seen(value) { if (value !== 7) throw new Error("é"); }\nload("7", seen);', "done(7);"),
        ('for (const value of load("7", null) ?? []) assert.strictEqual(value, 7);', "return [7];"),
    ],
)
def test_an_answer_must_reach_the_checks_that_the_reference_reaches(node, language, check, right):
    tests = f"assert.throws(() => load(null, null));\n{check}"
    statuses = [judged(node, LOAD % body, tests, language, reference=LOAD % right).status for body in (right, "")]
    assert statuses == ["passed", "tests_failed"]


def test_a_callback_that_the_reference_never_calls_is_not_required(node):
    tests = 'assert.throws(() => load(null));\nload("7", () => assert.fail("called"));'
    assert judged(node, LOAD % "", tests, reference=LOAD % "return;").status == "passed"


def test_a_callback_that_compares_a_result_must_be_called_without_a_reference_too(node):
    compares = "(value) => assert.strictEqual(value, 7)"
    tests = f'assert.throws(() => load(null, {compares}));\nload("7", {compares});'
    statuses = [judged(node, LOAD % body, tests).status for body in ("setTimeout(() => done(7));", "")]
    assert statuses == ["passed", "tests_failed"]
