"""Keeps verdicts: in memory (cache), on disk for all commands of a machine (store), and in an output file (rows)."""

from collections.abc import Mapping
from typing import Any

Fingerprints = Mapping[str, Mapping[str, Any] | None]
"""`describe_machine` of each node that judges, by its name in a verdict's metadata. It may grow while in use."""
THIS_NODE = ""
"""The node name for verdicts that name no node."""
