"""Converts between tasks and haloforge's own rows, strictly, and finishes their prompts. Nothing here guesses."""
