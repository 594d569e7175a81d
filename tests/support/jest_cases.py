"""Small tests for Jest, Vitest and Mocha, each with a right and a wrong answer. The real runners get them too."""

from __future__ import annotations

from typing import NamedTuple


class Case(NamedTuple):
    runner: str
    body: str
    right: str = "(n) => 2 * n"
    wrong: str = "(n) => n"

    @property
    def tests(self):
        head = {
            "jest": "import { f } from './answer';",
            "vitest": "import { test, describe, expect, vi, beforeEach, afterEach } from 'vitest';\n"
            "import { f } from './answer';",
            "mocha": "const assert = require('assert');\nconst { f } = require('./answer');",
        }
        return f"{head[self.runner]}\n{self.body}\n"

    @property
    def answers(self):
        export = "exports.f" if self.runner == "mocha" else "export const f"
        return [f"{export} = {value};\n" for value in (self.right, self.wrong)]


def in_test(runner, body, *answers):
    return Case(runner, f"test('a', async () => {{ {body} }});", *answers)


def compare(right, wrong, matcher="toEqual"):
    return in_test("jest", f"expect(f()).{matcher}({right});", f"() => ({right})", f"() => ({wrong})")


CASES = {
    "a URL": compare("new URL('https://a.example/')", "new URL('https://b.example/')"),
    "a promise": compare("{}", "Promise.resolve({})"),
    "an iterator": compare("new URLSearchParams('a=1')", "new URLSearchParams('a=2')"),
    "bytes": compare("Uint8Array.of(1).buffer", "Uint8Array.of(2).buffer", "toStrictEqual"),
    "a part of a map": in_test("jest", "expect(f()).toMatchObject({ size: 0 });", "() => new Map()", "() => []"),
    "a spy on Math": in_test(
        "jest", "const s = jest.spyOn(Math, 'random').mockReturnValue(0.5); expect(f()).toBe(3); s.mockRestore();",
        "() => 6 * Math.random()",
    ),
    "an assigned clock": in_test("jest", "Date.now = jest.fn(() => 7); expect(f()).toBe(7);", "() => Date.now()"),
    "a spy on a global": in_test(
        "jest", "const d = new Date(7), s = jest.spyOn(global, 'Date').mockImplementation(() => d);"
        "const got = f(); s.mockRestore(); expect(got).toBe(7);", "() => +new Date()",
    ),
    "a spy on the console": in_test(
        "jest", "const s = jest.spyOn(console, 'log').mockImplementation(); f(2); expect(s).toHaveBeenCalledWith(2);"
        "jest.restoreAllMocks(); expect(jest.isMockFunction(console.log)).toBe(false);", "(n) => console.log(n)",
    ),
    "a spy on a timer": in_test(
        "jest", "jest.spyOn(global, 'setTimeout'); f(); expect(setTimeout).toHaveBeenCalledTimes(1);",
        "() => setTimeout(() => {}, 1)",
    ),
    "a spy on the exit": in_test(
        "jest", "const s = jest.spyOn(process, 'exit').mockImplementation(); f(); expect(s).toHaveBeenCalledWith(3);",
        "() => process.exit(3)",
    ),
    "a forbidden method": in_test(
        "jest", "const s = jest.spyOn(Array.prototype, 'sort'); const r = f([1]); expect(s).not.toHaveBeenCalled();"
        "expect(r).toEqual([1]);",
        "(all) => all", "(all) => all.sort()",
    ),
    "a forbidden method that we use": in_test(
        "jest",
        "const s = jest.spyOn(Array.prototype, 'reduce'); const r = f([7]); expect(s).not.toHaveBeenCalled();"
        "expect(r).toBe(7);",
        "(all) => all[0]", "(all) => all.reduce(Math.max)",
    ),
    "a chain of mocks": in_test(
        "jest", "const r = { a: jest.fn().mockReturnThis(), b: jest.fn() }; f(r); expect(r.b).toHaveReturnedTimes(1);",
        "(r) => r.a().b()",
    ),
    "an own matcher": in_test(
        "jest", "expect.extend({ toBeFour: (n) => ({ pass: n === 4, message: () => '' }) }); expect(4).toBeFour();"
        "expect([f(2), 1]).toEqual([expect.toBeFour(), { asymmetricMatch: (n) => n > 0 }]);",
    ),
    "a rejection": in_test(
        "jest", "await expect(f()).rejects.toThrow('no');", "() => Promise.reject(Error('no'))",
        "() => Promise.reject('no')",
    ),
    "a strict module": in_test("vitest", "expect(f(2)).toBe(4);", "(n) => 2 * n", "(n) => (twice = 2 * n)"),
    "a frozen result": in_test("jest", "expect(() => { f({}).a = 1; }).toThrow();", "Object.freeze"),
    "pollution": in_test(
        "jest", "expect(f({})).toBe(7); expect({}.x).toBeUndefined();", "() => 7", "(o) => (o.__proto__.x = 7)"
    ),
    "failing": Case(
        "jest", "test.failing('a', async () => { await expect(async () => f(2)).resolves.toBe(2); });"
        "test('b', () => expect(f(0)).toBe(0));",
    ),
    "only": Case("jest", "test('a', () => null.x); test.only.each([2])('b', (n) => { expect(f(n)).toBe(4); });"),
    "done twice": Case("jest", "test('a', (done) => { expect(1).toBe(1); f(done); });", "(g) => g()", "(g) => g(g())"),
    "options": Case(
        "vitest", "test('a', { timeout: 90000 }, (t) => { t.expect(f(2)).toBe(4); expect(1, 'why').toBe(1); });"
        "test('b', { skip: true }, () => null.x); test.skipIf(true)('c', () => null.x);",
    ),
    "a late suite": Case(
        "vitest", "describe('a', async () => { await 0; test.for(rows)('b', ([n, m]) => expect(f(n)).toBe(m)); });"
        "const rows = [[2, 4]];",
    ),
    "a cleanup": Case("vitest", "beforeEach(() => () => expect(f(2)).toBe(4)); test('a', () => {});"),
    "fails": Case(
        "vitest", "describe('a', () => { afterEach(() => expect(f(2)).toBe(2)); test.fails('b', () => {}); });"
        "test('c', () => expect(f(0)).toBe(0));",
    ),
    "a reset mock": in_test("vitest", "const g = vi.fn(f); vi.resetAllMocks(); expect(g(2)).toBe(4);"),
    "the type of an error": in_test(
        "vitest", "expect(f).toThrowError(Error('no'));", "() => { throw Error('no'); }",
        "() => { throw TypeError('no'); }",
    ),
    "a shared this": Case(
        "mocha", "context('a', function () { before('set', function () { this.n = 2; }); describe('b', () => {"
        "it('c', function () { this.skip(); null.x; });"
        "specify('d', function (done) { assert.equal(f(this.n), 4); done(); }).timeout(90000); }); });",
    ),
}  # fmt: skip
