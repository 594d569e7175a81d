"""Runs on a CPU as much as possible of the code that only a GPU takes. docs/guides/strix-halo.md lists the rest."""
