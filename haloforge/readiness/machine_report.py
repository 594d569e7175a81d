"""`haloforge test --report`: test haloforge on this machine, part by part, and write a shareable Markdown report.

Each part runs in its own process, so one that fails or hangs does not stop the others.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from haloforge.core import leash
from haloforge.core.errors import BadInput, HaloforgeError, MissingTool
from haloforge.core.escapes import format_json
from haloforge.core.files import write_text
from haloforge.hardware.measuring import measure_hardware
from haloforge.judge.api.machine import sandbox
from haloforge.progress.terminal import show
from haloforge.readiness import format_checks, hardware, on_device, placement_trial, software
from haloforge.readiness.machine import Machine
from haloforge.readiness.redaction import redact
from haloforge.run.versions import collect_versions

PUBLIC_MODEL = "HuggingFaceTB/SmolLM2-135M-Instruct"
PART_SHARE = 0.5
"""The share of the total time that one part may take."""
KILL_TIMEOUT_S = 30.0
LOG_LINES = 40
"""How many lines of a failed part's stdout, and of its stderr, the page shows."""
QUESTIONS = {
    "memory": "Do torch, the kernel and haloforge see the same memory?",
    "attention": "Which kinds of attention can the trainer use, and how quick are they?",
    "step": "Does the tiled loss, which long answers need, agree with whole logits?",
    "training": "How quick is LoRA training, and is packing quicker than padding?",
    "eager": "How quick is the engine without graphs?",
    "graphs": "How quick is the engine with graphs, and does it serve the trained LoRA?",
}
"""The report's questions by the name of their measurement in on_device.py, the quickest first."""
PLACEMENT = "Placement"
TIME_WAS_UP = "the time was up"


@dataclass(frozen=True)
class PartOutcome:
    part: str
    figures: dict[str, Any]
    """The measurements, or why there are none under `failed`, `not finished` or `not tried`."""
    log: str = ""
    """The output of a part that failed or did not finish."""

    @property
    def is_answered(self) -> bool:
        return self.figures.keys().isdisjoint(("failed", "not finished", "not tried"))


def write_report(model: str | None, output: Path, minutes: float) -> bool:
    """Run the parts for at most `minutes` and write the report. Return True if none failed and a placement finished.

    Args:
        model: a folder or hub id. None: PUBLIC_MODEL.
    """
    if output.is_dir() or not os.access(output.parent, os.W_OK):
        raise BadInput(f"the report cannot be written to {output}: name a file in a folder that you may write to")

    deadline = time.monotonic() + 60 * minutes
    model_label, model_folder = find_model_folder(model)
    outcomes = []
    with TemporaryDirectory(prefix="haloforge-report-") as scratch:
        token = leash.make_token()  # marks child processes, so that they are killed when this one exits
        leash.kill_at_exit(token, folders=(scratch,))
        for part, arguments in list_parts(model_folder, scratch):
            part_deadline = min(deadline, time.monotonic() + 60 * minutes * PART_SHARE)
            outcomes.append(run_part(part, arguments, part_deadline, token))
            show(f"{part}\n  {format_figures(outcomes[-1].figures)}")
            # Rewrite the report after each part, because the next part may freeze the machine.
            page = "\n".join(format_report(model_label, outcomes))
            write_text(output, redact(page, {model_folder: "model", scratch: "scratch"}) + "\n")

    if any(TIME_WAS_UP in outcome.figures.values() for outcome in outcomes):
        show(f"the time was up before all was answered: repeat this with --minutes {2 * minutes:g}")
    has_failed = any("failed" in outcome.figures for outcome in outcomes)
    has_trained = any(outcome.is_answered and outcome.part.startswith(PLACEMENT) for outcome in outcomes)
    if not has_trained:
        show("no placement has finished, so the report does not show that a run works here")
    return has_trained and not has_failed


def find_model_folder(model: str | None) -> tuple[str, str]:
    """Return the model's label and folder, which is "" for a tiny untrained model. A named model must exist."""
    from haloforge.benchmark.local import find_start_point

    try:
        start = find_start_point(model or PUBLIC_MODEL)
        start.fetch_weights()
    except (HaloforgeError, ImportError) as e:
        if model:
            raise
        return f"a tiny untrained one, because {PUBLIC_MODEL} cannot be had: {e}", ""

    if model and Path(model).exists():
        return "a folder of the user's", start.base_dir
    return model or PUBLIC_MODEL, start.base_dir


def list_parts(model: str, scratch: str) -> Iterator[tuple[str, list[str]]]:
    """Yield the name of each part, and Python's arguments for it. The placements take longest, so they come last."""
    yield "Do packages, sandbox, compilers and Ray work?", ["haloforge", "test", "--level", "smoke", "--verbose"]
    for name, question in QUESTIONS.items():
        if name != "graphs" or measure_hardware().gpus:
            yield question, [on_device.__name__, name, model, scratch]
    for placement in placement_trial.list_placements():
        yield f"{PLACEMENT} {placement}: sample, train, sync", [placement_trial.__name__, placement, model, scratch]


def run_part(part: str, arguments: Sequence[str], deadline: float, token: str) -> PartOutcome:
    if time.monotonic() >= deadline:
        return PartOutcome(part, {"not tried": TIME_WAS_UP})
    start_time = time.monotonic()
    exit_code, output, errors = run_command(["env", f"{token}=1", sys.executable, "-m", *arguments], deadline)
    lines = output.strip().splitlines()
    seconds = {"seconds": round(time.monotonic() - start_time)}
    log = "\n".join([*lines[-LOG_LINES:], *errors.strip().splitlines()[-LOG_LINES:]])

    if exit_code is None:
        return PartOutcome(part, {"not finished": TIME_WAS_UP, **seconds}, log)
    if exit_code:
        failed_steps = [line.strip() for line in lines if "[FAIL]" in line]
        reasons = [*failed_steps, *log.splitlines()[-1:], f"exit code {exit_code}"]  # the most telling first
        return PartOutcome(part, {"failed": reasons[0], **seconds}, log)

    json_lines = [line for line in lines if line.startswith('{"')]
    figures = json.loads(json_lines[-1]) if json_lines else {"passed": ""}
    return PartOutcome(part, figures | seconds)


def run_command(command: list[str], deadline: float) -> tuple[int | None, str, str]:
    """Return a command's exit code, stdout and stderr. At the deadline its group is killed, and the code is None."""
    process = subprocess.Popen(
        command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True, start_new_session=True
    )
    try:
        output, errors = process.communicate(timeout=max(1.0, deadline - time.monotonic()))
        return process.returncode, output, errors
    except subprocess.TimeoutExpired as late:
        os.killpg(process.pid, signal.SIGKILL)
        with suppress(subprocess.TimeoutExpired):  # a process that is stuck in a GPU's driver cannot be killed
            return None, *process.communicate(timeout=KILL_TIMEOUT_S)
        return None, (late.stdout or b"").decode(errors="replace"), (late.stderr or b"").decode(errors="replace")
    except BaseException:
        os.killpg(process.pid, signal.SIGKILL)
        raise


def format_figures(figures: dict[str, Any]) -> str:
    return "; ".join(f"{name}: {value}" if value != "" else name for name, value in figures.items())


def format_machine() -> Iterator[str]:
    machine = Machine()
    try:
        level = sandbox.level()
    except MissingTool as e:
        level = f"none: {e}"

    yield "```"
    yield from format_checks([*hardware.check_hardware(machine), *software.check_software(machine)])
    yield from (f"kernel    {machine.kernel}", f"sandbox   {level}", "```")


def format_cell(text: str) -> str:
    return " ".join(text.replace("|", "/").split())


def format_report(model: str, outcomes: Sequence[PartOutcome]) -> Iterator[str]:
    yield from ("# haloforge on this machine", "", f"{time.strftime('%Y-%m-%d')}. Model: {model}", "")
    yield from format_machine()
    yield from ("", "| part | result |", "|---|---|")
    for outcome in outcomes:
        yield f"| {outcome.part} | {format_cell(format_figures(outcome.figures))} |"
    yield from format_appendix(outcomes)


def format_appendix(outcomes: Sequence[PartOutcome]) -> Iterator[str]:
    """Yield the logs of the parts that failed, and all figures as JSON."""
    for outcome in outcomes:
        if outcome.log:
            yield from ("", f"## Log: {outcome.part}", "", "```", outcome.log.replace("```", "'''"), "```")

    versions = collect_versions()
    figures = {
        "versions": versions | {"code": versions["code"][:12]},
        "answers": {outcome.part: outcome.figures for outcome in outcomes},
    }
    yield from ("", "## The same for programs", "", "```json", format_json(figures), "```")
