"""A user's machine with stand-in cards: a checkout that `make setup PROFILE=cuda` has set up, and commands in it."""

from __future__ import annotations

import hashlib
import json
import os
import shutil
import subprocess
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from filelock import FileLock

from tests.rehearsals.card.building import HERE, Builder
from tests.support.paths import ROOT

FOLDER = ROOT / "build/card"
CHECKOUT = FOLDER / "checkout"
LIBRARIES = FOLDER / "libraries"
SETUP = ("make", "-C", str(CHECKOUT), "setup", "PROFILE=cuda")
FOREIGN_VARIABLES = ("RAY_", "MAKE", "MFLAGS", "PYTHONPATH", "PYTHONDONTWRITEBYTECODE", "CUDA_", "OMP_")
"""The beginnings of variables that belong to the tests' own process."""


def make_user_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(FOREIGN_VARIABLES)}


@dataclass(frozen=True)
class Booking:
    """A line of the ledger: a process has taken memory, or given some back."""

    card: int
    all_bytes: int
    own_bytes: int
    pid: int
    process: str


@dataclass
class Machine:
    folder: Path
    """Where the commands run. It also gets their output, and the cards' ledger and notes."""
    cards: int = 1
    card_mib: int = 24564
    is_hollow: bool = False
    variables: dict[str, str] = field(default_factory=dict)

    @property
    def state(self) -> Path:
        return self.folder / "card"

    def make_environment(self) -> dict[str, str]:
        self.state.mkdir(parents=True, exist_ok=True)
        environment = make_user_environment() | {
            "PATH": f"{LIBRARIES}:{CHECKOUT}/.venv/bin:{os.environ['PATH']}",
            "LD_LIBRARY_PATH": str(LIBRARIES),
            "HALOFORGE_HOME": str(self.folder / "home"),
            "STANDIN_STATE": str(self.state),
            "STANDIN_CARDS": str(self.cards),
            "STANDIN_CARD_MIB": str(self.card_mib),
            # These kernels are for the host, so they must stay out of a real card's caches.
            "TRITON_CACHE_DIR": str(LIBRARIES / "cache/triton"),
            "TORCHINDUCTOR_CACHE_DIR": str(LIBRARIES / "cache/inductor"),
            "VLLM_CACHE_ROOT": str(LIBRARIES / "cache/vllm"),
        }
        if self.is_hollow:
            environment["STANDIN_HOLLOW"] = "1"
        return environment | self.variables

    def start(self, *words: str | Path) -> Command:
        return Command(self, [str(word) for word in words])

    def run(self, *words: str | Path, code: int = 0) -> str:
        """Run a command to its end, and return its output."""
        return self.start(*words).finish(code)

    def rehearse(self, module: str, *arguments: str | Path) -> Any:
        """Run a module of tests/rehearsals with the CUDA builds, and return what it has found."""
        self.run("env", f"PYTHONPATH={CHECKOUT}", "python", "-m", f"tests.rehearsals.{module}", *arguments)
        return json.loads((self.folder / "found.json").read_text())

    def _read_lines(self, name: str) -> list[str]:
        file = self.state / name
        return file.read_text(errors="replace").splitlines() if file.exists() else []

    def list_uncomputed(self) -> set[str]:
        notes = [line.partition(" ") for line in self._read_lines("notes")]
        return {name for kind, _, name in notes if kind == "not-computed"}

    def read_ledger(self) -> list[Booking]:
        rows = [line.split(" ", 4) for line in self._read_lines("ledger")]
        return [Booking(*map(int, row[:4]), process=row[4]) for row in rows]

    def find_peak_bytes(self, process: str) -> int:
        """Return the most memory that a process had whose name begins so."""
        return max(booking.own_bytes for booking in self.read_ledger() if booking.process.startswith(process))


class Command:
    """A command that runs on the machine. It dies with the thread that started it."""

    def __init__(self, machine: Machine, words: list[str]) -> None:
        environment = machine.make_environment()
        self.machine = machine
        self.words = words
        self.log = machine.folder / f"command-{len(list(machine.folder.glob('command-*.log')))}.log"
        self.started = time.monotonic()
        with self.log.open("w") as output:
            self.process = subprocess.Popen(
                ["setpriv", "--pdeathsig", "KILL", *words],
                cwd=machine.folder,
                env=environment,
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=subprocess.STDOUT,
            )

    @property
    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def wait_until(self, condition) -> None:
        while not condition():
            assert self.process.poll() is None, self.output[-6000:]
            time.sleep(0.05)

    def finish(self, code: int = 0) -> str:
        """Wait for this exit code, and return the output. Fails if any kernel on the machine was left uncomputed."""
        self.process.wait()
        minutes = (time.monotonic() - self.started) / 60
        first_line = " ".join(self.words).partition("\n")[0]
        print(f"{minutes:.1f} min, exit code {self.process.returncode}: {first_line}")

        assert self.process.returncode == code, self.output[-6000:]
        assert not self.machine.list_uncomputed(), f"not computed: {self.machine.list_uncomputed()}"
        return self.output


def prepare_checkout() -> None:
    """Bring the checkout, its packages and the stand-in up to date. What is current stays, compiled kernels too."""
    CHECKOUT.mkdir(parents=True, exist_ok=True)
    with FileLock(FOLDER / "lock"):
        copy_sources()
        if not list(CHECKOUT.glob(".venv/lib/*/site-packages/vllm")):
            # The stand-in is built with these packages' headers. So this ends with "no GPU answers".
            subprocess.run(SETUP, env=make_user_environment())
        build_stand_in()

        shutil.rmtree(FOLDER / "setup", ignore_errors=True)
        Machine(FOLDER / "setup").run(*SETUP)


def copy_sources() -> None:
    """Make the checkout's files those of a clone, with the changes that are not committed yet."""
    subprocess.run(["git", "init", "--quiet", CHECKOUT], check=True)
    git = ["git", f"--git-dir={CHECKOUT}/.git"]
    with_own_index = os.environ | {"GIT_INDEX_FILE": str(FOLDER / "index")}

    subprocess.run([*git, f"--work-tree={ROOT}", "add", "--all"], cwd=ROOT, env=with_own_index, check=True)
    tree = subprocess.check_output([*git, "write-tree"], env=with_own_index, text=True).strip()
    subprocess.run(["git", "read-tree", "--reset", "-u", tree], cwd=CHECKOUT, check=True)


def build_stand_in() -> None:
    (packages,) = CHECKOUT.glob(".venv/lib/*/site-packages")
    sources = [*HERE.glob("libraries/*"), *HERE.glob("stand_in/*.py"), HERE / "nvidia-smi", HERE / "building.py"]
    contents = b"".join(file.read_bytes() for file in sorted([*sources, ROOT / "requirements/cuda.txt"]))
    stamp = packages / f"stand_in-{hashlib.sha256(contents).hexdigest()[:16]}.built"
    if stamp.exists():
        return

    for outdated in packages.glob("stand_in-*.built"):
        outdated.unlink()
    shutil.rmtree(LIBRARIES, ignore_errors=True)
    Builder(packages, LIBRARIES).build()
    stamp.touch()
