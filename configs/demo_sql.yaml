# A small code model learns text-to-SQL on one database (GeoQuery) by RAFT alone, without SFT on reference queries.
# `make demo-sql` writes the tasks. Sampling and training have their defaults.
model: ibm-granite/granite-4.0-350m
prompts: runs/geoquery/train.jsonl
output_dir: runs/demo-sql

raft:
  num_cycles: 1
  references: false

evaluation:
  prompts:
    validation: runs/geoquery/dev.jsonl  # the set of this name selects the checkpoint
    test: runs/geoquery/test.jsonl
