"""What passes as the body of a prompt's function also passes as a whole function, whatever the prompt declares."""

from __future__ import annotations

import textwrap

import pytest

from haloforge.core.records import Answer, Task
from haloforge.judge.answers.assemble import assemble_program
from haloforge.judge.tasks.prompts import parse_task
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import absent

HEADS = {
    "c": "int f(int x) {\n",
    "cpp": "int f(int x) {\n",
    "rust": "fn f(x: i32) -> i32 {\n",
    "go": "func f(x int) int {\n",
    "javascript": "function f(x) {\n",
    "typescript": "function f(x: number): number {\n",
    "java": "public static int f(int x) {\n",
    "csharp": "public static int f(int x) {\n",
    "python": 'def f(x):\n    """Doubles x."""\n',
}
TESTS = {
    "c": "int main(void) { assert(f(4) == 8); }\n",
    "cpp": "int main() { assert(f(4) == 8); }\n",
    "rust": "fn main() { assert_eq!(f(4), 8); }\n",
    "go": "func main() { if f(4) != 8 { panic(0) } }\n",
    "javascript": "if (f(4) !== 8) throw new Error();\n",
    "typescript": "if (f(4) !== 8) throw new Error();\n",
    "java": "class Main { public static void main(String[] a) { if (Problem.f(4) != 8) throw new Error(); } }\n",
    "csharp": "public static void Main() { if (f(4) != 8) throw new System.Exception(); }\n}\n",
    "python": "assert f(4) == 8\n",
}
DECLARATIONS = {
    "c": {
        "int add(int a, int b) { return a + b; }\nint twice(int x) { return add(x, x); }": "twice(4)",
        "const int A = 1, K = 2;\nint table[] = {0, 4};": "K * table[1]",
        "#define ONE 1\n#define TWICE(x) \\\n    ((x) * (ONE + ONE))": "TWICE(4)",
        "#ifdef ABSENT\n#define K 3\n#else\n#define K 2\n#endif\n#define L 4": "K * L",
        "typedef struct {\n    int v;\n} Box, *Held;\nHeld none;": "(Box){8}.v + !!none",
        "struct P { int v; };\nstruct P origin = {8};\nstruct P get(void) { return origin; }": "get().v",
        "enum { ONE = 1, TWO };\ntypedef int (*Step)(int);\nint same(int x) { return x; }": "((Step)same)(TWO) * 4",
        "int odd(int);\nint even(int n) { return !n || odd(n - 1); }\nint odd(int n) { return n && even(n - 1); }": (
            "8 * even(2)"
        ),
    },
    "cpp": {
        "constexpr int K = 2;\nusing Whole = long long;": "Whole(K) * 4",
        "#include <map>\nusing namespace std;\nmap<int, int> known{{1, 8}};": "known[1]",
        "template <class T> T twice(T x) { return x + x; }\ntemplate <class T> struct Box { T v; };": (
            "twice(Box<int>{4}.v)"
        ),
        "struct Box { int v; int get(); };\nint Box::get() { return v; }\n"
        "Box operator+(Box a, Box b) { return {a.v + b.v}; }": "(Box{4} + Box{4}).get()",
        "enum class Size { Large = 8 };\nnamespace tools { int same(int x) { return x; } }\nusing namespace tools;": (
            "same(int(Size::Large))"
        ),
    },
    "rust": {
        "const K: i32 = 2;\nstatic L: [i32; 1] = [4];\nfn get() -> i32 { L[0] }\nfn g() -> i32 { K * get() }": "g()",
        "#[derive(Clone)]\nstruct Held(i32);\nimpl Held {\n    fn get(&self) -> i32 { self.0 }\n}": "Held(8).get()",
        "trait Twice { fn twice(self) -> i32; }\nimpl Twice for i32 { fn twice(self) -> i32 { 2 * self } }": (
            "4i32.twice()"
        ),
        "use std::cmp::max;\ntype Whole = i32;\nmacro_rules! large { () => { max(8 as Whole, 0) }; }": "large!()",
        "#![allow(unused)]\nuse std::str::FromStr;\nuse std::collections::*;\nconst K: i32 = 8;": (
            'i32::from_str(&format!("{K}")).unwrap() + VecDeque::<u8>::new().len() as i32'
        ),
    },
    "go": {
        'import "strings"\n\nconst word = "ab"\n\nfunc long() string { return strings.Repeat(word, 4) }': "len(long())",
        "const (\n\tnone = iota\n\tone\n)\n\nvar a, b = 4, map[int]interface{}{1: 2}": "a * b[one].(int)",
        "type Box struct {\n\tv int\n}\n\nfunc (b Box) get() int { return b.v }": "Box{8}.get()",
        'var k int\n\nfunc init() { k = 7 }\n\nconst last = "a"': "k + len(last)",
    },
    "javascript": {
        "function add(a, b) { return a + b; }\nconst twice = x =>\n  add(x, x);": "twice(4)",
        "const word = 'ab'\nconst A = 1, K = 4\nclass Box { get() { return K } }": "word.length * new Box().get()",
        "import { sep as slash } from 'node:path';": "8 * slash.length",
        "const { max: larger } = Math;\nconst all = [1, 4]\n  .map(n => 2 * n);": "larger(...all)",
        "const table = [];\nfor (let i = 0; i < 5; i++) {\n  table.push(2 * i);\n}": "Number(`${table[4]}`)",
    },
    "typescript": {
        "interface Box { v: number }\ntype Made = Box;\nenum Size { Large = 8 }\n"
        "const made: Made = { v: Size.Large };": "made.v",
    },
    "java": {
        "static final int K = 2;\nstatic int add(int a) { return K*a; }\nstatic int twice(int a) { return add(a); }": (
            "twice(4)"
        ),
        "static class Box { int v = 4; }\nenum Size { SMALL, LARGE }": "new Box().v * Size.values().length",
        "static int[] table = new int[1];\nstatic {\n    table[0] = 8;\n}": "table[0]",
    },
    "csharp": {
        "const int K = 2;\nstatic int Add(int a) => K * a;\nstatic int Twice(int a) { return Add(a); }": "Twice(4)",
        "class Box { public int V = 4; }\nstatic int[] Table = { 2 };\nstatic int K { get { return 1; } }": (
            "new Box().V * Table[0] * K"
        ),
    },
    "python": {
        "K = 2\nL: int = K * 2\n\ndef twice(x):\n    return K * x": "twice(L)",
        "from dataclasses import dataclass, field\n\n@dataclass\nclass Box:\n    v: int = 8": "Box().v",
        "from math import *\nTABLE = {}\nfor i in range(5):\n    TABLE[i] = floor(2.1 * i)": "TABLE[4]",
    },
}
"""Language → what a prompt declares → an expression that is 8 with it."""


def write_prompt(language, declarations):
    start = {"java": "class Problem {\n", "csharp": "class Problem {\n", "go": "package main\n\n"}.get(language, "")
    return f"{start}{declarations}\n\n{HEADS[language]}"


def write_function(language, value):
    return HEADS[language] + (f"    return {value}\n" if language == "python" else f"    return {value};\n}}\n")


@pytest.fixture(scope="module")
def verifier():
    found = get_verifier("auto")
    yield found
    found.cleanup()


def judge(verifier, language, prompt, answer, tests=""):
    if absent(language):
        pytest.skip(absent(language))
    task = parse_task({"prompt": prompt, "language": language, "tests": tests or TESTS[language]})
    result = verifier.judge(Answer(f"```{language}\n{answer}```", task))
    return result.status, result.error or ""


@pytest.mark.few(2)
@pytest.mark.parametrize(
    ("language", "number"), [(language, at) for language, cases in DECLARATIONS.items() for at in range(len(cases))]
)
def test_a_whole_function_gets_what_it_needs_of_the_prompt(verifier, language, number):
    declarations, value = [*DECLARATIONS[language].items()][number]
    status, error = judge(verifier, language, write_prompt(language, declarations), write_function(language, value))
    assert status == "passed", error


@pytest.mark.parametrize(
    ("language", "given", "helper", "own"),
    [
        ("c", "struct P { int v; };\nconst int K = 3;", "int get(struct P p) { return K * p.v; }", "const int K = 2;"),
        ("python", "K = 3", "L = 4 * K", "K = 2"),
    ],
)
def test_the_answers_version_counts_and_stands_before_what_uses_it(verifier, language, given, helper, own):
    answer = f"{own}\n" + write_function(language, "L" if language == "python" else "get((struct P){4})")
    assert judge(verifier, language, write_prompt(language, f"{given}\n{helper}"), answer)[0] == "passed"


@pytest.mark.parametrize("language", ["java", "csharp"])
def test_a_whole_class_gets_the_prompts_members_and_other_classes(verifier, language):
    prompt = "class Box { public int v = 4; }\n" + write_prompt(language, "static int K = 2;")
    answer = f"class Problem {{\n{write_function(language, 'K * new Box().v')}}}\n"
    assert judge(verifier, language, prompt, answer)[0] == "passed"


def test_a_class_in_python_gets_the_prompts_methods(verifier):
    method = "def f(self, x):\n  return self.twice(x)\n"
    prompt = "K = 2\nclass Solution:\n    def twice(self, x):\n        return K * x\n    def f(self, x):\n"
    answer = f"class Solution:\n{textwrap.indent(method, '  ')}"
    assert judge(verifier, "python", prompt, answer, "assert Solution().f(4) == 8")[0] == "passed"


def test_what_only_the_tests_need_is_there_too(verifier):
    prompt, tests = write_prompt("c", "enum { EIGHT = 8 };"), TESTS["c"].replace("8", "EIGHT")
    assert judge(verifier, "c", prompt, write_function("c", "2 * x"), tests)[0] == "passed"


def test_a_function_may_return_a_struct(verifier):
    prompt, tests = "struct P { int v; };\nstruct P f(int x) {\n", "int main(void) { assert(f(4).v == 8); }\n"
    for answer in ("return (struct P){8};\n}\n", "struct P f(int x) { return (struct P){8}; }\n"):
        assert judge(verifier, "c", prompt, answer, tests)[0] == "passed"


@pytest.mark.parametrize("language", ["c", "javascript"])
def test_sentences_of_the_prompt_are_no_declarations(verifier, language):
    declarations, value = next(iter(DECLARATIONS[language].items()))
    prompt = f"Please complete the code; it doesn't work yet.\n{write_prompt(language, declarations)}"
    assert judge(verifier, language, prompt, write_function(language, value))[0] == "passed"


@pytest.mark.parametrize("language", DECLARATIONS)
def test_an_answer_that_repeats_the_prompt_gets_nothing_twice(language):
    for declarations, value in DECLARATIONS[language].items():
        prompt = write_prompt(language, declarations)
        answer = prompt.replace(HEADS[language], write_function(language, value)).replace("\n\n", "\n")
        answer += "}\n" * (language in ("java", "csharp"))
        kind = "python" if language == "python" else "append_main"
        tasks = (Task("a", text, language, tests=TESTS[language], tests_kind=kind) for text in (prompt, "Write f."))
        with_prompt, without = (assemble_program(f"```{language}\n{answer}```", task).code for task in tasks)
        assert with_prompt == without
