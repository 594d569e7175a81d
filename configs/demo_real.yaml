# A public model learns to write Python programs that read and print. `make demo-real` also runs the control.
model: HuggingFaceTB/SmolLM2-135M-Instruct
prompts: builtin:programs/train.jsonl
output_dir: runs/demo-real
seed: 1

raft:
  num_cycles: 3
  samples_per_prompt: 4
  adaptive: false  # as in the published run
  prefill_from_reference: true

generation:
  few_shot: builtin:programs/examples.jsonl
  few_shot_cycles: 1
  system_prompt: Answer with code.
  temperature: 0.8
  max_new_tokens: 96
  stop: ["\n```\n"]  # this model goes on to explain its code
  kv_cache_gib: 1.25

training:
  batch_size: 4
  learning_rate: 1.5e-4

evaluation:
  prompts:
    validation: builtin:programs/choose.jsonl  # the set of this name selects the checkpoint
    new: builtin:programs/new.jsonl
    harder: builtin:programs/harder.jsonl
    other: builtin:programs/other.jsonl
  samples: 0
