# The demo with images: a tiny vision-language model adds the digits of drawn numbers. The base model drops the tens
# digit of most two-digit sums, and sometimes invents digits that have the correct sum.
# Everything is created on first use, under HALOFORGE_HOME.
model: builtin:practice_vision/base
prompts: builtin:practice_vision/prompts.jsonl
output_dir: runs/demo-vision
seed: 1

raft:
  prompts_per_update: all
  num_cycles: 3
  samples_per_prompt: 4
  adaptive: false  # as in the published run

generation:
  temperature: 1.0
  max_new_tokens: 8
  max_model_len: 64
  batch_size: 64
  kv_cache_gib: 0.25

lora:
  r: 16
  alpha: 32

training:
  epochs: 1
  batch_size: 16
  learning_rate: 3.0e-4

verifier:
  type: vision

evaluation:
  prompts:
    sums: builtin:practice_vision/sums.jsonl
    numbers: builtin:practice_vision/numbers.jsonl
  samples: 1
