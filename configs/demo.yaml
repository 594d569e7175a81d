# The embedded demo: what `python -m haloforge.raft` runs without arguments. Small programs in C, gcc and their
# tests as the only reward. Everything it needs is made on first use, under HALOFORGE_HOME.
model: builtin:practice/base
prompts: builtin:practice/prompts.jsonl
output_dir: runs/demo
seed: 1

raft:
  num_cycles: 3
  samples_per_prompt: 2

generation:
  temperature: 1.0
  max_new_tokens: 64
  max_model_len: 128
  kv_cache_gib: 0.25

lora:
  r: 8
  alpha: 16

training:
  warmup_steps: 0   # a cycle has under 40 steps, too few for warm-up and weight averaging
  average_steps: 0
  epochs: 1
  batch_size: 8
  learning_rate: 5.0e-4

verifier:
  type: execution

evaluation:
  validation_share: 0.22   # a fifth of these 192 tasks would be too few to select a checkpoint by
  prompts:
    seen: builtin:practice/seen.jsonl
    unseen: builtin:practice/unseen.jsonl
  samples: 1
