"""An answer's function is found, and its names are judged, by their syntax."""

from __future__ import annotations

import pytest

from haloforge.core.records import Answer, Place, Task
from haloforge.judge.kinds.project.placing import Refused, place_answer

HEADS = {
    "javascript": "function f(re) {",
    "typescript": "function f(re: R) {",
    "go": "func f(db D) {",
    "rust": "fn f(s: S) {",
}


def place(language, text):
    task = Task("t", "", language, tests_kind="project", place=Place("p", "a", "f", 1, (2, 2), (2, 2)))
    return place_answer(Answer(text, task, as_it_stands=True), f"{HEADS[language]}\nold();\n}}\n").code


@pytest.mark.parametrize(
    ("language", "head"),
    [
        ("typescript", "f<T extends string>(\n  items: T[],\n): number"),
        ("typescript", "private async *f<T extends { a: { b: 1 } }>(a: T,\n  b = {}): G<{ a: { b: 1 } }>"),
        ("typescript", "f(a: 1): 1\nf(a: unknown): a is { b: 1 }"),
        ("typescript", "export function f<T = {}>(a: T): () => { b: 1 }"),
        ("typescript", "const f: (a: 1) => 1 = <T,>(a) =>"),
        ("javascript", "f({\n  a,\n})"),
        ("javascript", "f: async function (a)"),
        ("javascript", "exports.f = function f(a)"),
        ("javascript", "function f(a: number): number"),
        ("go", "func (s *S[T]) f(a interface{}) struct{ b int }"),
        ("go", "func f[T any](a T) map[string]interface{}"),
        ("rust", "pub fn f<T>(&self, a: [T; 2]) -> A<{ 1 + 1 }>\nwhere\n    T: Copy,"),
    ],
)
def test_a_whole_function_gives_its_body(language, head):
    assert place(language, f"{head} {{\n  work();\n}}") == "work();"


@pytest.mark.parametrize("body", ["f(\n  1\n)\nif (re) {\n  work();\n}", "f = 2\nwhile (re) {\n  work();\n}"])
def test_a_recursive_call_is_no_definition(body):
    assert place("typescript", body) == body


@pytest.mark.parametrize(
    ("language", "body"),
    [
        ("javascript", "return re.global || re?.stdout || this.expect(1) || { exit: /a/.global };"),
        ("javascript", "const { global } = re;\nfor (const vi of re) work(vi, global);"),
        ("typescript", "function expect(exit: number) { return exit; }\nreturn expect(re.global);"),
        ("go", "testing := db.Exec()\nwork(testing, db.log.Caller, R{Exit: 1})"),
        ("rust", "let include = s.exec();\nlet (exit, _) = self.exit;\nwork(include, exit);"),
    ],
)
def test_variables_and_members_may_have_any_name(language, body):
    assert place(language, body) == body


@pytest.mark.parametrize(
    ("language", "body"),
    [
        ("javascript", "process.exit(re.exit);"),
        ("javascript", "{ let global; }\nreturn global.a;"),
        ("javascript", "return { expect };"),
        ("javascript", "const { a = expect } = re;"),
        ("go", "Exit := 0\nos.Exit(Exit)"),
        ("go", "var t *testing.T"),
        ("rust", 'let include_str = 1;\ninclude_str!("a");'),
        ("rust", "let include = 1;\nuse std::{include as other};"),
        ("rust", "let exit = 0;\nstd::process::exit(exit);"),
        ("rust", "mod a;"),
    ],
)
def test_a_global_way_out_is_refused(language, body):
    with pytest.raises(Refused, match="cannot allow"):
        place(language, body)
