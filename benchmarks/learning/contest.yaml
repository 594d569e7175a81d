# RAFT on contest problems in C++, where compiling is all that counts. It is run by benchmarks/learning/contest.py.
seed: 1

raft:
  samples_per_prompt: 1
  prompts_per_update: 50
  keep_top_percent: 1.0

generation:
  system_prompt: Answer with code.
  temperature: 0.7
  max_new_tokens: 256
  stop: ["\n```\n"]
  batch_size: 50
  kv_cache_gib: 2

lora:
  dropout: 0.0

training:
  batch_size: 4
  gradient_accumulation_steps: 1
  learning_rate: 3.0e-4

evaluation:
  holdout: 0  # the last cycle is reported, whichever is best
