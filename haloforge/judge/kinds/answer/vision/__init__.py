"""`vision`: compares answers to questions about images with the expected ones (docs/guides/vision.md)."""

from haloforge.judge.kinds.answer.vision.verifier import VisionVerifier

__all__ = ["VisionVerifier"]
