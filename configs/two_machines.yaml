# Two Linux machines: the head trains, both generate and verify. docs/guides/cluster.md shows how to join them; then
#   cluster/submit.sh python -m haloforge.raft --config configs/two_machines.yaml
# Paths are looked for in the folder that the job is submitted from, then under HALOFORGE_HOME of the head.
model: models/base
prompts: prompts.jsonl
output_dir: models/raft

raft:
  num_cycles: 5
  samples_per_prompt: 8

verifier:
  type: execution

# Which machine does what, by address or host name. Unset: the trainer on the head, and an engine on each machine that
# can run one. The base model is copied once to a machine that lacks it. Verifiers: one per CPU that is
# left, on every machine that has the compilers.
placement:
  generator_node: null
  trainer_node: null

verifiers:
  count: null
