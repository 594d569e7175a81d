"""A model learns to chain look-ups: each call's argument is in the result before it. See docs/guides/tools.md."""
