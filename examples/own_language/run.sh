#!/usr/bin/env bash
# A model learns a language that haloforge does not know: jq, which must be installed. jq.yaml says how a program runs.
# tasks.jsonl is model-written: `haloforge data generate --docs` had a teacher write it from the manual of jq 1.6.
#
#   MODEL=ibm-granite/granite-4.0-350m HOURS=2 examples/own_language/run.sh
set -euo pipefail
MODEL=${MODEL:-ibm-granite/granite-4.0-350m}
here=$(dirname "$0")

haloforge raft train --model "$MODEL" --config "$here/jq.yaml" --tasks "$here/tasks.jsonl" --hours "${HOURS:-2}" \
  --output models/jq ${RAFT:-}
