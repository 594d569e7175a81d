"""Writes a trained model as a standalone folder for transformers or vLLM: weights, tokenizer, template and card."""

from __future__ import annotations

import logging
import shutil
from pathlib import Path

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import measure_free_disk
from haloforge.data.history import copy_history
from haloforge.export.chat_template import embed_prompt_settings
from haloforge.export.source import ExportSource
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.model.metadata import count_parameters, read_config
from haloforge.model.prompt_format import read_chat_template, read_prompt_format, record_prompt_format
from haloforge.model.rendering import load_tokenizer
from haloforge.run.reports.model_card import write_card
from haloforge.trainer.merging import merge_adapter, write_stop_tokens

log = logging.getLogger("haloforge")

DISK_MARGIN = 1.05
MAX_ROUNDING_LOSS = 0.05
"""The share of the adapter's update that rounding may erase unreported (docs/guides/export.md#export)."""


def write_full_model(source: ExportSource, out: Path, dtype: str | None = None) -> Path:
    """Write the full model. An adapter is first merged into its base model in float32.

    Args:
        dtype: the dtype of the weights. None: the base model's, or float32 if that would lose much of the update.

    Raises:
        RunStopped: the disk has too little free space.
    """
    base = Path(source.start.base_dir)
    output_dtype = dtype or read_dtype(base)
    if output_dtype not in BYTES_PER_WEIGHT:
        raise BadInput(f"the weights cannot be written as {output_dtype}: use --dtype {', '.join(BYTES_PER_WEIGHT)}")
    parameter_count = count_parameters(base)
    free_bytes = measure_free_disk(out)
    size_bytes = parameter_count * BYTES_PER_WEIGHT[output_dtype]
    if free_bytes < DISK_MARGIN * size_bytes:
        raise RunStopped(
            f"the export needs {size_bytes / 1e9:.1f} GB, and {out} has {free_bytes / 1e9:.1f} GB left: make room"
        )

    if adapter := source.start.adapter_dir:
        lost_share = merge_adapter(str(base), Path(adapter), out, output_dtype, source.config.model.trust_remote_code)
        if lost_share > MAX_ROUNDING_LOSS:
            rounding_note = f"the update is so small that rounding to {output_dtype} loses {lost_share:.0%} of it"
            float32_bytes = parameter_count * BYTES_PER_WEIGHT["float32"]
            if dtype is None and measure_free_disk(out) > DISK_MARGIN * float32_bytes:
                log.info("%s: writing float32 instead, which vLLM keeps with `--dtype float32`", rounding_note)
                return write_full_model(source, out, "float32")
            log.warning("%s; the adapter keeps all of it, and so does --format merged --dtype float32", rounding_note)
        copy_history(Path(adapter), out)
    else:
        shutil.copytree(base, out, ignore=shutil.ignore_patterns(".*", "update_report.json"), dirs_exist_ok=True)

    learnt_conversations = source.has_learnt_conversations
    texts_only = not learnt_conversations and not read_chat_template(out)
    record_prompt_format(out, source.config, texts_only, read_prompt_format(source.start).hidden)
    write_stop_tokens(out, source.config.model.trust_remote_code)
    embed_prompt_settings(out, source.config, learnt_conversations)

    statistics = source.run.statistics if source.run else None
    # A copied model keeps its own card, which names its base model.
    if adapter or statistics or not (out / "README.md").exists():
        card_base = Path(statistics["run"]["base"] or base) if statistics else base
        write_card(out, card_base, source.name, statistics)
    return out


def read_dtype(model: Path) -> str:
    config = read_config(model)
    return str(config.get("dtype") or config.get("torch_dtype") or "bfloat16")


def load_full_model(folder: Path, trust_remote_code: bool) -> None:
    """Load tokenizer and model with transformers, onto the meta device, where the weights take no memory."""
    import transformers

    transformers.logging.disable_progress_bar()
    options = {"trust_remote_code": trust_remote_code}
    try:
        load_tokenizer(folder, trust_remote_code)
        config = transformers.AutoConfig.from_pretrained(folder, **options)
        has_images = type(config) in transformers.MODEL_FOR_IMAGE_TEXT_TO_TEXT_MAPPING
        model_class = transformers.AutoModelForImageTextToText if has_images else transformers.AutoModelForCausalLM
        _, loading_info = model_class.from_pretrained(
            folder, device_map="meta", output_loading_info=True, ignore_mismatched_sizes=True, **options
        )
    except Exception as e:  # a model's own code may raise anything
        raise RunStopped(f"{folder} is written, but transformers cannot load it: {e}") from e

    mismatched = [name for name, *_ in loading_info["mismatched_keys"]]
    faulty = sorted({*loading_info["missing_keys"], *mismatched})
    if faulty:
        raise RunStopped(
            f"{folder} is written, but {len(faulty)} of the tensors that its config.json asks for are missing or have "
            f"another shape, such as {faulty[0]}"
        )
