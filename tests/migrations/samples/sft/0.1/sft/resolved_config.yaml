model:
  name: home/practice/af5abe6685377371/base
  trust_remote_code: false
  attn_implementation: null
  chat_template_kwargs: {}
  chat_template_date: '2026-12-23'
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
  trainer_node: null
cluster:
  address: null
  dashboard_port: null
data:
  train_file: sft.jsonl
  train_on: all
  train_on_evaluation_data: false
  validation_split: 0.1
  max_seq_length: 2048
training:
  warmup_ratio: 0.03
  weight_decay: 0.0
  max_grad_norm: 1.0
  dataloader_num_workers: 0
  dataloader_pin_memory: false
  output_dir: sft
  num_train_epochs: 3
  per_device_train_batch_size: 4
  gradient_accumulation_steps: 1
  learning_rate: 0.001
  eval_steps: 6
  save_steps: 6
  save_total_limit: 3
  logging_steps: 10
  gradient_checkpointing: auto
  bf16: false
early_stopping:
  enabled: true
  patience: 3
  min_delta: 0.01
hardware:
  env: {}
seed: 0
system_prompt: null
