"""Tasks whose answer is a program, which is built, and run on stdin/stdout cases or with test code."""
