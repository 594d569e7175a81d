"""`haloforge improve`: from a project or a file of tasks to a better model, by typing haloforge's other commands.

evening.py has the steps in their order, and fine_tuning.py those of the first stage. folder.py names their files,
steps.py runs and remembers one, choices.py chooses model and settings, outcome.py says what came out.
"""
