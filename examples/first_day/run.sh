#!/usr/bin/env bash
# halo-forge's recipe for a Strix Halo, then the same with tests (docs/guides/strix-halo.md). Never run on a GPU.
#
#   examples/first_day/run.sh
#
# The same command resumes. More options for a step go into SFT, RAFT and BENCHMARK, such as RAFT="--samples 8".
# EPOCHS, CYCLES and SAMPLES change the options that the script gives itself.
set -euo pipefail
MODEL=${MODEL:-Qwen/Qwen2.5-Coder-7B}
here=$(dirname "$0")

# measure NAME: benchmark models/NAME on the test problems, then print the table of all models so far.
results=()
measure() {
  haloforge benchmark run --model "models/$1" --tasks data/test.jsonl --samples "${SAMPLES:-4}" --output "results/$1.json" ${BENCHMARK:-}
  results+=("results/$1.json")
  python "$here/print_rates.py" "${results[@]}"
}

echo "== 1. Data"
haloforge data prepare --dataset codeforces_cpp --format sft --limit 1000 --output data/original/solutions.jsonl
haloforge data prepare --dataset codeforces_cpp --format prompts --limit 300 --output data/original/problems.jsonl
haloforge data prepare --dataset codeforces_cpp --split test --limit 200 --output data/original/test.jsonl
python "$here/derive_data.py" data

echo "== 2. SFT"
haloforge sft train --model "$MODEL" --data data/programs.jsonl --epochs "${EPOCHS:-1}" --output models/sft ${SFT:-}
measure sft

echo "== 3. RAFT, where every program that compiles is rewarded"
haloforge raft train --checkpoint models/sft/final_model --tasks data/problems_without_tests.jsonl --verifier gcc \
  --cycles "${CYCLES:-5}" --set evaluation.holdout=0 --output models/compiler ${RAFT:-}
haloforge status models/compiler
measure compiler

echo "== 4. RAFT, where a program must pass its tests"
haloforge raft train --checkpoint models/sft/final_model --tasks data/problems.jsonl --verifier gcc \
  --cycles "${CYCLES:-5}" --set evaluation.holdout=0 --output models/tests ${RAFT:-}
measure tests
haloforge benchmark compare "${results[@]}"
