"""Data preparation: makes prompts with tests, and SFT rows, from public datasets, models or one's own projects."""
