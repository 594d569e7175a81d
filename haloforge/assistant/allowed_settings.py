"""The settings that a coding assistant may change. Any other is refused, so a new one is safe until it is listed here.

List a setting only if no value of it runs code outside the sandbox, weakens the sandbox, or shows it more of the host.
"""

from __future__ import annotations

from haloforge.jobs.preparation.commits import SOURCE_KEYS
from haloforge.judge.api.verifiers import VERIFIERS

INPUT_KEYS = ("model.name", "model.base", "sft_checkpoint", "raft.control_of", *SOURCE_KEYS)
"""Settings that name input files or folders, which must be inside the working directory."""
ALLOWED_VALUES = {
    "verifier.type": tuple(name for name in VERIFIERS if name not in ("msvc", "subprocess", "chain")),
    "model.attn_implementation": ("sdpa", "eager", "flash_attention_2"),  # any other may load a kernel from the hub
}
"""Settings of which only some values are safe."""
_FREE_NAMES = {
    "": "method columns output_dir seed train_on_evaluation_data",
    "cluster": "dashboard_port gpus",
    "early_stopping": "enabled patience min_delta",
    "episodes": "max_calls max_result_characters timeout_s processes",
    "evaluation": "holdout validation_share samples every base_temperatures functions forgetting",
    "generation": (
        "max_new_tokens temperature temperature_start temperature_end stop stop_repetition top_p batch_size "
        "few_shot_cycles system_prompt project_form tell_language max_model_len dtype engines tensor_parallel "
        "threads kv_cache_gib max_num_batched_tokens attention_backend enforce_eager safetensors_load_strategy"
    ),
    "hardware": "bf16 gradient_checkpointing",
    "limits": "cpu_s compile_cpu_s memory_mb reference_multiple reference_floor_s",
    "lora": "r alpha dropout use_rslora target_modules",
    "model": "chat_template chat_template_kwargs chat_template_date max_pixels",
    "placement": "mode engine_memory_gib trainer_memory_gib generator_node trainer_node",
    "qlora": "bits quant_type double_quant",
    "raft": (
        "num_cycles references min_references samples_per_prompt prompts_per_update prompts_per_cycle min_prompts "
        "max_undos adaptive refine dynamic_sampling exploration_scale prefill_from_reference objective clip_low "
        "clip_high clip_cap reward_threshold keep_top_percent max_kept_per_prompt selection partial_credit "
        "min_samples restart_each_cycle lr_decay"
    ),
    "replay": "share own_answers",
    "sparse": "sparsity_ratio mask_update_interval mask_update_fraction use_rigl",
    "training": (
        "ranks shard warmup_ratio weight_decay max_grad_norm dataloader_num_workers dataloader_pin_memory epochs "
        "batch_size gradient_accumulation_steps learning_rate refining_rate warmup_steps keep_optimizer "
        "average_steps min_steps packing"
    ),
    "verifier": (
        "weights check_only run_after_compile warnings trust drop_untrusted skip_bad untested python_packages"
    ),
    "verifiers": "count max_infra_errors cache",
    "watching": "trackers",
}
FREE_KEYS = frozenset(f"{block}.{name}".lstrip(".") for block, names in _FREE_NAMES.items() for name in names.split())
"""Settings that may have any value."""


def is_allowed(key: str, value: object) -> bool:
    """Whether an assistant may give this value to a setting, named by haloforge's own dotted key."""
    if key in ALLOWED_VALUES:
        return value in ALLOWED_VALUES[key]
    return key in FREE_KEYS or key in INPUT_KEYS or key.startswith("model.chat_template_kwargs.")
