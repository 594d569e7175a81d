model:
  name: base
lora:
  r: 8
prompts: finished/train.jsonl
output_dir: finished/run
raft:
  num_cycles: 4
  samples_per_prompt: 2
generation:
  max_new_tokens: 96
  project_form: auto
  dtype: float32
training:
  learning_rate: 0.001
hardware:
  bf16: false
evaluation:
  prompts:
    validation: finished/validation.jsonl
  holdout: 0.0
