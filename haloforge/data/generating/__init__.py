"""Tasks and answers that a language model writes, each kept only if it passes its tests."""

from haloforge.data.generating.backends import get_backend
from haloforge.data.generating.generator import TrainingDataGenerator
from haloforge.data.generating.topics import TOPICS, TopicSpec

__all__ = ["TOPICS", "TopicSpec", "TrainingDataGenerator", "get_backend"]
