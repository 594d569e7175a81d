model:
  name: base
lora:
  r: 8
replay:
  own_answers: true
prompts: finished/tasks.jsonl
output_dir: finished/run
raft:
  num_cycles: 4
  min_references: 1
  samples_per_prompt: 2
generation:
  max_new_tokens: 96
  dtype: float32
training:
  learning_rate: 0.001
hardware:
  bf16: false
evaluation:
  holdout: 0.25
  validation_share: 0.2
  forgetting: true
