"""Tools where people have them: Rust by rustup, Go and .NET in a home, programs of a Python environment."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from haloforge.core.errors import MissingTool
from haloforge.judge.languages.rust.tools import locate_rustc
from haloforge.judge.verifiers import get_verifier, toolchain
from haloforge.judge.verifiers.toolchain import suggest_installation
from tests.support import ordinary, without

TOOLCHAIN = "stable-x86_64-unknown-linux-gnu"
PROXY = '#!/bin/sh\nexec "$HOME/.rustup/toolchains/{name}/bin/${{0##*/}}" "$@"\n'
COMPILER = '#!/bin/sh\nexec /usr/bin/rustc --sysroot "${0%/bin/rustc}" "$@"\n'
JUDGE = """
import json, os, sys
from haloforge.judge import sandbox
from haloforge.core.records import Case, Task
from haloforge.judge.sandbox import copies
from haloforge.judge.verifiers import get_verifier, toolchain
copies.SHARED_CACHE = copies.Path(sys.argv[1])
candidates = toolchain._list_candidates
toolchain._list_candidates = lambda tool: (t for t in candidates(tool) if tool not in ("rustc", "go") or t.folders)
programs = {
    "rust": 'fn main() { println!("8"); }',
    "go": 'package main\\n\\nimport "fmt"\\n\\nfunc main() { fmt.Println(8) }',
}
verifier = get_verifier("execution", max_workers=1, allow_weak=True)
results = [
    verifier.verify(code, Task("a", "", language, (Case("", "8"),)), as_it_stands=True)
    for language, code in programs.items()
]
shown = toolchain.list_tool_folders(["rustc", "go"])
with sandbox.box({}, level=verifier.level, mounts=shown) as box:
    seen = box.run(["/bin/ls", "-A", os.environ["HOME"]]).stdout.decode().split()
print(json.dumps([verifier.level, [r.status for r in results], [r.error for r in results], seen]))
"""


def linked(source: Path, target: Path) -> None:
    """A copy of a folder without its data, where the file system can do that."""

    def link(one: str, other: str) -> None:
        try:
            os.link(os.path.realpath(one), other)
        except OSError:
            shutil.copy(one, other)

    shutil.copytree(source, target, copy_function=link)


@pytest.fixture(scope="module")
def person():
    """A home that is closed to others, as rustup and Go's installer leave it, and a folder that is open."""
    if absent := [path for path in ("/usr/bin/rustc", "/usr/bin/go") if not os.path.exists(path)]:
        pytest.skip(f"needs {absent[0]}, to make a home's of it: toolbox/install-tools.sh --languages")
    place = Path(tempfile.mkdtemp(prefix="haloforge-homes-"))
    place.chmod(0o755)
    home, open_to_all = place / "home", place / "open"
    toolchain_folder = home / ".rustup" / "toolchains" / TOOLCHAIN
    (toolchain_folder / "bin").mkdir(parents=True)
    linked(Path("/usr/lib/rustlib"), toolchain_folder / "lib" / "rustlib")
    (toolchain_folder / "bin" / "rustc").write_text(COMPILER)
    (home / ".rustup" / "settings.toml").write_text(f'version = "12"\ndefault_toolchain = "{TOOLCHAIN}"\n')
    (home / ".cargo" / "bin").mkdir(parents=True)
    (home / ".cargo" / "bin" / "rustup").write_text(PROXY.format(name=TOOLCHAIN))
    (home / ".cargo" / "bin" / "rustc").symlink_to("rustup")
    go = Path(
        subprocess.run(["/usr/bin/go", "env", "GOROOT"], capture_output=True, text=True, check=True).stdout.strip()
    )
    for part in ("bin", "pkg"):
        linked(go / part, home / "sdk" / "go1.19" / part)
    for program in (toolchain_folder / "bin" / "rustc", home / ".cargo" / "bin" / "rustup"):
        program.chmod(0o755)
    (home / "secret").write_text("mine")
    open_to_all.mkdir()
    yield home, open_to_all
    shutil.rmtree(place)


@pytest.mark.few(1)
@pytest.mark.skipif(os.geteuid() != 0, reason="needs root, to be another user too")
@pytest.mark.parametrize("user", ["root", "ordinary"])
@pytest.mark.parametrize(
    ("refused", "level"),
    [
        ("none", "ns"),
        ("namespaces", "landlock"),
        pytest.param("namespaces,landlock", "rlimits", marks=pytest.mark.long),
    ],
)
def test_tools_in_a_home_that_is_closed_to_others_judge_at_every_level(person, user, refused, level):
    home, open_to_all = person
    as_user = ordinary.COMMAND if user == "ordinary" else []
    python = ordinary.python() if as_user else sys.executable
    os.chown(home, *(2 * [ordinary.UID if as_user else 0]))
    home.chmod(0o700)
    path = f"{home}/.cargo/bin:{home}/sdk/go1.19/bin:/usr/bin:/bin"
    environment = {"HOME": str(home), "PATH": path, "PYTHONPATH": ":".join(ordinary.PATHS)}
    done = subprocess.run(
        [*as_user, python, without.FILE, refused, python, "-c", JUDGE, str(open_to_all)],
        env=environment, cwd="/", capture_output=True, text=True,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    found, statuses, errors, seen = json.loads(done.stdout.splitlines()[-1])
    assert (found, statuses) == (level, ["passed", "passed"]), (errors, done.stderr)
    if level == "ns":
        assert set(seen) == {".rustup", "sdk"}, "a box sees more of a home than the tools"


def test_rustups_files_are_read_where_its_proxy_does_not_answer(tmp_path, monkeypatch):
    monkeypatch.setenv("RUSTUP_HOME", str(tmp_path))
    monkeypatch.delenv("RUSTUP_TOOLCHAIN", raising=False)
    for name in ("beta", "nightly-x86_64", "stable-x86_64"):
        (tmp_path / "toolchains" / name / "bin").mkdir(parents=True)
        shutil.copy("/bin/true", tmp_path / "toolchains" / name / "bin" / "rustc")
    (tmp_path / "settings.toml").write_text('default_toolchain = "stable"\n')
    proxy = tmp_path / "rustc"
    proxy.write_text("#!/bin/sh\necho 'error: no default toolchain' >&2\nexit 1\n")
    proxy.chmod(0o755)
    assert locate_rustc(str(proxy)).path == str(tmp_path / "toolchains" / "stable-x86_64" / "bin" / "rustc")


def test_of_a_dotnet_in_a_home_boxes_see_the_sdk_and_no_keys(tmp_path):
    for name in ("host", "sdk", "shared", "packs", "corefx/cryptography/x509stores"):
        (tmp_path / ".dotnet" / name).mkdir(parents=True)
    (tmp_path / ".dotnet" / "dotnet").touch(0o755)
    (tmp_path / "dotnet").symlink_to(tmp_path / ".dotnet" / "dotnet")
    found = toolchain.locate_tool("dotnet", str(tmp_path / "dotnet"))
    assert found.path == str(tmp_path / ".dotnet" / "dotnet")
    assert sorted(Path(path).name for path in found.folders) == ["dotnet", "host", "packs", "sdk", "shared"]


def test_a_command_may_be_a_program_of_a_python_environment(tmp_path, monkeypatch):
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", tmp_path / "environment"], check=True)
    (site,) = (tmp_path / "environment").glob("lib/python3*/site-packages")
    (site / "rules.py").write_text("import sys\ndef main(): sys.exit('x' not in open(sys.argv[1]).read())\n")
    program = tmp_path / "environment" / "bin" / "has-x"
    program.write_text(f"#!{tmp_path}/environment/bin/python\nimport rules\nrules.main()\n")
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{program.parent}:/usr/bin:/bin")
    verifier = get_verifier("subprocess", command="has-x {file}", max_workers=1)
    verifier.prepare()
    assert [verifier.verify(code, as_it_stands=True).status for code in ("x = 1", "y = 1")] == [
        "passed",
        "tests_failed",
    ]
    monkeypatch.setenv("HOME", str(tmp_path / "environment"))
    assert toolchain.find_python_tool(str(program)) is None, "a home is not shown, whatever was installed into it"


def test_what_is_missing_is_named_with_a_command_that_installs_it(monkeypatch):
    managers = {"apt-get"}
    monkeypatch.setattr(
        "haloforge.judge.verifiers.toolchain.shutil.which", lambda name: name if name in managers else None
    )
    assert suggest_installation("gcc", "g++") == "install it there: apt-get install gcc libc6-dev g++"
    assert "https://rustup.rs" in suggest_installation("rustc")
    managers.clear()
    managers.add("dnf")
    assert suggest_installation("g++") == "install it there: dnf install gcc-c++"
    managers.clear()
    assert "package manager" in suggest_installation("g++")
    monkeypatch.setattr(toolchain.shutil, "which", lambda name, path=None: None)
    with pytest.raises(MissingTool, match=r"needs rustc, absent on this node; install it there: https://rustup\.rs"):
        toolchain.find_tool_path("rustc")
