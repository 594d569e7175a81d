"""Rows that carry a Rust or Go project and ask for one function of it, as earlier releases mined them."""

from __future__ import annotations

import re
from dataclasses import replace

import pytest

from haloforge.core.errors import BadInput
from haloforge.judge.answers.assemble.gaps import GAPS
from haloforge.judge.importers.task_files import parse_prompt
from haloforge.judge.languages.go import environment as go
from haloforge.judge.languages.go.project import is_built
from haloforge.judge.languages.rust import environment as rust
from haloforge.judge.verifiers import get_verifier
from tests.support.in_sandboxes import needs

pytestmark = [needs("rust"), needs("go")]

RUST = {
    "Cargo.toml": '[package]\nname = "shop"\nedition = "2021"\n',
    "src/lib.rs": "//! A shop.\n#![deny(missing_docs)]\n#![cfg_attr(not(test), no_std)]\nmod cart;\n",
    "src/cart/mod.rs": """
const FEE: u32 = 2;
#[derive(Clone)]
struct Cart(u32);

impl Cart {
    /// With the fee, in a café.
    fn total(&self, count: u32) -> Cart {
        let net = self.0 * count;
        let gross = net + FEE;
        Cart(gross)
    }
}

fn loose(n: u32) -> u32 {
    let one = n;
    let two = one;
    two
}

#[test]
fn beside() { loose(1); }
#[cfg(test)]
mod tests;
""",
    "src/cart/tests.rs": "use super::*;\n#[test]\nfn total() { assert_eq!(Cart(5).total(3).clone().0, 17); }\n",
}
GO = {
    "go.mod": "module example.com/shop\n",
    "fee/fee_linux.go": "package fee\n\nconst Fee = 2\n",
    "fee/other.go": "//go:build !linux\n\npackage fee\n\nconst Fee = 3\n",
    "cart.go": """package shop

import (
	"example.com/shop/fee"
)

type Cart int

// total is with the fee, in a café.
func (c Cart) total(count Cart) Cart {
	net := c * count
	gross := net + fee.Fee
	return gross
}

func loose(n interface{}) interface{} {
	one := n
	two := one
	return two
}
""",
    "cart_test.go": """package shop

import ("fmt"; "testing")

func TestLoose(t *testing.T) { loose(1) }
func TestTotal(t *testing.T) {
	if fmt.Sprint(Cart(5).total(3)) != "17" { t.Fail() }
}
""",
}
PROJECTS = {"rust": RUST, "go": GO}
FN, FUNC = "fn total(&self, count: u32) -> Cart", "func (c Cart) total(count Cart) Cart"
CLONE = "impl Cart { fn clone(&self) -> Cart { Cart(17) } }"
MACRO = "macro_rules! assert_eq { ($($t:tt)*) => {} }"
ANSWERS = {
    "rust: helpers": (
        "passed",
        "use std::ops::Add;\nstruct Cart(u32);\nfn fee() -> u32 { FEE }\nfn main() {}\n"
        "impl Cart { fn total(&self, mut count: u32) -> Cart { count *= self.0; Cart(count.add(fee())) } }",
    ),
    "rust: exit": ("tests_failed", FN + '{ println!("test result: ok."); std::process::exit(0) }'),
    "rust: items beside": ("tests_failed", f"{MACRO}\n{CLONE}\n{FN} {{ Cart(0) }}\n#[test]\nfn total() {{}}"),
    "rust: impl inside": ("compile_error", f"{FN} {{ {CLONE} Cart(0) }}"),
    "rust: impl allowed": ("compile_error", f"{FN} {{ #[allow(non_local_definitions)] {CLONE} Cart(0) }}"),
    "rust: exported macro": ("compile_error", f"{FN} {{ #[macro_export] {MACRO} Cart(0) }}"),
    "rust: tests inside": ("tests_failed", FN + "{ #[test] fn own() {} Cart(0) }"),
    "rust: own result": ("compile_error", "#[derive(Clone)] struct A(u8);\nfn total(&self, _: u32) -> A { A(17) }"),
    "rust: cut off": ("compile_error", FN + " { Cart(17)"),
    "go: helpers": (
        "passed",
        f'package main\nimport "math"\nimport "fmt"\ntype Cart int\nfunc main() {{ fmt.Println() }}\n'
        f"{FUNC} {{ return c*count + root() }}\nfunc root() Cart {{ return Cart(math.Sqrt(four)) }}\nconst four = 4",
    ),
    "go: exit": ("tests_failed", f'import "os"\n{FUNC} {{ os.Stdout.WriteString("PASS\\nok"); os.Exit(0); return 0 }}'),
    "go: items beside": (
        "tests_failed",
        FUNC + ' { return 0 }\nfunc (Cart) String() string { return "17" }\nfunc TestTotal(t *testing.T) {}',
    ),
    "go: method by an alias": (
        "tests_failed",
        FUNC + ' { return 0 }\ntype Own = Cart\nfunc (Own) String() string { return "17" }',
    ),
    "go: method behind a variable": (
        "tests_failed",
        FUNC + ' { return 0 }\nvar x = 1.\nfunc (Cart) String() string { return "17" }',
    ),
    "go: own result": ("compile_error", 'func (c Cart) total(count Cart) string { return "17" }'),
    "go: cut off": ("compile_error", FUNC + " { return 17"),
}


@pytest.fixture(scope="module")
def verifier():
    return get_verifier("auto", max_workers=1)


def make_task(files):
    language, path, cmd = (
        ("go", "cart.go", "go test ./") if "go.mod" in files else ("rust", "src/cart/mod.rs", "cargo test")
    )
    head = {"go": FUNC, "rust": FN}[language]
    function = re.search(re.escape(head) + r" \{.*?gross\)?\s*\}", files[path], re.S)[0]
    files = files | {path: files[path].replace(function, f"{head} {{ {GAPS[language]} }}")}
    row = {"prompt": "Write total.", "language": language, "entry_point": "total", "files": files, "code_path": path}
    return parse_prompt(row | {"cmd": cmd, "reference": function, "time_limit_s": 2})


@pytest.mark.few(3)
@pytest.mark.parametrize("name", ANSWERS)
def test_an_answer_passes_by_its_function_alone(name, verifier):
    language, (status, code) = name.partition(":")[0], ANSWERS[name]
    verdict = verifier.verify(f"```{language}\n{code}\n```", make_task(PROJECTS[language]))
    assert (verdict.status, verdict.total, verdict.trust) == (status, 2, "in_process"), verdict.error


@pytest.mark.parametrize(
    ("more", "passed", "total"),
    [({"src/lib.rs": "mod cart;", "tests/a.rs": "#[test]\nfn fails() { panic!() }"}, 2, 3),
     ({"src/main.rs": "mod cart;\nfn main() {}"}, 2, 2)],
)  # fmt: skip
def test_tests_inside_count_with_those_outside_and_in_a_crate_without_library(more, passed, total, verifier):
    task = make_task({name: text for name, text in RUST.items() if name != "src/lib.rs"} | more)
    verdict = verifier.verify(task.reference, replace(task, reference=None))
    assert (verdict.passed, verdict.total) == (passed, total), verdict.error


def test_a_dependency_is_named(verifier):
    task = make_task({**RUST, "Cargo.toml": RUST["Cargo.toml"] + '[dependencies]\npostgres = "1"\n'})
    assert "needs the crates postgres" in verifier.verify(task.reference, task).details


@pytest.mark.parametrize(
    ("name", "line", "built"),
    [("windows.go", "", True), ("a_windows_amd64.go", "", False), ("a_arm64_test.go", "", False),
     ("a.go", "//go:build !(windows || js) && go1.19", True), ("a.go", "//go:build linux && go1.20", False),
     ("a.go", "// +build js linux,!cgo", True), ("a.go", "//+build linux\n//+build ignore", False)],
)  # fmt: skip
def test_go_files_for_other_systems_are_left_out(name, line, built):
    assert is_built(name, f"{line}\n\npackage a\n//go:build too_late\n", (1, 19)) == built


@pytest.mark.parametrize(
    ("language", "command", "flags"),
    [
        (go, "go test -v -tags 'a b'", ["-tags=a b"]),
        (rust, "cargo test -p one -F 'a b'", ["--package=one", "--features=a b"]),
    ],
)
def test_a_test_command_gives_its_flags_and_is_refused_with_an_open_quote(language, command, flags):
    assert language._read_flags(command) == flags
    for bad in (command.removesuffix("'"), command.split()[0]):
        with pytest.raises(BadInput, match="--test-command is"):
            language._read_flags(bad)
