"""The docs of a user's library or language, as sections that fit into a prompt."""

from haloforge.data.docs.reading import Section, read_docs

__all__ = ["Section", "read_docs"]
