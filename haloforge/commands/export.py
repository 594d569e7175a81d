"""`haloforge export`: a trained model as a full model, GGUF or ONNX."""

from __future__ import annotations

from typing import Annotated

import typer

from haloforge.commands.options import Base, Debug
from haloforge.commands.verifier_config import PythonEnvironment
from haloforge.progress.terminal import exit_on_error, show


def export(
    model: Annotated[str, typer.Argument(help="run folder, model or adapter folder, or hub id")],
    format_: Annotated[str, typer.Option("--format", help="merged, gguf or onnx")] = "merged",
    base: Base = None,
    quantize: Annotated[
        str | None,
        typer.Option(
            help="GGUF type: q8_0, q6_k, q5_k_m, q4_k_m or q4_0; `smallest` searches for the smallest one that "
            "keeps 90% of the gain from training (default: f16, not quantised)"
        ),
    ] = None,
    baseline: Annotated[
        float | None,
        typer.Option(
            min=0,
            max=1,
            help="for --quantize smallest: the solve rate on --tasks before training (default: allow no loss)",
        ),
    ] = None,
    reference: Annotated[
        float | None,
        typer.Option(
            min=0,
            max=1,
            help="for --quantize smallest: the solve rate on --tasks after training (default: measured in f16)",
        ),
    ] = None,
    hours: Annotated[
        float | None, typer.Option(help="for --quantize smallest: stop searching after this many hours")
    ] = None,
    output: Annotated[str | None, typer.Option(help="folder to write (default: exports/NAME-FORMAT)")] = None,
    dtype: Annotated[
        str | None,
        typer.Option(help="dtype of merged weights (default: the base model's, or float32 if that is too coarse)"),
    ] = None,
    prompts: Annotated[
        str | None,
        typer.Option("--tasks", "--prompts", help="tasks to evaluate it on (default: the run's held-out ones)"),
    ] = None,
    python: PythonEnvironment = None,
    config: Annotated[
        str | None, typer.Option(help="`raft train` config to take the prompt settings from, if the model has no run")
    ] = None,
    limit: Annotated[int, typer.Option(min=1, help="evaluate on at most this many tasks")] = 100,
    check: Annotated[bool, typer.Option("--check/--no-check", help="evaluate the exported model")] = True,
    llama_cpp: Annotated[
        str | None, typer.Option(help="for GGUF: folder of llama.cpp's source (default: download it)")
    ] = None,
    upload: Annotated[str | None, typer.Option(help="also upload it to this hub id, OWNER/NAME")] = None,
    debug: Debug = False,
) -> None:
    """Export a trained model, evaluate it in the target runtime, and report any drop in accuracy."""
    with exit_on_error(debug):
        from haloforge.commands.benchmark import resolve_settings
        from haloforge.config.deadline import parse_deadline
        from haloforge.core import paths
        from haloforge.export import job
        from haloforge.model import hub

        if upload:
            hub.require_login(upload)
        exported_path, quality_summary = job.export_model(
            model,
            format_,
            output,
            quantize=quantize,
            dtype=dtype,
            prompts=prompts,
            limit=limit,
            check=check,
            llama_cpp=llama_cpp,
            config=resolve_settings(config, None, {"model.base": base, "verifier.python": python}),
            baseline=baseline,
            reference=reference,
            deadline=parse_deadline(None, hours),
        )

        show(f"written: {paths.format_path(exported_path)}", quality_summary)
        if upload:
            show(f"uploaded: {hub.upload(upload, exported_path if exported_path.is_dir() else exported_path.parent)}")
