model:
  name: home/practice/af5abe6685377371/base
  trust_remote_code: false
  attn_implementation: null
  chat_template: null
  chat_template_kwargs: {}
  chat_template_date: '2027-01-05'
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
placement:
  mode: auto
  trainer_node: null
cluster:
  address: null
  dashboard_port: null
  gpus: 0
watching:
  trackers: []
output_dir: sft
data:
  train_file: sft.jsonl
  train_on: all
  validation_split: 0.1
  max_seq_length: 2048
generation:
  system_prompt: null
  project_form: auto
training:
  ranks: 1
  shard: false
  warmup_ratio: 0.03
  weight_decay: 0.0
  max_grad_norm: 1.0
  dataloader_num_workers: 0
  dataloader_pin_memory: false
  epochs: 3
  batch_size: 4
  gradient_accumulation_steps: 1
  learning_rate: 0.001
  deadline_decay: false
  eval_steps: 6
  save_steps: 6
  save_total_limit: 3
  logging_steps: 10
  quantize: null
early_stopping:
  enabled: true
  patience: 3
  min_delta: 0.01
hardware:
  bf16: false
  gradient_checkpointing: auto
  env: {}
seed: 0
train_on_evaluation_data: false
