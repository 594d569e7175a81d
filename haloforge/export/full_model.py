"""Writes a trained model as a standalone folder for transformers or vLLM: weights, tokenizer, template and card."""

from __future__ import annotations

import json
import logging
import shutil
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Any

from haloforge.core.errors import BadInput, RunStopped
from haloforge.core.files import measure_free_disk
from haloforge.export.source import ExportSource
from haloforge.hardware.formats import BYTES_PER_WEIGHT
from haloforge.model.checkpoint import count_parameters, read_config
from haloforge.model.prompt_format import TEMPLATE_FILE, record_prompt_format
from haloforge.model.rendering import build_plain_template, load_tokenizer
from haloforge.run.reports.model_card import write_card
from haloforge.trainer.merging import merge_adapter, write_stop_tokens

log = logging.getLogger("haloforge")

DISK_MARGIN = 1.05
MAX_ROUNDING_LOSS = 0.05
"""The share of the adapter's update that rounding may erase unreported (docs/results/serving.md#exported-models)."""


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
            if dtype is None and measure_free_disk(out) > DISK_MARGIN * parameter_count * BYTES_PER_WEIGHT["float32"]:
                log.info("%s: writing float32 instead, which vLLM keeps with `--dtype float32`", rounding_note)
                return write_full_model(source, out, "float32")
            log.warning("%s; the adapter keeps all of it, and so does --format merged --dtype float32", rounding_note)
    else:
        shutil.copytree(base, out, ignore=shutil.ignore_patterns(".*", "update_report.json"), dirs_exist_ok=True)

    model_config = source.config.model
    system_prompt = source.config.generation.system_prompt
    record_prompt_format(out, source.config)
    write_stop_tokens(out, model_config.trust_remote_code)
    fix_prompt(out, model_config.chat_template_kwargs, system_prompt, model_config.trust_remote_code)

    statistics = source.run.statistics if source.run else None
    # Else keep the model's own card, which names its base.
    if adapter or statistics or not (out / "README.md").exists():
        write_card(out, Path(statistics["run"].get("base", base)) if statistics else base, source.name, statistics)
    return out


def read_dtype(model: Path) -> str:
    config = read_config(model)
    return str(config.get("dtype") or config.get("torch_dtype") or "bfloat16")


def fix_prompt(
    model: Path, variables: Mapping[str, Any], system_prompt: str | None, trust_remote_code: bool = False
) -> None:
    """Build a run's prompt settings into the chat template, which vLLM, llama.cpp and Ollama 0.30+ all read.

    Template variables are hard-coded, because runtimes would otherwise set `enable_thinking` themselves. The system
    prompt is only a default, for conversations that have none.
    """
    tokenizer = load_tokenizer(model, trust_remote_code)
    variables = {"enable_thinking": False, **variables} if _reasons_only_if_asked(tokenizer) else variables
    lines = [f"set {name} = {_quote(value)}" for name, value in variables.items() if name.isidentifier()]
    if system_prompt:
        turn = _quote({"role": "system", "content": system_prompt})
        lines += ["if messages[0]['role'] != 'system'", f"set messages = [{turn}] + messages", "endif"]

    template = tokenizer.chat_template
    if isinstance(template, Mapping):  # some models have a second one, for tools
        template = template.get("default")
    if system_prompt and not template:
        template = build_plain_template(tokenizer)
    if template and lines:
        preamble = "".join("{% " + line + " %}" for line in lines)
        (model / TEMPLATE_FILE).write_text(preamble + template, encoding="utf-8")
    if (model / TEMPLATE_FILE).exists():
        _drop_other_copy(model / "tokenizer_config.json")


def _reasons_only_if_asked(tokenizer: Any) -> bool:
    """Whether the template has reasoning off by default, as in Gemma 4. llama.cpp would turn it on."""
    if "enable_thinking" not in str(tokenizer.chat_template):
        return False
    question = [{"role": "user", "content": "x"}]
    render = partial(tokenizer.apply_chat_template, question, tokenize=False, add_generation_prompt=True)
    return bool(render() == render(enable_thinking=False))


def _quote(value: Any) -> str:
    """Write the value as a Jinja literal."""
    if isinstance(value, Mapping):
        return "{" + ", ".join(f"{_quote(key)}: {_quote(inner)}" for key, inner in value.items()) + "}"
    if isinstance(value, (list, tuple)):
        return f"[{', '.join(map(_quote, value))}]"
    return "none" if value is None else json.dumps(value, ensure_ascii=False, default=str)


def _drop_other_copy(file: Path) -> None:
    """Remove the chat template from this config file, because llama.cpp's converter would prefer that copy."""
    config = json.loads(file.read_text(encoding="utf-8"))
    if config.pop("chat_template", None):
        file.write_text(json.dumps(config, indent=2, ensure_ascii=False) + "\n", encoding="utf-8")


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

    if faulty := sorted({*loading_info["missing_keys"], *(name for name, *_ in loading_info["mismatched_keys"])}):
        raise RunStopped(
            f"{folder} is written, but {len(faulty)} of the tensors that its config.json asks for are missing or have "
            f"another shape, such as {faulty[0]}"
        )
