"""A trained model as one folder that transformers, vLLM and others load: weights, tokenizer, template and a card."""

from __future__ import annotations

import logging
import shutil
from pathlib import Path

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import measure_free_disk
from haloforge.export.prompting import fix_prompt
from haloforge.export.source import ExportSource
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.model.checkpoint import count_parameters, read_config
from haloforge.run.reports.model_card import write_card
from haloforge.trainer.merging import merge_adapter, write_stop_tokens

log = logging.getLogger("haloforge")

DISK_MARGIN = 1.05
MAX_ROUNDING_LOSS = 0.05
"""Rounding may take this share of the update unremarked (docs/results/serving.md#exported-models)."""


def write_full_model(source: ExportSource, out: Path, dtype: str | None = None) -> Path:
    """Write the full model; an adapter is merged into its base in float32 first.

    Args: dtype: number format of the weights; unset: the base's, or float32 if that would lose much of the update.

    Raises RunStopped where there is no room for it.
    """
    base = Path(source.start.base_dir)
    chosen = dtype or read_dtype(base)
    if chosen not in BYTES_PER_WEIGHT:
        raise BadInput(f"the weights cannot be written as {chosen}: use --dtype {', '.join(BYTES_PER_WEIGHT)}")
    weights = count_parameters(base)
    if (free := measure_free_disk(out)) < DISK_MARGIN * (size := weights * BYTES_PER_WEIGHT[chosen]):
        raise RunStopped(f"the export needs {size / 1e9:.1f} GB, and {out} has {free / 1e9:.1f} GB left: make room")
    if adapter := source.start.adapter_dir:
        lost = merge_adapter(str(base), Path(adapter), out, chosen, source.config.model.trust_remote_code)
        if lost > MAX_ROUNDING_LOSS:
            rounding = f"the update is so small that rounding to {chosen} loses {lost:.0%} of it"
            if dtype is None and measure_free_disk(out) > DISK_MARGIN * weights * BYTES_PER_WEIGHT["float32"]:
                log.info("%s: writing float32 instead, which vLLM keeps with `--dtype float32`", rounding)
                return write_full_model(source, out, "float32")
            log.warning("%s; the adapter keeps all of it, and so does --format merged --dtype float32", rounding)
    else:
        shutil.copytree(base, out, ignore=shutil.ignore_patterns(".*", "update_report.json"), dirs_exist_ok=True)
    model, system_prompt = source.config.model, source.config.generation.system_prompt
    write_stop_tokens(out, model.trust_remote_code)
    fix_prompt(out, model.chat_template_kwargs, system_prompt, model.trust_remote_code)
    statistics = source.run.statistics if source.run else None
    if adapter or statistics or not (out / "README.md").exists():  # a full model's own card knows its base
        write_card(out, Path(statistics["run"].get("base", base)) if statistics else base, source.name, statistics)
    return out


def read_dtype(model: Path) -> str:
    config = read_config(model)
    return str(config.get("dtype") or config.get("torch_dtype") or "bfloat16")
