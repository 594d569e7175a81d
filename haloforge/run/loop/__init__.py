"""The RAFT loop. `raft.py` is the algorithm; start reading there.

    generate, verify   rollouts.py        from which source: sources/; which tasks: update_planning.py
    select             selection.py
    train              training.py
    sync               weight_sync.py
    validate           checkpoints.py     when, which is best, and when to roll back: decisions.py
    evaluate           evaluation.py

`run.py` connects these stages. A cycle's progress is recorded in `cycle.py` and shown by `cycle_display.py`. Resuming
is in `resuming.py`, rollbacks in `rollback.py`, and the stop rules in `stopping.py`.
The loop knows nothing of Ray, devices or terminals.
"""
