"""Every RUN line of the container's Dockerfile, under `sh` without options, as podman 4 and 5 run it.

The shell is real. Every program is a fake, and every absolute path is moved into a temporary folder.
"""

from __future__ import annotations

import re
import shutil
import subprocess
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.paths import ROOT

SHELL = shutil.which("dash") or "/bin/sh"
"""Ubuntu's sh is dash. Fedora's is bash, which accepts more."""
FAKE_PROGRAMS = (
    *("apt-get", "chmod", "groupadd", "haloforge", "ln", "python3", "python3.12", "rm", "userdel"),
    "/tmp/install-vllm.sh",
)
FAKE_SCRIPT = '#!/bin/sh\necho "${0##*/} $*" >>"$CALLS"\n[ "${0##*/} $*" != "$FAILING_CALL" ]\n'
IMAGE_VARIABLES = {"PYTORCH_ROCM_ARCH": "gfx90a;gfx942;gfx1151"}


@dataclass(frozen=True)
class RunLine:
    script: str
    arguments: dict[str, str]
    """The defaults of the arguments that its stage has declared before it. It sees no others."""


def read_instructions() -> list[tuple[str, str]]:
    text = re.sub(r"(?m)^\s*#.*\n", "", (ROOT / "toolbox/Dockerfile").read_text()).replace("\\\n", "")
    lines = (line.split(maxsplit=1) for line in text.splitlines() if line.strip())
    return [(keyword.upper(), rest) for keyword, rest in lines]


def read_run_lines() -> list[RunLine]:
    lines, arguments = [], {}
    for keyword, rest in read_instructions():
        if keyword == "FROM":
            arguments = {}
        elif keyword == "ARG":
            name, _, default = rest.partition("=")
            arguments = arguments | {name: default}
        elif keyword == "RUN":
            lines.append(RunLine(rest, arguments))
    return lines


def find_line(words: str) -> RunLine:
    (line,) = [line for line in read_run_lines() if words in line.script]
    return line


def run_line(
    line: RunLine, root: Path, failing_call: str = "", **build_arguments: str
) -> tuple[subprocess.CompletedProcess[str], list[str]]:
    """Run a line with `root` in place of `/`. Return its process, and the calls that the fake programs got."""
    for program in FAKE_PROGRAMS:
        fake = root / (program[1:] if program.startswith("/") else f"bin/{program}")
        fake.parent.mkdir(exist_ok=True)
        fake.write_text(FAKE_SCRIPT)
        fake.chmod(0o755)
    (root / "etc/sudoers.d").mkdir(parents=True, exist_ok=True)
    calls = root / "calls"
    calls.write_text("")

    # The shell runs in `root`, so a path that begins with a slash needs only a dot before it.
    script = re.sub(r"""(?<![^\s'"<>=;&|(])/""", "./", line.script)
    for target in re.findall(r">+\s*([^\s;]+)", script):
        assert re.fullmatch(r"&\d|\./(?!.*\.\.)[\w./-]+", target), f"{target} may lie outside of {root}"

    declared = {name: build_arguments.get(name, default) for name, default in line.arguments.items()}
    own = {"PATH": str(root / "bin"), "CALLS": str(calls), "FAILING_CALL": failing_call}
    environment = IMAGE_VARIABLES | declared | own
    done = subprocess.run([SHELL, "-c", script], cwd=root, env=environment, capture_output=True, text=True)
    return done, calls.read_text().splitlines()


each_line = pytest.mark.parametrize("line", read_run_lines(), ids=lambda line: line.script.split()[0])


@each_line
def test_a_line_passes_under_sh_and_fails_with_any_of_its_programs(line, tmp_path):
    done, calls = run_line(line, tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", ""), "a new program belongs in FAKE_PROGRAMS"
    for call in calls:
        assert run_line(line, tmp_path, failing_call=call)[0].returncode, f"the build goes on after `{call}` fails"


@each_line
def test_a_line_reads_only_variables_that_its_stage_has(line):
    """Without `sh -u`, an argument that only another stage declares is silently empty."""
    assigned = re.findall(r"(?<![\w$])(\w+)=", line.script)
    assert set(re.findall(r"\$\{?(\w+)", line.script)) <= {*line.arguments, *IMAGE_VARIABLES, *assigned}


@pytest.mark.parametrize(
    ("given", "refused"),
    [({"GFX": "gfx90a"}, False), ({"GFX": "gfx942"}, False), ({"GFX": "gfx1151"}, False), ({"GFX": "gfx1201"}, True),
     ({"GFX": "gfx115"}, True), ({"GFX": "gfx1201", "BASE": "own"}, False)],
)  # fmt: skip
def test_vllms_image_is_refused_only_for_a_gpu_that_it_lacks(given, refused, tmp_path):
    done, _ = run_line(find_line("PYTORCH_ROCM_ARCH"), tmp_path, **given)
    assert (done.returncode, done.stderr) == (int(refused), "")
    assert (f"built for gfx90a;gfx942;gfx1151, not for {given['GFX']};" in done.stdout) == refused


@pytest.mark.parametrize("named", [None, "VLLM", "WHEEL_VLLM", "COMPILED_VLLM"])
def test_an_untested_vllm_is_accepted_only_if_it_was_named(named, tmp_path):
    _, calls = run_line(find_line("haloforge setup"), tmp_path, **({named: "0.33.0"} if named else {}))
    assert "haloforge setup rocm --no-gpu" + (" --untested" if named else "") in calls


def test_no_instruction_needs_one_engine():
    for keyword, rest in read_instructions():
        # podman's default format has no SHELL, HEALTHCHECK or ONBUILD.
        assert keyword in {"ARG", "CMD", "COPY", "ENTRYPOINT", "ENV", "FROM", "LABEL", "RUN", "USER", "WORKDIR"}
        if keyword in {"COPY", "RUN"}:  # docker without buildx has no here-documents, --mount or --chmod
            assert not re.search(r"<<|^--(?!from=)", rest), rest


def test_the_default_base_is_an_image_and_no_stage_holds_it():
    """podman 4.3 does not find a stage that a default names, and podman 4.1 builds even those that nothing needs."""
    *earlier, last = [rest.split()[0] for keyword, rest in read_instructions() if keyword == "FROM"]
    assert last.startswith("${BASE:-docker.io/vllm/")
    assert all(image.startswith("docker.io/library/") for image in earlier)
