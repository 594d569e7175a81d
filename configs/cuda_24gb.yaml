# One NVIDIA card with 24 GB. haloforge decides placement and memory by what is free on it, so a run needs no config.
# This one is a place to start yours:
#   haloforge raft train --config cuda_24gb.yaml --model Qwen/Qwen2.5-Coder-7B-Instruct --tasks data/prompts.jsonl
output_dir: models/raft

training:
  dataloader_pin_memory: true
