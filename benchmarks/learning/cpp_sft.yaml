# The short fine-tuning before cpp.yaml: it shows how a C++ program reads and prints.
model: HuggingFaceTB/SmolLM2-135M-Instruct
system_prompt: Answer with code.

data:
  train_file: runs/cpp-tasks/sft.jsonl
  validation_split: 0.0

training:
  output_dir: runs/cpp-sft
  num_train_epochs: 3
  per_device_train_batch_size: 4
  gradient_accumulation_steps: 1
  learning_rate: 5.0e-4
