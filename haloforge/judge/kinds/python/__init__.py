"""Tasks with tests in Python. Tests and answer run in separate sandboxes (verifier.py)."""
