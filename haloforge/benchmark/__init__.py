"""Evaluates models on tasks, computes their metrics, and tests whether two models differ significantly."""
