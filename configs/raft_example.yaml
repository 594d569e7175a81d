# Common RAFT settings; the tuned defaults are commented out. `haloforge raft train --config raft_example.yaml`
# All keys: docs/reference/config.md, or `haloforge config schema raft` for your editor.

sft_checkpoint: models/sft/final_model    # a model folder, or an adapter folder, whose base is read from its config
prompts: data/prompts.jsonl               # one task per line: {"prompt": …, "tests": [{"input": …, "output": …}]}
output_dir: models/raft                   # the run folder

raft:
  num_cycles: 5
  # samples_per_prompt: 4
  objective: raft                         # or rloo, grpo
  # keep_top_percent: 1.0                 # share of each prompt's eligible samples that is kept, at least one

# generation:
#   max_new_tokens: 1024
#   temperature: 0.7                      # constant if you set it; unset, it rises to 1

training:
  epochs: 1
  # batch_size: 4
  # gradient_accumulation_steps: 1
  # learning_rate: 2e-4                   # constant if you set it; unset, it drops to a quarter

hardware:
  gradient_checkpointing: true
  attn_implementation: sdpa               # leave it out for sdpa where the model has it, else eager

verifier:
  type: auto                              # judges each prompt in its language; others: docs/reference/verifiers.md
