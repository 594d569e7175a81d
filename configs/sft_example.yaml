# haloforge sft train --config sft_example.yaml --data my.jsonl
# Every key of docs/reference/config.md works here; these are the most common ones. Flags override this file.

model:
  name: Qwen/Qwen2.5-Coder-7B          # a hub id or a folder (also --model); or an adapter to continue
  trust_remote_code: true              # runs Python code that comes with the model, if any
  attn_implementation: eager           # the trainer's attention; without this line: sdpa

data:
  train_file: data/train.jsonl         # (also --data) one {"prompt": …, "completion": …} or {"text": …} per line
  validation_split: 0.05               # share of the prompts held out, with all their rows, to measure eval_loss
  # max_seq_length: 2048               # tokens, unset: the model's context; a longer row is dropped, never truncated

lora:
  r: 16
  alpha: 32
  dropout: 0.05
  target_modules: auto                 # every linear layer but the output head; or a list such as [q_proj, v_proj]

output_dir: models/sft                 # (also --output) the model is written to models/sft/final_model

training:
  epochs: 3                            # (also --epochs)
  # batch_size: 2
  # gradient_accumulation_steps: 16    # an optimizer step sees 2 × 16 rows; unset, fewer if the rows are few
  learning_rate: 2e-4
  warmup_ratio: 0.03
  dataloader_num_workers: 0
  dataloader_pin_memory: false

hardware:
  gradient_checkpointing: true         # less memory, more time

early_stopping:
  enabled: true
  patience: 3                          # evaluations (one per epoch) without an improvement
  min_delta: 0.01                      # the smallest decrease of eval_loss that counts
