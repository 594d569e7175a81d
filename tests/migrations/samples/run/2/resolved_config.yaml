model:
  name: home/practice/af5abe6685377371/base
  base: null
  trust_remote_code: false
  attn_implementation: null
  chat_template: null
  chat_template_kwargs: {}
  chat_template_date: '2027-01-03'
  max_pixels: 1003520
method: lora
lora:
  r: 4
  alpha: 32
  dropout: 0.0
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
  bits: 4
  quant_type: nf4
  double_quant: true
sparse:
  sparsity_ratio: 0.5
  mask_update_interval: 100
  mask_update_fraction: 0.3
  use_rigl: true
replay:
  file: null
  share: 0.2
  own_answers: false
placement:
  mode: auto
  engine_memory_gib: null
  trainer_memory_gib: null
  generator_node: null
  trainer_node: null
cluster:
  address: null
  dashboard_port: null
  gpus: 0
watching:
  trackers: []
sft_checkpoint: null
prompts: references.jsonl
columns: {}
output_dir: references
seed: 0
raft:
  num_cycles: 4
  references: true
  min_references: 32
  teacher_answers: null
  samples_per_prompt: 4
  prompts_per_update: 16
  prompts_per_cycle: null
  min_prompts: 4
  max_undos: 3
  adaptive: true
  refine: true
  dynamic_sampling: false
  exploration_scale: null
  prefill_from_reference: false
  objective: raft
  clip_low: 0.2
  clip_high: 0.28
  clip_cap: 3.0
  reward_threshold: 0.5
  keep_top_percent: 1.0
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
  stop: []
  stop_repetition: true
  top_p: 1.0
  batch_size: null
  few_shot: null
  few_shot_cycles: null
  system_prompt: null
  project_form: auto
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
  ranks: 1
  shard: false
  warmup_ratio: 0.03
  weight_decay: 0.0
  max_grad_norm: 1.0
  dataloader_num_workers: 0
  dataloader_pin_memory: false
  epochs: 1
  batch_size: 4
  gradient_accumulation_steps: 1
  learning_rate: 0.001
  refining_rate: null
  warmup_steps: 16
  keep_optimizer: true
  average_steps: 50
  min_steps: 8
  packing: auto
hardware:
  bf16: false
  gradient_checkpointing: auto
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
  skip_bad: false
  untested: false
  python_packages: []
episodes:
  tools: []
  environment: null
  max_calls: 8
  max_result_characters: 2000
  timeout_s: 30.0
  processes: 32
evaluation:
  prompts: held.jsonl
  holdout: null
  validation_share: null
  samples: 1
  every: 1
  base_temperatures: []
  functions: null
  forgetting: false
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
train_on_evaluation_data: true
allow_weak: false
