"""The RAFT loop. `raft.py` is the algorithm; start reading there.

    generate, verify   rollouts.py        which prompts: training_prompts.py, update_planning.py
    select             selection.py
    train              training.py
    sync               weight_sync.py
    evaluate           evaluation.py

`run.py` connects these stages. Bookkeeping is in `cycle.py`, resuming in `resuming.py`, the trial of references in
`references.py`, signs of harm in `collapse.py`, and what ends a run early in `stopping.py`.
The loop knows nothing of Ray, devices or terminals.
"""
