#!/usr/bin/env bash
# From a public data set to a better model, and the proof that it is better (docs/guides/training.md#pipelines).
#
#   MODEL=Qwen/Qwen2.5-Coder-1.5B-Instruct examples/full_pipeline/run.sh
#
# More options for a step go into SFT, RAFT and BENCHMARK, such as RAFT="--set generation.max_new_tokens=512".
# CYCLES and SAMPLES change the options that the script gives itself.
set -euo pipefail
MODEL=${MODEL:-Qwen/Qwen2.5-Coder-1.5B-Instruct}

haloforge data prepare --dataset mbpp --output data/train.jsonl
haloforge data prepare --dataset mbpp --format prompts --output data/prompts.jsonl
haloforge data prepare --dataset mbpp --format prompts --split validation --output data/heldout.jsonl

haloforge sft train --model "$MODEL" --data data/train.jsonl --output models/sft ${SFT:-}
haloforge benchmark run --model models/sft --tasks data/heldout.jsonl --samples "${SAMPLES:-10}" --output results/sft.json ${BENCHMARK:-}

haloforge raft train --checkpoint models/sft/final_model --tasks data/prompts.jsonl --cycles "${CYCLES:-5}" --output models/raft \
  --set evaluation.prompts=data/heldout.jsonl ${RAFT:-}
haloforge benchmark run --model models/raft --tasks data/heldout.jsonl --samples "${SAMPLES:-10}" --output results/raft.json ${BENCHMARK:-}

haloforge benchmark compare results/sft.json results/raft.json
haloforge report models/raft
