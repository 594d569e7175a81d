"""An SFT's output folder, whose record is sft_statistics.json. Format 1 is all that releases up to 0.6 wrote."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator, Sequence
from typing import Any

from haloforge.core.errors import BadInput
from haloforge.migrations.format import Files, Record
from haloforge.migrations.settings import upgrade_stored_settings

CONFIG_FILE = "resolved_config.yaml"

_DEFAULTS = """
model: {name: null, trust_remote_code: false, attn_implementation: null, chat_template_kwargs: {}, chat_template: null}
lora: {r: 16, alpha: 32, dropout: 0.05, use_rslora: false}
qlora: {bits: 4, quant_type: nf4, double_quant: true}
sparse: {sparsity_ratio: 0.5, mask_update_interval: 100, mask_update_fraction: 0.3, use_rigl: true}
replay: {file: null, share: 0.2}
placement: {mode: auto, trainer_node: null}
cluster: {address: null, dashboard_port: null, gpus: 0}
watching: {trackers: []}
data: {train_file: null, train_on: all, validation_split: 0.05, max_seq_length: null}
generation: {system_prompt: null, project_form: auto}
training: {ranks: 1, shard: false, warmup_ratio: 0.03, weight_decay: 0.0, max_grad_norm: 1.0, dataloader_num_workers: 0,
  dataloader_pin_memory: false, epochs: 3, batch_size: 2, gradient_accumulation_steps: 16, learning_rate: 0.0002,
  deadline_decay: false, eval_steps: null, save_steps: null, save_total_limit: 3, logging_steps: 10, quantize: null}
early_stopping: {enabled: true, patience: 3, min_delta: 0.01}
hardware: {bf16: auto, gradient_checkpointing: auto, env: {}}
method: lora
output_dir: models/sft
seed: 0
train_on_evaluation_data: false
"""
"""Those of 0.5, without the keys whose values a training chooses itself."""


def to_2(record: Record, files: Files) -> None:
    """Give the settings today's names, and store as plain data what the release implied."""
    import yaml

    from haloforge.core.strict_yaml import format_yaml

    # Up to 0.4, a training that a deadline had ended counted as finished, and only had a notice.
    has_notice = any(text.startswith("the time was up") for text in record.get("notices", ()))
    if record.setdefault("cut_short", has_notice):
        record["finished"] = False

    config = read_config(files)
    if config:
        config = _upgrade_settings(config)
        files.write(CONFIG_FILE, format_yaml(config))

    run = record["run"]
    if "identity" in run:
        run["identity"] = _upgrade_settings(run["identity"])
        run.setdefault("set_keys", sorted(_list_changed_keys(config, yaml.safe_load(_DEFAULTS))))
        run["hidden_fields"] = ["language", "system", "context", "values"]
        run["unstored_rows"] = {"tools_digest": run["identity"].pop("tools_digest", None)}


def read_config(files: Files) -> Record:
    """Return the settings of an SFT or a run, which are empty if their file is gone."""
    import yaml

    try:
        config = yaml.safe_load(files.read(CONFIG_FILE)) or {}
    except yaml.YAMLError:
        config = None
    if not isinstance(config, dict):
        raise BadInput(f"{files.folder / CONFIG_FILE} is not the settings of a haloforge run; move it away")
    return config


def _upgrade_settings(stored: Record) -> Record:
    settings = upgrade_stored_settings(stored)
    settings.setdefault("generation", {}).setdefault("project_form", "quoted")  # the only form up to 0.2
    settings.setdefault("replay", {}).setdefault("own_answers", False)
    return settings


def _list_changed_keys(config: Record, defaults: Record, prefix: str = "") -> Iterator[str]:
    """Yield the keys that the user must have set. Releases up to 0.5 stored only the whole config."""
    for name in config.keys() & defaults.keys():
        if isinstance(defaults[name], dict) and not prefix:
            yield from _list_changed_keys(config[name], defaults[name], f"{name}.")
        elif config[name] != defaults[name] and (name, config[name]) != ("project_form", "quoted"):
            yield prefix + name


# ── rows ────────────────────────────────────────────────────────────────────────────────────────────────────────────
# Format 1 stored only a digest of the rows. A step cannot read the user's file, so the job imports it once more, and
# asks here whether those are the rows. They are given as format 2 stores them.


def recognise_rows(run: Record, rows: Sequence[Record]) -> list[Record] | None:
    """Return the rows as a training of format 1 had them. None: they are others, or the training is a later one."""
    if "unstored_rows" not in run or count_digested_rows(rows, run["identity"]["data_digest"]) != len(rows):
        return None

    if tools_digest := run["unstored_rows"]["tools_digest"]:
        schemas = sorted({tuple(row.get("tool_use", {}).get("schemas", ())) for row in rows} - {()})
        return list(rows) if hashlib.sha256(repr(schemas).encode()).hexdigest()[:16] == tools_digest else None

    # Up to 0.5, the model was not shown a row's functions.
    return [row | {"tool_use": {"turns": row.get("tool_use", {}).get("turns", [])}} for row in rows]


def count_digested_rows(rows: Sequence[Record], digest: str | None) -> int | None:
    """Return the n for which the first n rows have this digest, or None. It hashed the repr of a list."""
    open_list = hashlib.sha256(b"[")
    for count, row in enumerate(rows, 1):
        open_list.update(_format_hashed(row).encode())
        closed_list = open_list.copy()
        closed_list.update(b"]")
        if closed_list.hexdigest()[:16] == digest:
            return count
        open_list.update(b", ")
    return None


def _format_hashed(row: Record) -> str:
    before = row.get("before", ())
    question = {"role": "user", "text": row["prompt"] or ""}
    answer = {"role": "assistant", "text": row["completion"], "calls": row.get("calls")}
    turns = [*before, question, *row.get("tool_use", {}).get("turns", ()), answer]
    if any(turn.get("calls") for turn in turns):
        return repr(list(map(_format_message, turns)))
    if not before:
        return repr((row["prompt"], row["completion"]))

    earlier_turns = ", ".join(f"Turn(role={turn['role']!r}, text={turn['text']!r})" for turn in before)
    comma = "," if len(before) == 1 else ""
    return f"({row['prompt']!r}, {row['completion']!r}, ({earlier_turns}{comma}))"


def _format_message(turn: Record) -> dict[str, Any]:
    calls = []
    for call in turn.get("calls") or ():
        function = {"name": call["name"], "arguments": json.loads(call["arguments"])}
        calls.append({"type": "function", "function": function} | ({"id": call["id"]} if call.get("id") else {}))

    optional = {"tool_calls": calls, "name": turn.get("tool_name"), "tool_call_id": turn.get("call_id")}
    return {"role": turn["role"], "content": turn["text"]} | {key: value for key, value in optional.items() if value}
