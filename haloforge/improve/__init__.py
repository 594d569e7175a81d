"""`haloforge improve`: turns a project, docs or a file of tasks into a better model, with haloforge's other jobs.

Start with `improve` in pipeline.py, which has the steps in order.
"""
