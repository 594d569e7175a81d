"""The names that the docs of earlier releases showed, and what stands in their place. Using one is an error."""

from __future__ import annotations

from typing import NoReturn

REMOVED_NAMES = {
    "Prompt": "Task",
    "raft.focus": "raft.dynamic_sampling",
    "raft.open_with_reference": "raft.prefill_from_reference",
    "raft.sample_weight": "raft.objective (rloo for relative, raft for passed)",
    "generation.help": "generation.few_shot",
    "generation.help_cycles": "generation.few_shot_cycles",
    "data.train_on_evaluation_data": "train_on_evaluation_data",
    "verifier.args.trl_form": "nothing: reward functions get answers as TRL decodes them",
}
"""Python names, and settings by dotted key."""


def explain_removal(name: str) -> str:
    return f"{name} was removed; in its place, use {REMOVED_NAMES[name]}"


def refuse_attribute(module: str, name: str) -> NoReturn:
    """Raise the error for a name that a module lacks, as its `__getattr__`."""
    # `from module import name` would replace the message of an AttributeError with its own.
    if name in REMOVED_NAMES and name[0].isupper():
        raise ImportError(f"{module}: {explain_removal(name)}", name=module)
    raise AttributeError(f"module {module!r} has no attribute {name!r}")
