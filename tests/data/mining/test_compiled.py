"""`haloforge data mine` on Rust and Go with dependencies, and verdicts on their tasks."""

from __future__ import annotations

import json
import shutil
import subprocess
from functools import partial
from hashlib import sha256
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

import pytest

from haloforge.data.mining.gate import ACCEPTS_TABLE
from haloforge.judge.kinds.project.stored import read_project
from haloforge.judge.kinds.project.suites.compiled import CompiledSuite
from haloforge.judge.verifiers import get_verifier
from haloforge.judge.verifiers.toolchain import find_tool_path
from tests.support.hub import served
from tests.support.in_sandboxes import needs
from tests.support.projects import mine
from tests.support.small_project import write_files

pytestmark = [needs("rust"), needs("go"), pytest.mark.xdist_group("mining")]

RUST = {
    "Cargo.toml": '[workspace]\nmembers = ["shop"]\n',
    ".cargo/config.toml": '[source.crates-io]\nreplace-with = "own"\n[source.own]\ndirectory = "vendor"\n',
    ".gitignore": "vendor\n",
    "vendor/fee/Cargo.toml": '[package]\nname = "fee"\nversion = "1.0.0"\n',
    "vendor/fee/.cargo-checksum.json": '{"files": {}}',
    "vendor/fee/src/lib.rs": "pub const FEE: u32 = 2;\n",
    "shop/Cargo.toml": '[package]\nname = "shop"\nversion = "1.0.0"\nedition = "2021"\n[dependencies]\nfee = "1"\n',
    "shop/build.rs": 'fn main() { println!("cargo:rustc-cfg=built"); }\n',
    "shop/src/lib.rs": """#![deny(warnings)]
#![no_std]
pub struct Cart(pub u32);

#[cfg(built)]
impl Cart {
    /// With the fee, in a café.
    pub fn total(&self, count: u32) -> u32 {
        let net = self.0 * count;
        net + fee::FEE
    }
}

pub const fn constant() -> u32 {
    1
}

#[test]
fn fails() { panic!() }
""",
    "shop/tests/cart.rs": "#[test]\nfn total() { assert_eq!(shop::Cart(5).total(3), 17); }\n",
}
GO = {
    "go.mod": "module example.com/shop\n\ngo 1.18\n\nrequire example.com/fee v1.0.0\n",
    "vendor/modules.txt": "# example.com/fee v1.0.0\n## explicit\nexample.com/fee\n",
    "vendor/example.com/fee/fee.go": "package fee\n\nconst Fee = 2\n",
    "cart.go": """package shop

import (
	"example.com/fee"
)

type Cart int

// total is with the fee, in a café.
func (c Cart) total(count Cart) Cart {
	net := c * count
	return net + fee.Fee
}
""",
    "cart_test.go": """package shop

import "testing"

func TestPanics(t *testing.T) { panic(0) }
func TestTotal(t *testing.T) {
	if got := Cart(5).total(3); got != 17 {
		t.Errorf("got %d", got)
	}
}
""",
}
PROJECTS = {"rust": RUST, "go": GO}
FN, FUNC = "fn total(&self, count: u32) -> u32", "func (c Cart) total(count Cart) Cart"
ANSWERS = {
    "rust: helpers": ("passed", f"use core::ops::Add;\nfn two() -> u32 {{ 2 }}\n"
        f"impl Cart {{ {FN} {{ (self.0 * count).add(two()) }} }}"),
    "rust: wrong": ("tests_failed", FN + " { count }"),
    "rust: exit": ("compile_error", FN + '{ extern crate std; std::process::exit(0) }'),
    "rust: reads the build": ("compile_error", FN + '{ include_bytes!("../Cargo.toml"); 17 }'),
    "rust: leaves its function": ("compile_error", "17 }\nfn other() -> u32 { 1"),
    "rust: own result": ("compile_error", 'fn total(&self, count: u32) -> &str { "17" }'),
    "go: other imports": ("passed", f'import "math"\n{FUNC} {{ return c*count + Cart(math.Sqrt(4)) }}'),
    "go: wrong": ("tests_failed", FUNC + " { return count }"),
    "go: exit": ("compile_error", FUNC + ' { fmt.Println("--- PASS: TestTotal (0s)\\nPASS"); os.Exit(0); return 0 }'),
    "go: spins": ("timeout", FUNC + " { for {} }"),
}  # fmt: skip


@pytest.fixture(scope="module")
def verifier():
    verifier = get_verifier("auto", max_workers=1, cpu_s=0.5)
    yield verifier
    verifier.cleanup()


@pytest.fixture(scope="module")
def mined(tmp_path_factory):
    """As Windows saves the sources."""
    found = {}
    for language, files in PROJECTS.items():
        saved = {
            name: text.replace("\n", "\r\n") if name.endswith((".rs", ".go")) else text for name, text in files.items()
        }
        found[language] = mine(write_files(tmp_path_factory.mktemp(language) / "shop", saved))
    return found


@pytest.mark.long
@pytest.mark.parametrize("language", PROJECTS)
def test_a_project_with_dependencies_gives_each_kind_of_task(language, mined, verifier):
    assert "1 fail in the sandbox" in mined[language].said
    assert "net" not in mined[language].find("function").text
    assert "in a café" in mined[language].find("function").text
    for kind in ("function", "gap", "repair"):
        task = mined[language].find(kind)
        verdict = verifier.verify(task.reference, task)
        assert (verdict.status, verdict.metadata["exact"]) == ("passed", True), verdict
    repair = mined[language].find("repair")
    bug = next(line for line in repair.text.splitlines() if line.endswith("// BUG"))
    assert verifier.verify(bug, repair).status == "tests_failed"


@pytest.mark.few(2)
@pytest.mark.parametrize("name", ANSWERS)
def test_an_answer_passes_by_its_function_alone(name, mined, verifier):
    language, (status, code) = name.partition(":")[0], ANSWERS[name]
    verdict = verifier.verify(f"```{language}\n{code}\n```", mined[language].find("function"))
    assert verdict.status == status, verdict


@pytest.mark.parametrize(("language", "line"), [("rust", "cargo fetch"), ("go", "go mod download")])
def test_dependencies_that_are_not_fetched_are_told_the_line(language, line, tmp_path, monkeypatch):
    monkeypatch.setenv("CARGO_HOME", str(tmp_path / "cargo"))
    files = {name: text for name, text in PROJECTS[language].items() if not name.startswith(("vendor", ".cargo"))}
    found = mine(write_files(tmp_path / "shop", files))
    assert (found.code, f"run `{line}` in its folder" in found.said) == (2, True), found.said


@pytest.mark.long
def test_crates_come_from_cargos_cache_and_its_credentials_are_not_shown(tmp_path, monkeypatch):
    """Fetched from a registry on this machine, which is gone when the project is mined."""
    registry, home = tmp_path / "registry", tmp_path / "cargo"
    write_files(tmp_path / "fee-1.0.0", {name: RUST[f"vendor/fee/{name}"] for name in ("Cargo.toml", "src/lib.rs")})
    crate = Path(shutil.make_archive(str(tmp_path / "fee"), "gztar", tmp_path, "fee-1.0.0")).read_bytes()
    entry = {"name": "fee", "vers": "1.0.0", "deps": [], "cksum": sha256(crate).hexdigest(), "features": {}}
    files = {name: text for name, text in RUST.items() if not name.startswith(("vendor", ".cargo"))}
    project = write_files(tmp_path / "shop", files | {".gitignore": "Cargo.lock"})
    monkeypatch.setenv("CARGO_HOME", str(home))
    with served(partial(SimpleHTTPRequestHandler, directory=registry)) as url:
        published = {"config.json": json.dumps({"dl": url}), "3/f/fee": json.dumps(entry), "fee/1.0.0/download": crate}
        config = f'[source.crates-io]\nreplace-with = "own"\n[source.own]\nregistry = "sparse+{url}/"\n'
        write_files(registry, published)
        write_files(home, {"config.toml": config, "credentials.toml": ""})
        subprocess.run([Path(find_tool_path("rustc")).with_name("cargo"), "fetch"], cwd=project, check=True)
    environment = read_project(mine(project, "--limit=1").tasks[0].place.project).parts[0].environment
    assert [path for path in environment.shown if str(home) in path] == [
        f"{home}/registry/index",
        f"{home}/registry/cache",
    ]
    assert list(environment.built) == ["Cargo.lock"]


@pytest.mark.long
def test_the_gate_builds_no_second_project_and_all_references_at_once(tmp_path, monkeypatch):
    names, built, build = ("a", "b", "c"), [], CompiledSuite.build
    code = "package shop\n" + "".join(f"func {name}(n int) int {{\n\treturn n * 7\n}}\n" for name in names)
    test = "func Test_{0}(t *testing.T) {{\n\tif {0}(2) != 14 || {0}(3) != 21 {{\n\t\tt.Error(1)\n\t}}\n}}\n"
    tests = 'package shop\nimport "testing"\n' + "".join(map(test.format, names))

    def record(suite, texts, *arguments, **options):
        built.append((suite, texts["shop.go"] == code))
        return build(suite, texts, *arguments, **options)

    monkeypatch.setattr(CompiledSuite, "build", record)
    files = {"go.mod": "module shop\n", "shop.go": code, "shop_test.go": tests}
    found = mine(write_files(tmp_path / "shop", files), "--kinds=function")
    assert len(found.tasks) == 3
    assert len({suite for suite, _ in built}) == sum(is_original for _, is_original in built) == 1


def test_a_table_of_shown_values_is_tried_in_a_go_file_that_lacks_its_imports(tmp_path):
    code = "package shop\n\n// fee(2) == 14\n// fee(3) == 21\nfunc fee(n int) int {\n\treturn n * 7\n}\n"
    tests = 'package shop\nimport "testing"\nfunc TestFee(t *testing.T) { if fee(2)*fee(3) != 294 { t.Error(1) } }\n'
    files = {"go.mod": "module shop\n", "shop.go": code, "shop_test.go": tests}
    assert ACCEPTS_TABLE in mine(write_files(tmp_path / "shop", files), "--kinds=function").said
