"""`python -m haloforge.raft` is `haloforge raft train`. To get from here to the algorithm, read:

1. `train` in commands/raft.py reads the flags. (From Python, `haloforge.train_raft` takes its place.)
2. `run_job` in jobs/raft.py checks the inputs, and starts Ray and the actors.
3. `run_raft` in run/loop/raft.py is the loop: generate, verify, select, train, sync.
"""

from haloforge.hardware.platforms import say_limits

if __name__ == "__main__":
    say_limits(needs_linux=True)
    from haloforge.commands.entry import run_app
    from haloforge.commands.raft import app
    from haloforge.commands.repeated_options import make_strict

    run_app(make_strict(app))
