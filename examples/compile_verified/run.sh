#!/usr/bin/env bash
# The compiler as the only teacher: C++ tasks without tests. What compiles is trained on, so the model learns to write
# programs that build, and nothing about whether they are right (docs/concepts/verifiers.md).
#
#   MODEL=Qwen/Qwen2.5-Coder-0.5B-Instruct examples/compile_verified/run.sh
set -euo pipefail
MODEL=${MODEL:-Qwen/Qwen2.5-Coder-0.5B-Instruct}

haloforge raft train --model "$MODEL" --tasks "$(dirname "$0")/prompts.jsonl" --verifier gcc --cycles "${CYCLES:-3}" \
  --output models/compile-verified ${RAFT:-}
