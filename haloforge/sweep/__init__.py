"""`haloforge sweep`: tries several settings or models within one time limit, and trains the best one further.

Start with `sweep` in job.py.
"""
