"""The RAFT loop. `raft.py` is the algorithm; start reading there.

    generate, verify   rollouts.py        which prompts: training_prompts.py, update_planning.py
    select             selection.py
    train              training.py
    sync               weight_sync.py
    validate           checkpoints.py     when, which is best, and when to roll back: decisions.py
    evaluate           evaluation.py

`run.py` connects these stages. Bookkeeping is in `cycle.py`, resuming in `resuming.py`, SFT on references in
`references.py`, rollbacks in `rollback.py`, and the stop rules in `stopping.py`.
The loop knows nothing of Ray, devices or terminals.
"""
