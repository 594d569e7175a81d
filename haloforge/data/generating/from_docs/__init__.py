"""Tasks that a teacher writes from the docs of a library or a language.

`plan.py` words all requests and sends nothing. `job.py` asks the teacher, and keeps the tasks that pass `checks.py`.
"""
