# One AMD Strix Halo box (Ryzen AI Max+ 395, gfx1151). haloforge finds this GPU by itself, and decides memory, attention
# and environment for it (docs/guides/strix-halo.md), so a run needs no config. This one is a place to start yours:
#   haloforge raft train --config strix_halo.yaml --model Qwen/Qwen2.5-Coder-7B-Instruct --tasks data/prompts.jsonl
output_dir: models/raft

hardware:
  env:
    PYTHONNOUSERSITE: "1"                 # a toolbox shares your home, but must not take the packages in it
