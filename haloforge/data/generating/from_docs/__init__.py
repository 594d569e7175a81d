"""Tasks that a teacher writes from the docs of a library or a language. Start reading at job.py."""
