"""`haloforge models`: list the known models, recommend some for a machine, and manage downloaded ones."""

from __future__ import annotations

from typing import Annotated, get_args

import typer

from haloforge.commands.options import Set
from haloforge.config import SftConfig
from haloforge.config.blocks import Method
from haloforge.core.errors import EXIT_FAILURES, BadInput
from haloforge.hardware.devices import GIB
from haloforge.hardware.measuring import HardwareBudget, measure_hardware
from haloforge.model.architectures import name_architecture
from haloforge.model.hub import find_hub_id
from haloforge.model.known import KnownModel, find_known_model, list_models, read_families
from haloforge.progress.columns import format_columns
from haloforge.progress.terminal import exit_on_error, show
from haloforge.readiness import fit, format_checks

app = typer.Typer(no_args_is_help=True)

Name = Annotated[str, typer.Argument(help="family (see `haloforge models list`), or hub id, OWNER/NAME")]
Version = Annotated[str | None, typer.Argument(help="version of the family (its default one)")]
Gpu = Annotated[
    list[str] | None, typer.Option(help="assume this GPU, written as for `haloforge plan`; may be repeated")
]


@app.command("list")
def list_(
    family: Annotated[str | None, typer.Argument(help="only this family")] = None,
    gpu: Gpu = None,
) -> None:
    """Show the known models, the GPU memory that RAFT needs on each, and what this machine can do with them."""
    with exit_on_error():
        machine = _describe_machine(gpu)
        rows: list[tuple[str, ...]] = [("model", "hub id", "weights", "GPU", "documented", "tested", "licence", "here")]
        limits: dict[str, list[str]] = {}
        for model in _select_models(family):
            model_fit = fit.assess_model(model, machine)
            unusable_reason = fit.explain_unusable(model)
            uses = [use for use in ("raft", "sft", "sample") if model_fit and use in model_fit.uses]

            support = None if unusable_reason else model.support
            tested = "yes" if support else "no"
            limitations = support.list_limits() if support else []
            if limitations:
                tested = "limits"
                limits[name_architecture(model.config)] = limitations

            weights = f"{model.shape.weights / 1e9:.2f} B" if model.shape else ""
            min_gpu = f"{model_fit.min_gpu_bytes / GIB:.0f} GiB" if model_fit and not unusable_reason else ""
            documented = f"{model.documented_gb:g} GB" if model.documented_gb else ""
            licence = _describe_licence(model)
            here = unusable_reason or ", ".join(uses) or "too large"
            rows.append((model.name, model.id or "", weights, min_gpu, documented, tested, licence, here))

        show(*format_columns(rows), "", *LEGEND)
        for name, limitations in limits.items():
            show(f"limits of {name}: {'; '.join(limitations)}")


def _describe_licence(model: KnownModel) -> str:
    if model.licence is None:
        return "unknown"
    return model.licence if model.allows_commercial_use else f"{model.licence} (non-commercial)"


LEGEND = (
    "GPU: the smallest on which RAFT works, estimated for 512-token prompts and 1024 new tokens.",
    "documented: what earlier documents named. here: what this machine has the memory for.",
    "tested: a tiny model of this architecture went from training, through vLLM, to a GGUF file that answers.",
)


@app.command()
def methods(family: Annotated[str | None, typer.Argument(help="only this family")] = None) -> None:
    """Show the GPU memory that RAFT needs on each model with each fine-tuning method, in GiB."""
    with exit_on_error():
        rows = [("model", *get_args(Method))]
        for model in _select_models(family):
            if model.config and not fit.explain_unusable(model):
                bytes_by_method = fit.estimate_gpu_by_method(model)
                sizes = (
                    "–" if size is None or size > fit.LARGEST_GPU.total_bytes else f"{size / GIB:.0f}"
                    for size in bytes_by_method.values()
                )
                rows.append((model.name, *sizes))
        show(*format_columns(rows), "", "–: no GPU is large enough, or the method does not suit the model")


@app.command()
def recommend(
    gpu: Gpu = None,
    any_licence: Annotated[
        bool, typer.Option("--any-licence", help="also models that are not known to allow commercial use")
    ] = False,
) -> None:
    """Name the models that suit this machine, for each use."""
    with exit_on_error():
        machine = _describe_machine(gpu)
        gpu_summary = ", ".join(f"{device.name}, {device.free_bytes / GIB:.1f} GiB free" for device in machine.gpus)
        show(gpu_summary or f"no GPU; {machine.ram / GIB:.1f} GiB of RAM are free")
        if not machine.gpus:
            show(f"on a processor, models of more than {fit.MAX_CPU_WEIGHTS / 1e9:g} billion weights would take days")

        known_models = list_models()
        models_by_use = {
            use: fit.recommend_models(known_models, machine, use, any_licence=any_licence) for use in fit.MODEL_USES
        }
        for use, description in fit.MODEL_USES.items():
            models = models_by_use[use]
            show("", f"to {description}:" if models else f"to {description}: none that the registry knows")
            rows = [(f"  {model.name}", model.id or "", _describe_licence(model)) for model in models]
            lines = format_columns(rows) if rows else []
            show(*lines)

        for model in models_by_use["raft"][:1]:
            show("", f"haloforge models download {model.name}")
            show(f"then, with your task file as FILE: haloforge raft train --model {model.id} --tasks FILE")


@app.command()
def download(
    name: Name,
    version: Version = None,
    anyway: Annotated[bool, typer.Option("--anyway", help="also a model that this machine has no memory for")] = False,
) -> None:
    """Fetch a model from the Hugging Face hub and check its files. An interrupted download resumes."""
    with exit_on_error():
        from haloforge.registry import files

        folder = files.download_model(name, version, anyway)
        show(f"{folder}", f"use it with --model {find_hub_id(folder)}")


@app.command()
def validate(name: Name, version: Version = None) -> None:
    """Check a model on this machine: files, tokenizer, layers for LoRA, and whether vLLM serves it."""
    with exit_on_error():
        from haloforge.registry import files

        folder = files.find_model_folder(name, version)
        show(f"{folder}")
        checks = list(files.examine_model(folder))
        show(*format_checks(checks))
        if not all(check.good for check in checks):
            raise typer.Exit(EXIT_FAILURES)


@app.command()
def train(
    name: Name,
    version: Version = None,
    data: Annotated[str | None, typer.Option(help="rows to train on: file, folder, pattern or hub id")] = None,
    output: Annotated[str | None, typer.Option(help=f"output folder ({SftConfig().output_dir})")] = None,
    set_: Set = None,
) -> None:
    """Fine-tune a model of the registry: `haloforge sft train` with its hub id."""
    from haloforge.commands import sft

    with exit_on_error():
        from haloforge.registry.managers import SAMPLES, find_only_sample

        model = find_known_model(name, version)
        names_data = data is not None or any("train_file" in setting for setting in set_ or ())
        if not names_data and SAMPLES.is_dir():
            data = str(find_only_sample())
    sft.train(model=model.id if model else name, data=[data] if data else None, output=output, set_=set_)


@app.command()
def remove(name: Name, version: Version = None) -> None:
    """Delete a model that was fetched from the hub. Adapters that were trained on it need it."""
    with exit_on_error():
        from haloforge.registry import files

        show(f"removed; {files.remove_model(name, version) / 1e9:.2f} GB are free again")


def _select_models(family: str | None) -> list[KnownModel]:
    """Return the models of one family, or all models. Raises BadInput for an unknown family."""
    if family is None:
        return list_models()
    model = find_known_model(family)
    if model is None:
        raise BadInput(f"the registry does not know {family}; haloforge plan --model {family} says what it needs")
    return list(read_families()[model.family].models.values())


def _describe_machine(gpu: list[str] | None) -> HardwareBudget:
    from haloforge.commands.plan import parse_gpu

    return measure_hardware([parse_gpu(text) for text in gpu] if gpu else None)
