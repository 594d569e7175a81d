# A 1.5B model learns Rust from compiler and tests, on one GPU with 24 GB or more. Not run on a GPU yet.
# The commands around it, for data and benchmark: docs/guides/training.md#pipelines
output_dir: models/rust

raft:
  num_cycles: 6
  samples_per_prompt: 8
  prompts_per_cycle: 400    # the test sets are measured after every 3,200 samples
  dynamic_sampling: true

generation:
  temperature: 0.8
  max_model_len: 4096
  tell_language: true

training:
  batch_size: 4
  gradient_accumulation_steps: 4
  learning_rate: 1.0e-4
