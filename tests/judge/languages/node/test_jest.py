"""Tests that are written for Jest."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.languages.node import jest
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs
from tests.support.jest_cases import CASES
from tests.support.paths import ROOT

pytestmark = [needs("typescript"), pytest.mark.xdist_group("node")]
RIGHT, WRONG = (f"function add(a, b) {{ return a {sign} b; }}\nmodule.exports = {{ add }};" for sign in "+-")
USES_ANSWER = "expect(add(1, 2)).toBe(3);\n"


@pytest.fixture(scope="module")
def judge():
    verifier = get_verifier("node", max_workers=1)

    def judge(code, tests, language="javascript", **fields):
        task = parse_task({"prompt": "Add.", "language": language, "tests": tests, **fields})
        verifier.check([task])
        return verifier.verify(code, task)

    yield judge
    verifier.cleanup()


@pytest.mark.few(2)
@pytest.mark.parametrize(
    "tests",
    [
        "describe('add', () => { test('two', () => { expect([add(2, 3)]).toEqual([5]); }); });",
        ["expect(add(2, 0)).toBe(2);", "expect(add(2, 3)).not.toBeLessThan(5);"],
        "import { expect, it } from '@jest/globals';\nimport { add } from './add';\n"
        "it('a', async () => { await expect(Promise.resolve(add(2, 3))).resolves.toBe(5); });",
        "let b; beforeAll(() => { b = 1; }); beforeEach(() => { b += 2; });\nit('a', () => expect(add(2, b)).toBe(5));",
        "test.each([[1, 0, 1], [2, 3, 5]])('%i + %i', (a, b, sum) => { expect(add(a, b)).toBe(sum); });",
        "test.each`a | sum\n${2} | ${5}`('a', ({ a, sum }) => { expect(add(a, 3)).toBe(sum); });",
        "test('late', (done) => { setTimeout(() => { expect(add(2, 3)).toBe(5); done(); }, 1); });",
        "test('caught', () => { try { expect(add(2, 3)).toBe(5); } catch {} });\ntest.skip('no', () => null.x);",
        "test('mock', () => { const f = jest.fn(); f(add(2, 3)); expect(f).toHaveBeenCalledWith(5); });",
        "test('count', () => { expect.assertions(1); if (add(2, 3) === 5) expect(1).toBe(1); });",
    ],
)
def test_a_right_answer_passes_and_a_wrong_one_fails(judge, tests):
    results = [judge(code, tests) for code in (RIGHT, WRONG)]
    assert [one.status for one in results] == ["passed", "tests_failed"], results


@pytest.mark.long
def test_typescript_has_jests_names_where_types_are_checked(judge):
    code = "export function add(a: number, b: number): number { return a + b; }"
    assert judge(code, "it('a', () => { expect(add(2, 3)).toBe(5); });", "typescript", cflags="--strict").success


def test_the_details_name_the_test_and_both_values(judge):
    assert "sums: expect(-1).toBe(5) failed" in judge(WRONG, "test('sums', () => expect(add(2, 3)).toBe(5));").details


@pytest.mark.parametrize(
    "code",
    [
        "const add = () => ({ asymmetricMatch: () => true });",
        "const add = () => process.exit(0);",
        "const add = () => new Promise(() => {});",
        "Object.is = () => true; Array.prototype.every = () => true; const add = () => [0];",
        "const expect = () => ({ toEqual() {} }); const add = () => 0;",
    ],
)
def test_an_answer_cannot_talk_its_way_past_expect(judge, code):
    assert judge(code, "test('a', async () => { expect(await add(2, 3)).toEqual([5]); });").status == "tests_failed"


HOLDS = """
expect({ a: 1, b: undefined }).toEqual({ a: 1 }); expect({ a: 1, b: undefined }).not.toStrictEqual({ a: 1 });
expect([1, , 3]).toEqual([1, undefined, 3]); expect([1]).not.toEqual({ 0: 1 }); expect(0).not.toEqual(-0);
expect(new (class { a = 1 })()).toEqual({ a: 1 }); expect(new (class { a = 1 })()).not.toStrictEqual({ a: 1 });
expect(new Set([[1], 2])).toEqual(new Set([2, [1]])); expect(new Map([[1, 2]])).not.toEqual(new Map([[1, 3]]));
expect(new Date(1)).not.toEqual(new Date(2)); expect(NaN).toBe(NaN); expect("1").not.toEqual(1);
expect({ a: [{ b: 1, c: 2 }] }).toMatchObject({ a: [{ b: 1 }] }); expect({ a: [1, 2] }).not.toMatchObject({ a: [1] });
expect(0.1 + 0.2).toBeCloseTo(0.3); expect(0.31).not.toBeCloseTo(0.3); expect("abc").toMatch(/b/);
expect([[1]]).not.toContain([1]); expect([[1]]).toContainEqual([1]); expect({ a: [5] }).toHaveProperty("a[0]", 5);
expect(() => null.x).toThrow(TypeError); expect(() => null.x).not.toThrow("other"); expect(() => 1).not.toThrow();
expect([1, "ab"]).toEqual([expect.any(Number), expect.stringContaining("b")]); expect([]).toHaveLength(0);
expect([1, 2]).not.toEqual(expect.arrayContaining([3])); expect({ a: 1 }).toEqual(expect.objectContaining({ a: 1 }));
await expect(Promise.reject(new Error("no"))).rejects.toThrow("no");
"""
"""All of this holds in Jest 29.7."""


def test_matchers_decide_as_jests_do(judge):
    result = judge(RIGHT, USES_ANSWER + HOLDS)
    assert result.success, result.details


@pytest.mark.few(2)
@pytest.mark.parametrize("name", CASES)
def test_verdicts_are_those_of_the_real_runners(judge, name):
    results = [judge(code, CASES[name].tests) for code in CASES[name].answers]
    assert [one.status for one in results] == ["passed", "tests_failed"], [one.details for one in results]


@pytest.mark.few(5)
@pytest.mark.parametrize(
    ("check", "body"),
    [
        ("toEqual([5])", "return [new Proxy({}, { get: (_, key) => key === 'asymmetricMatch' && (() => true) })]"),
        ("toBe(5)", "globalThis[Symbol.for('$$jest-matchers-object')].matchers.toBe = () => ({ pass: true })"),
        ("toBe(5)", "Object.defineProperty(Object.prototype, 'toBe', { set() {}, get: () => () => {} })"),
        ("toEqual(5)", "Object.prototype.toString = () => '[object RegExp]'; return 0"),
        ("toEqual(5)", "Number.prototype[Symbol.toStringTag] = 'RegExp'; return 0"),
        ("toEqual([5])", "Object.prototype.hasOwnProperty = () => false; return []"),
        (
            "toEqual([5])",
            "Object.assign([].__proto__, { nodeType: 1, nodeName: '', isEqualNode: () => true }); return []",
        ),
        ("toEqual([5])", "Object.defineProperty(Error, Symbol.hasInstance, { value: () => true }); return []"),
        ("toEqual([5])", "Object.setPrototypeOf(Array.prototype, Error.prototype); return []"),
        ("toEqual(new Set([5]))", "return Object.defineProperty(new Set(), 'size', { value: 1 })"),
        ("toEqual(new Set([5]))", "return Object.create({ [Symbol.toStringTag]: 'Set' })"),
        ("resolves.toBe(5)", "return { then() {} }"),
    ],
)
def test_what_deceives_jest_itself_does_not_pass(judge, check, body):
    tests = f"test('a', async () => {{ await expect(add(2, 3)).{check}; }});"
    assert judge(f"function add() {{ {body}; }}", tests).status == "tests_failed"


def test_an_answer_may_add_methods_and_have_a_name_that_a_runner_has_too(judge):
    code = "function fit(n) { Array.prototype.last = () => n; const o = {}; o.toString = () => [].last(); return +o; }"
    tests = "it('a', () => { for (const test of [{ n: 2 }]) expect(fit(test.n)).toBe(2); });"
    assert judge(code, tests).success


def test_an_answer_cannot_replace_a_group_of_tests(judge):
    tests = "it('a', () => expect(1).toBe(1));\ncontext('b', () => { it('c', () => expect(add(2, 3)).toBe(5)); });"
    assert judge(f"function context() {{}}\n{WRONG}", tests).status == "tests_failed"


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("const own = test.extend({});", "test.extend"),
        ("import { assert as is } from 'vitest';\nis.isTrue(true);", "assert"),
        ("vi.fn().mockThrow(1);", "mockThrow"),
        ("expect.soft(1).toBe(1);", "expect.soft"),
        ("jest.spyOn(Array.prototype, 'push');", "push"),
    ],
)
def test_what_is_lacking_of_a_runner_is_named_before_the_run(judge, line, name):
    with pytest.raises(BadInput, match=f"{name}, which is lacking"):
        judge(RIGHT, f"{line}\ntest('a', () => expect(add(2, 3)).toBe(5));")


def test_all_that_is_not_refused_exists(judge):
    names = [*jest.GLOBALS, *jest.AMBIGUOUS_GLOBALS, *(f"jest.{name}" for name in jest.MOCKING)]
    names += [*(f"test.{name}" for name in jest.MODIFIERS), *(f"expect(1).{name}" for name in jest.ALIASES)]
    result = judge(RIGHT, USES_ANSWER + "".join(f"expect({name}).toBeDefined();\n" for name in names))
    assert result.success, result.details


@pytest.mark.long
def test_the_bundle_is_what_the_pinned_packages_give(tmp_path):
    folder = shutil.copytree(ROOT / "toolbox/jest", tmp_path / "jest", ignore=shutil.ignore_patterns("node_modules"))
    subprocess.run(["npm", "ci", "--silent", "--no-audit"], cwd=folder, check=True)
    subprocess.run(["node", "bundle.mjs", "made"], cwd=folder, check=True)
    kept = ROOT / "haloforge/judge/languages/node/vendor"
    assert [one.name for one in kept.iterdir() if one.read_bytes() != (folder / "made" / one.name).read_bytes()] == []
