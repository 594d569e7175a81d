# One GPU with 8 to 12 GB: QLoRA on a 4-bit base model.
#   haloforge raft train --config small_gpu.yaml --model Qwen/Qwen2.5-Coder-1.5B-Instruct --tasks data/prompts.jsonl
# Not run by us on such a card. `haloforge plan --config small_gpu.yaml --model …` says what a model needs.
output_dir: models/raft
method: qlora

generation:
  max_num_batched_tokens: 2048            # a larger step of the engine takes its memory from the KV cache
