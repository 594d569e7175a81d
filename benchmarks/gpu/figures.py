"""Turns what a part has measured into the figures of the report."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from statistics import fmean

from benchmarks.gpu.card import Reading
from benchmarks.pace.timeline import Point, find_arrival
from benchmarks.pace.work import Work, read_run_work
from haloforge.hardware.budgets import GpuPlan
from haloforge.hardware.devices import GIB
from haloforge.model.metadata import read_json_object
from haloforge.model.shape import read_model_shape
from haloforge.page.samples import read_samples
from haloforge.page.summary import judge_run
from haloforge.readiness.on_device import Figures
from haloforge.run.folders.run import RunFolder

SAMPLING_OPERATIONS = 2
"""For each weight and token: a product and a sum."""
TRAINING_OPERATIONS = 4
"""Twice as many, for the backward pass. A frozen weight needs no gradient of its own."""


def describe_work(work: Work, readings: Sequence[Reading], model: Path, peak_flops: float) -> Figures:
    """Return the time sheet, how busy and how full the card was, and the rates beside the card's peak."""
    figures: Figures = {"time sheet, seconds": {part: round(seconds, 1) for part, seconds in work.sheet.items()}}

    start_s = work.sheet.get("start", 0.0) + work.sheet.get("base_model", 0.0)
    busy = [reading.busy for reading in readings if reading.busy is not None and reading.seconds > start_s]
    if busy:
        figures["GPU busy after the start, %"] = round(100 * fmean(busy))
    figures["GiB used at most"] = round(max(reading.used_bytes for reading in readings) / GIB, 1)
    if not work.samples:
        return figures

    figures["samples"] = work.samples
    figures["samples a second"] = round(work.samples / work.loop_s, 1)
    figures["tokens an answer"] = round(work.sampled_tokens / work.samples)
    weights = count_multiplied_weights(model)
    for name, tokens, seconds, operations in (
        ("sampled", work.sampled_tokens, work.generate_s, SAMPLING_OPERATIONS),
        ("trained", work.trained_tokens, work.train_s, TRAINING_OPERATIONS),
    ):
        if seconds:
            figures[f"{name} tokens a second"] = round(tokens / seconds)
            figures[f"{name}, % of the BF16 peak"] = round(
                100 * operations * weights * tokens / seconds / peak_flops, 1
            )
    return figures


def count_multiplied_weights(model: Path) -> int:
    """Count the weights of the layers and of the output head. The embedding is only looked up."""
    shape = read_model_shape(model)
    return shape.weights - shape.embeddings + shape.vocabulary * shape.hidden


def describe_run(folder: Path, readings: Sequence[Reading], card_bytes: int, peak_flops: float) -> Figures:
    """Describe a haloforge run as `describe_work` does, with its memory plan, its sync checks and its verdict."""
    run = RunFolder.read(folder)
    if not run.statistics["run"]["identity"]:
        return {"not finished": "the time was up before engine and trainer had started"}

    plan = GpuPlan(**read_json_object(folder / "versions.json")["gpu_plan"])
    figures: Figures = {"placement": plan.name, "GiB planned": round(count_planned_bytes(plan, card_bytes) / GIB, 1)}
    figures |= describe_work(read_run_work(run), readings, Path(run.statistics["run"]["base"]), peak_flops)

    checks = [cycle["swap"]["proof"] for cycle in run.statistics["cycles"] if "swap" in cycle]
    if checks and checks[-1]:
        figures["last sync check"] = checks[-1]["decided_by"]
    if not run.is_unfinished:
        finding = judge_run(run.statistics, read_samples(run))
        figures["verdict"] = f"{finding.word}: {finding.reason}"
    return figures


def count_planned_bytes(plan: GpuPlan, card_bytes: int) -> float:
    """Return what the plan allows engine and trainer together, or the larger of the two if they take turns."""
    engine_bytes = (plan.engine_share or 0.0) * card_bytes
    trainer_bytes = plan.trainer_bytes or 0
    return engine_bytes + trainer_bytes if plan.sleep_mode == "no" else max(engine_bytes, trainer_bytes)


def describe_curve(base_rate: float, curve: Sequence[Point], target: float) -> Figures:
    arrival = find_arrival(curve, target)
    solved = {f"{60 * point.checkpoint.minutes:.0f} s": round(100 * point.rate, 1) for point in curve}
    return {
        "dev tasks solved, %": {"base": round(100 * base_rate, 1)} | solved,
        f"seconds to {target:.0%}": "not reached" if arrival is None else round(60 * arrival),
    }
