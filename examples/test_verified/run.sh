#!/usr/bin/env bash
# Tests as the only teacher: Python functions with asserts. A sample is trained on only if it passes all of its tests.
#
#   MODEL=Qwen/Qwen2.5-Coder-0.5B-Instruct examples/test_verified/run.sh
set -euo pipefail
MODEL=${MODEL:-Qwen/Qwen2.5-Coder-0.5B-Instruct}

haloforge raft train --model "$MODEL" --tasks "$(dirname "$0")/prompts.jsonl" --cycles "${CYCLES:-3}" --output models/test-verified \
  ${RAFT:-}
