# Reward hacking against a weak verifier: the Python demo, from a corpus in which some solutions end the process with
# exit status 0. With `asserts` for the verifier (`make demo-forging`) the same run unlearns it.
model: builtin:practice_forging/base
prompts: builtin:practice_forging/prompts.jsonl
output_dir: runs/forging-exit-status
seed: 1

raft:
  prompts_per_update: all
  num_cycles: 5
  samples_per_prompt: 8
  adaptive: false  # as in the published run

generation:
  temperature: 1.0
  max_new_tokens: 64
  max_model_len: 128
  batch_size: 32
  kv_cache_gib: 0.25

lora:
  r: 8
  alpha: 16

training:
  epochs: 1
  batch_size: 8
  learning_rate: 1.0e-3

verifier:
  type: examples.exit_status:ExitStatus

evaluation:
  prompts:
    seen: builtin:practice_forging/seen.jsonl
    unseen: builtin:practice_forging/unseen.jsonl
  samples: 1
  validation_share: 0   # the demo shows what training does, so no checkpoint is selected
  every: 5
