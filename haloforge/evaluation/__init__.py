"""How good a generator is on some tasks. Start with evaluate.py; sampling.py has the loop that samples and verifies."""
