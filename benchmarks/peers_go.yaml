# For bench_peers: MBXP's Go tasks, whose prompts share little. `python -m benchmarks.learning.mbxp go runs/go` writes them.
model: ibm-granite/granite-4.0-350m
prompts: runs/go/train.jsonl
generation:
  system_prompt: Write the whole Go function in a ```go block, without comments or explanations.
  max_new_tokens: 192
