"""Tasks that a teacher writes from the docs of a library or a language. `generate_from_docs` in job.py tells the story."""
