"""What whole small runs need: a base that learned one task half right, commands in a process of their own, and a look
at what they leave.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from haloforge.core import leash
from haloforge.data.history import HISTORY_FILE
from tests.support.tiny_models import build_model

PHRASES = [
    "Write a C program that reads a whole number n and prints only 2 * n.",  # as docs/reference/tasks.md has it
    *("print n times two", "print twice n", "read n and print two n"),
    *("n plus n", "add n to itself", "print n and n summed", "twice the number n"),
]
"""One task in several words: the small base need not learn to tell tasks apart."""
PROGRAM = '#include <stdio.h>\nint main(void) {{\n  int n;\n  scanf("%d", &n);\n  printf("%d\\n", n * 2){end}\n}}\n'
CASES = [{"input": f"{n}\n", "output": f"{n + n}\n"} for n in (1, 10, 31)]

CONFIG = """
model: base
prompts: prompts.jsonl
seed: 3
raft: {num_cycles: 2, samples_per_prompt: 4, keep_top_percent: 1.0}
generation: {temperature: 1.0, max_new_tokens: 128, max_model_len: 256, batch_size: 4, dtype: float32}
lora: {r: 8, alpha: 16, dropout: 0.0}
training: {batch_size: 4, gradient_accumulation_steps: 1, learning_rate: 1e-3}
hardware: {bf16: false}
verifier: {type: execution}
verifiers: {cache: false}
evaluation: {prompts: heldout.jsonl, samples: 2}
"""
ENDLESS = (
    *("--set=raft.num_cycles=999", "--set=raft.prompts_per_update=3", "--samples=12"),
    *("--set=training.learning_rate=2e-5", "--set=training.min_steps=2", "--set=raft.lr_decay=1"),
)
"""Options for a run that lasts until it is stopped. It learns so slowly that new programs keep coming."""


def command(place: Path, *arguments: str, module: str = "haloforge.raft") -> subprocess.Popen[str]:
    """Start a command in a session of its own. Ctrl-C does not reach it there, so it dies with the calling thread."""
    environment = {k: v for k, v in os.environ.items() if k != "RAY_ADDRESS"}
    environment["HALOFORGE_HOME"] = str(place / "home")
    environment["TMPDIR"] = str(scratch(place))
    return subprocess.Popen(
        ["setpriv", "--pdeathsig", "KILL", sys.executable, "-m", module, *arguments],
        cwd=place,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        pipesize=2**20,  # nobody reads before `finish`, and ten restarts fill a pipe of the usual size
        text=True,
        start_new_session=True,
    )


def finish(process: subprocess.Popen[str], code: int = 0) -> str:
    output, _ = process.communicate()
    assert process.returncode == code, output[-4000:]
    return output


def make_place(place: Path) -> Path:
    """A folder with a base that was fine-tuned by our own command on programs of which half do not compile."""
    build_model(place / "random", vocab_size=384, hidden=64, layers=2, intermediate=160, spread=0.02)
    rows = [{"prompt": text, "completion": PROGRAM.format(end=end)} for text in PHRASES for end in (";", "")]
    (place / "data.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    finish(
        command(
            place, "--model", "random", "--data", "data.jsonl", "--output", "sft", "--epochs", "90",
            *(f"--set={s}" for s in (
                "method=full", "training.bf16=false", "training.per_device_train_batch_size=8",
                "training.gradient_accumulation_steps=1", "training.learning_rate=3e-3", "data.validation_split=0",
                "training.save_steps=1000",  # else one after each of these short epochs
            )),
            module="haloforge.sft",
        )
    )  # fmt: skip
    # As a base model, it has no record of its tasks, so a run may hold them out.
    shutil.copytree(place / "sft/final_model", place / "base", ignore=shutil.ignore_patterns(HISTORY_FILE))

    lines = [json.dumps({"prompt": text, "language": "c", "tests": CASES}) + "\n" for text in PHRASES]
    (place / "prompts.jsonl").write_text("".join(lines[:-2]))
    (place / "heldout.jsonl").write_text("".join(lines[-2:]))
    (place / "run.yaml").write_text(CONFIG)
    return place


def play_in_sittings(place: Path, name: str, signals: Sequence[signal.Signals | None]) -> Path:
    """Play run.yaml to its end, and end it before that by each signal at its moment; None: not then."""
    run = place / name
    moments = {
        "while the first samples are drawn": lambda: lines(run / "cycle_0_eval_samples.jsonl") >= 2,
        "while cycle 1 is verified": lambda: lines(run / "cycle_1_verified.jsonl") >= 5,
        "after cycle 1 was trained": lambda: (run / "cycle_1_final/adapter_config.json").exists(),
    }
    later = dict(moments)
    for (moment, reached), number in zip(moments.items(), signals, strict=True):
        if number is None:
            del later[moment]
            continue
        process = command(place, "--config", "run.yaml", "--output", name)
        wait_until(reached, process)
        if moment == "while cycle 1 is verified":
            process.send_signal(signal.SIGSTOP)  # so that the moment lasts until it has been looked at
            seen_from_another_terminal(place, name, process.pid)
        process.send_signal(number)
        if number == signal.SIGKILL:
            process.wait()
        else:
            assert "continues from here" in finish(process, 128 + number)
        assert nothing_left(place), moment
        del later[moment]
        assert not any(come() for come in later.values()), f"ended {moment}, it went on for a while"
    assert "tables and timings: " in finish(command(place, "--config", "run.yaml", "--output", name))
    return run


def seen_from_another_terminal(place: Path, name: str, pid: int) -> None:
    output = finish(command(place, "status", name, "--actors", module="haloforge.commands.cli"))
    assert re.search(rf"^{name}: running \(pid {pid} on .*\)$", output, re.MULTILINE), output
    assert re.search(r"cycle 1 has \d+ samples, \d+ verified", output), output
    for actor in (
        r"generator-0: .*healthy True.*generated \d+",
        r"trainer-0: idle",
        r"verifier@[\d.]+-0: .*verified \d+",
    ):
        assert re.search(actor, output), output


def statistics(run: Path) -> dict:
    return json.loads((run / "raft_statistics.json").read_text())


def count_cycles(run: Path) -> int:
    """Those that are complete."""
    entries = statistics(run)["cycles"] if (run / "raft_statistics.json").exists() else []
    return sum(1 for entry in entries if entry["cycle"] and entry.get("complete"))


TIMINGS = {"cpu_s", "wall_s", "cached", "metadata", "seconds", "tokens", "report"}


def results(run: Path) -> dict[str, list[str] | bytes]:
    """Rows sorted by id without timings, and the adapters' weights."""
    found: dict[str, list[str] | bytes] = {}
    for file in sorted(run.glob("cycle_*.jsonl")):
        rows = map(json.loads, file.read_text().splitlines())
        found[file.name] = sorted(
            json.dumps({k: v for k, v in r.items() if k not in TIMINGS}, sort_keys=True) for r in rows
        )
    for file in sorted(run.glob("cycle_*_final/adapter_model.safetensors")):
        found[str(file.relative_to(run))] = file.read_bytes()
    return found


def scratch(place: Path) -> Path:
    """The temporary folder of this place's commands; short, because it is in the paths of sockets."""
    link = place / "tmp"
    if not link.exists():
        link.symlink_to(tempfile.mkdtemp(prefix="h"))
    return link.resolve()


def left(place: Path) -> list[str]:
    """What runs of this place left: living processes that carry the leash or hold Ray's files, and scratch folders."""
    found, commands, mine = [], [], str(scratch(place))
    for entry in Path("/proc").iterdir():
        if entry.name.isdigit():
            try:
                commands.append((entry / "cmdline").read_bytes().replace(b"\0", b" ").decode())
                environ = (entry / "environ").read_bytes()
                links = [os.readlink(fd) for fd in (entry / "fd").iterdir()]
                leashed = leash.VARIABLE_PREFIX.encode() in environ and mine.encode() in environ
                if leashed or any(link.startswith(f"{mine}/haloforge-ray-") for link in links):
                    found.append(commands[-1])
            except OSError:
                continue
    began = (place / "tmp").lstat().st_mtime
    for folder in map(str, Path("/dev/shm").glob("haloforge-adapters-*")):
        # The watcher of a run that goes on elsewhere names it beside that run's own scratch folders.
        elsewhere = any(folder in command and f"{mine}/" not in command for command in commands)
        with suppress(FileNotFoundError):  # it went while we looked
            found += [folder] * (os.stat(folder).st_mtime > began and not elsewhere)
    return found + [str(path) for path in Path(mine).glob("haloforge-*")]


def nothing_left(place: Path, within_s: float = 120.0) -> bool:
    deadline = time.monotonic() + within_s
    while left(place) and time.monotonic() < deadline:
        time.sleep(0.1)
    assert not left(place), left(place)
    return True


def wait_until(condition, process):
    while not condition():
        assert process.poll() is None, process.communicate()[0][-4000:]
        time.sleep(0.02)


def lines(file: Path) -> int:
    return file.read_bytes().count(b"\n") if file.exists() else 0
