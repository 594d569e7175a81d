"""The tools that a model may call in an episode: built-in ones, and a user's functions and environment as for TRL.

definitions.py finds them, and runner.py runs them: built_in.py in the sandbox, and a user's in processes (pool.py).
"""
