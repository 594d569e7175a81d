"""`haloforge export`: checks everything, writes the format, measures it, and says what was lost."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from haloforge.export import full_model, gguf, judging, onnx
from haloforge.export.source import ExportSource, choose_output_folder, find_source
from haloforge.judge.errors import BadInput
from haloforge.model.vision import count_most_images

EXPORT_FORMATS = ("merged", "gguf", "onnx")
RESULT_FILE = "export.json"


def export_model(
    model: str,
    form: str,
    output: str | None = None,
    *,
    quantize: str | None = None,
    dtype: str | None = None,
    prompts: str | None = None,
    tasks: int = 100,
    check: bool = True,
    llama_cpp: str | None = None,
) -> tuple[Path, str]:
    """Write a model in another format; returns what was written, and what was lost, in words.

    Args:
        model: a run folder, a model or adapter folder, or a hub id.
        check: let it answer tasks again, at most `tasks`: the run's held-out ones, or those in `prompts`.

    Raises:
        BadInput, MissingTool: before anything is written.
        RunStopped: the format's own program does not know this model.
    """
    if form not in EXPORT_FORMATS:
        raise BadInput(f"--format {form} is not known: use {', '.join(EXPORT_FORMATS)}")
    if quantize and form != "gguf":
        raise BadInput("--quantize works only with --format gguf")
    source = find_source(model, prompts, tasks if check else 0)
    if form != "merged" and count_most_images(source.tasks.values()):
        raise BadInput(
            f"--format {form} has only the language part of a model, so it cannot answer tasks with pictures: use "
            "--format merged, or --no-check"
        )
    out = choose_output_folder(output, source.name, form)
    if form == "gguf" and source.tasks:
        judging.require_llama_cpp()
    converter = gguf.find_converter(quantize, llama_cpp) if form == "gguf" else Path()
    if form == "onnx":
        onnx.require_tools()
    source.start.fetch_weights()
    if form == "merged":
        full_model.write_full_model(source, out, dtype)
        return out, _measure_loss(source, out, form, lambda: judging.answer_by_vllm(source, out), check)
    out.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(prefix=".merged-", dir=out.parent) as scratch:
        whole = full_model.write_full_model(source, Path(scratch) / "model", dtype)
        if form == "onnx":
            onnx.write_onnx(whole, out)
            return out, _measure_loss(source, out, form, lambda: judging.answer_by_onnxruntime(source, out), check)
        file = gguf.write_gguf(whole, out, source.name, quantize, converter, source.config.model.template)
        name = (quantize or "f16").upper()
        return file, _measure_loss(source, out, name, lambda: judging.answer_by_llama_cpp(source, file, whole), check)


def _measure_loss(
    source: ExportSource, out: Path, name: str, answer: Callable[[], judging.Answers], check: bool
) -> str:
    """What was lost, in words; also written to export.json."""
    if not check:
        return "not measured: without --no-check, the exported model answers the held-out tasks"
    if not source.tasks:
        return "not measured: a run's held-out tasks, or --prompts, would show what was lost"
    rate = judging.measure_greedy_rate(source, answer())
    figures = {"format": name, "tasks": len(source.tasks), "greedy": rate, "greedy_as_trained": source.greedy}
    (out / RESULT_FILE).write_text(json.dumps(figures, indent=1) + "\n", encoding="utf-8")
    if rate is None:
        return "not measured: no answer could be judged"
    before = f"{source.greedy:.3f} as trained, " if source.greedy is not None else ""
    return f"greedy on {len(source.tasks)} tasks: {before}{rate:.3f} in {name}"
