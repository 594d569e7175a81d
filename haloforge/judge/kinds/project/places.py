"""Writes the code that a mined task's `place` holds in its project, as a model should answer it."""

from __future__ import annotations
