# MBPP with its official splits. First, with train and test for SPLIT:
#   haloforge data prepare --dataset mbpp --format prompts --split SPLIT --output runs/mbpp-tasks/SPLIT.jsonl
model: HuggingFaceTB/SmolLM2-135M-Instruct
prompts: runs/mbpp-tasks/train.jsonl
output_dir: runs/demo-mbpp
seed: 1

raft:
  references: false
  num_cycles: 2
  samples_per_prompt: 2
  prompts_per_update: 48
  adaptive: false  # as in the published run
  prefill_from_reference: true

generation:
  system_prompt: Answer with code.
  temperature: 0.7
  max_new_tokens: 128
  stop: ["\n```\n"]
  batch_size: 48
  kv_cache_gib: 1.25

lora:
  dropout: 0.05

training:
  batch_size: 4
  learning_rate: 1.5e-4

evaluation:
  prompts:
    test: runs/mbpp-tasks/test.jsonl  # the last cycle is reported, whichever is best
  validation_share: 0
  samples: 0
  every: 2
