"""`data generate --tools`: a teacher writes requests to the user's functions, with the calls that they expect.

Start with job.py.
"""
