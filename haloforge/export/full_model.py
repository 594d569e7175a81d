"""A trained model as one folder that transformers, vLLM and others load: weights, tokenizer, template and a card."""

from __future__ import annotations

import logging
import shutil
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import measure_free_disk
from haloforge.export.prompting import fix_prompt
from haloforge.export.source import ExportSource
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.model.checkpoint import count_parameters, read_json_object
from haloforge.run.folders.run import get_whole_figures
from haloforge.run.reports.report import has_taught
from haloforge.trainer.merging import merge_adapter, write_stop_tokens

log = logging.getLogger("haloforge")


def write_full_model(source: ExportSource, out: Path, dtype: str | None = None) -> Path:
    """Write the full model; an adapter is merged into its base in float32 first.

    Args: dtype: number format of the weights; unset: the base's.

    Raises RunStopped where there is no room for it.
    """
    base = Path(source.start.base_dir)
    config = read_json_object(base / "config.json")
    dtype = dtype or str(config.get("dtype") or config.get("torch_dtype") or "bfloat16")
    if dtype not in BYTES_PER_WEIGHT:
        raise BadInput(f"the weights cannot be written as {dtype}: use --dtype {', '.join(BYTES_PER_WEIGHT)}")
    require_room(out, count_parameters(base) * BYTES_PER_WEIGHT[dtype])
    if source.start.adapter_dir:
        lost = merge_adapter(
            str(base), Path(source.start.adapter_dir), out, dtype, source.config.model.trust_remote_code
        )
        if lost > 0.05:
            log.warning("%.0f%% of what was trained is lost by rounding to %s: see --dtype float32", 100 * lost, dtype)
    else:
        shutil.copytree(base, out, ignore=shutil.ignore_patterns(".*", "update_report.json"), dirs_exist_ok=True)
    model, system_prompt = source.config.model, source.config.generation.system_prompt
    write_stop_tokens(out, model.trust_remote_code)
    fix_prompt(out, model.chat_template_kwargs, system_prompt, model.trust_remote_code)
    (out / "README.md").write_text(build_model_card(source), encoding="utf-8")
    return out


def require_room(out: Path, size: int) -> None:
    if (free := measure_free_disk(out)) < 1.05 * size:
        raise RunStopped(f"the export needs {size / 1e9:.1f} GB, and {out} has {free / 1e9:.1f} GB left: make room")


def build_model_card(source: ExportSource) -> str:
    """A model card with the run's figures."""
    base = read_json_object(Path(source.start.base_dir) / "config.json").get("_name_or_path") or source.start.base_dir
    taught_by = "its own programs that passed their tests" if source.run else "given answers"
    if source.run and any(has_taught(entry, source.run.statistics) for entry in source.run.statistics["cycles"]):
        taught_by = "the tasks' references, and in any later cycles on its own programs that passed their tests"
    lines = [
        "---",
        "library_name: transformers",
        "pipeline_tag: text-generation",
        "tags: [code, haloforge]",
        "---",
        "",
        f"# {source.name}",
        "",
        f"{Path(str(base)).name}, improved with [haloforge](https://github.com/haloforge/haloforge): "
        f"trained on {taught_by}.",
    ]
    if source.run:
        lines += ["", *format_cycle_table(source.run.statistics["cycles"])]
    return "\n".join(lines) + "\n"


def format_cycle_table(cycles: Any) -> list[str]:
    """The held-out results of each cycle as a Markdown table."""
    measured = [entry for entry in cycles if get_whole_figures(entry)]
    if not measured:
        return []
    names = list(measured[0]["eval"])
    return [
        "| cycle | " + " | ".join(f"{name}: greedy | {name}: pass@1" for name in names) + " |",
        "|---|" + "---|---|" * len(names),
        *(
            f"| {entry['cycle']} | "
            + " | ".join(
                format_rate(entry["eval"][name].get(figure)) for name in names for figure in ("greedy", "pass_at_1")
            )
            + " |"
            for entry in measured
        ),
    ]


def format_rate(rate: float | None) -> str:
    return "–" if rate is None else f"{rate:.3f}"
