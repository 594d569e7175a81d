"""The documented path of the functions that read a user's tasks. Nothing inside haloforge imports it."""

from haloforge.judge.importers.task_files import parse_task, read_prompts

__all__ = ["parse_task", "read_prompts"]
