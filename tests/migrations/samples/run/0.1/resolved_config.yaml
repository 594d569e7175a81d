model:
  name: home/practice/9505e7373d948de1/base
  trust_remote_code: false
  attn_implementation: null
placement:
  mode: auto
  engine_memory_gib: null
  trainer_memory_gib: null
  generator_node: null
  trainer_node: null
cluster:
  address: null
  dashboard_port: null
sft_checkpoint: null
prompts: prompts.jsonl
output_dir: raft
seed: 0
raft:
  num_cycles: 3
  samples_per_prompt: 4
  reward_threshold: 0.5
  keep_top_percent: 0.5
  max_kept_per_prompt: 4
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
  top_p: 1.0
  batch_size: 8
  system_prompt: null
  max_model_len: 128
  dtype: float32
  threads: null
  kv_cache_gib: 1.0
  max_num_batched_tokens: null
  attention_backend: null
  enforce_eager: null
  safetensors_load_strategy: null
lora:
  r: 16
  alpha: 32
  dropout: 0.05
  target_modules:
  - q_proj
  - k_proj
  - v_proj
  - o_proj
  - gate_proj
  - up_proj
  - down_proj
training:
  warmup_ratio: 0.03
  weight_decay: 0.0
  max_grad_norm: 1.0
  dataloader_num_workers: 0
  dataloader_pin_memory: false
  epochs: 1
  batch_size: 2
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
  type: execution
  args: {}
  stages: []
  weights: null
  mounts: []
  check_only: false
  run_after_compile: false
  warnings: ignore
  trust: auto
  drop_untrusted: false
  python_packages: []
evaluation:
  prompts: heldout.jsonl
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
allow_weak: false
