model:
  name: home/practice/af5abe6685377371/base
  trust_remote_code: false
  attn_implementation: null
  chat_template_kwargs: {}
  chat_template_date: '2026-12-26'
  max_pixels: 1003520
method: lora
lora:
  r: 16
  alpha: 32
  dropout: 0.05
  use_rslora: false
  target_modules:
  - q_proj
  - k_proj
  - v_proj
  - o_proj
  - gate_proj
  - up_proj
  - down_proj
qlora:
  quant_type: nf4
  double_quant: true
sparse:
  sparsity_ratio: 0.5
  mask_update_interval: 100
  mask_update_fraction: 0.3
  use_rigl: true
placement:
  mode: auto
  engine_memory_gib: null
  trainer_memory_gib: null
  generator_node: null
  trainer_node: null
cluster:
  address: null
  dashboard_port: null
watching:
  trackers: []
sft_checkpoint: null
prompts: prompts.jsonl
output_dir: raft
seed: 0
raft:
  num_cycles: 2
  samples_per_prompt: 4
  prompts_per_update: 8
  prompts_per_cycle: null
  focus: false
  open_with_reference: false
  reward_threshold: 0.5
  keep_top_percent: 0.5
  max_kept_per_prompt: 4
  sample_weight: passed
  selection: per_prompt
  control_of: null
  partial_credit: false
  min_samples: 0
  restart_each_cycle: false
  lr_decay: 0.85
generation:
  max_new_tokens: 64
  temperature: 1.0
  temperature_start: null
  temperature_end: null
  stop: []
  top_p: 1.0
  batch_size: null
  help: null
  help_cycles: null
  system_prompt: null
  tell_language: false
  max_model_len: 256
  dtype: float32
  engines: null
  tensor_parallel: 1
  threads: null
  kv_cache_gib: null
  max_num_batched_tokens: null
  attention_backend: null
  enforce_eager: null
  safetensors_load_strategy: null
training:
  warmup_ratio: 0.03
  weight_decay: 0.0
  max_grad_norm: 1.0
  dataloader_num_workers: 0
  dataloader_pin_memory: false
  epochs: 1
  batch_size: 2
  ranks: 1
  gradient_accumulation_steps: 16
  learning_rate: 0.001
  min_steps: 8
  packing: auto
hardware:
  bf16: false
  gradient_checkpointing: auto
  attn_implementation: null
  env: {}
verifier:
  type: auto
  args: {}
  stages: []
  weights: null
  mounts: []
  check_only: false
  run_after_compile: false
  warnings: ignore
  trust: auto
  drop_untrusted: false
  untested: false
  python_packages: []
evaluation:
  prompts: held.jsonl
  holdout: 0.05
  samples: 1
  every: 1
  base_temperatures: []
early_stopping:
  enabled: false
  patience: 3
  min_delta: 0.01
verifiers:
  count: null
  max_infra_errors: 0.1
  cache: true
limits:
  cpu_s: 2.0
  compile_cpu_s: 10.0
  memory_mb: 512
  reference_multiple: 10.0
  reference_floor_s: 1.0
train_on_evaluation_data: false
allow_weak: false
