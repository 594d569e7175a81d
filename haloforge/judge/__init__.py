"""Verification: finds the program in an answer, builds it, runs its tests in a sandbox, and caches the verdict.

Most of it needs only the standard library, and it imports nothing of haloforge but `core`. README.md maps it.
"""
