# The demo in Python: as demo.yaml, with small functions in place of programs, and asserts as the only reward. The
# tests run in one sandbox and the answer in another, so that an answer cannot forge its verdict.
model: builtin:practice_python/base
prompts: builtin:practice_python/prompts.jsonl
output_dir: runs/demo-python
seed: 1

raft:
  prompts_per_update: all
  num_cycles: 3
  samples_per_prompt: 4

generation:
  temperature: 1.0
  max_new_tokens: 64
  max_model_len: 128
  kv_cache_gib: 0.25

lora:
  r: 8
  alpha: 16

training:
  epochs: 1
  batch_size: 8
  learning_rate: 1.0e-3

verifier:
  type: asserts

evaluation:
  prompts:
    seen: builtin:practice_python/seen.jsonl
    unseen: builtin:practice_python/unseen.jsonl
  samples: 2
  base_temperatures: [0.3, 0.7]
