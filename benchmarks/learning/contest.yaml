# RAFT on contest problems in C++, where compiling is all that counts. It is run by benchmarks/learning/contest.py.
seed: 1

raft:
  samples_per_prompt: 1
  prompts_per_update: 50
  adaptive: false  # as in the published run

generation:
  system_prompt: Answer with code.
  temperature: 0.7
  max_new_tokens: 256
  stop: ["\n```\n"]
  batch_size: 50
  kv_cache_gib: 2

training:
  batch_size: 4
  learning_rate: 3.0e-4

evaluation:
  holdout: 0  # the last cycle is reported, whichever is best
  validation_share: 0
