"""Turns foreign files into rows, and foreign rows into haloforge's own. Every guess at what a user meant is here.

`sources/` finds and reads files, and `folders/` makes rows of folders of exercises. task_rows.py imports one row: it
applies the user's mapping (columns.py), the format of a public data set (`shapes/`), and then the `guesses/` on single
fields, and notes what became of each (field_use.py). `conversations/` does the same for rows to fine-tune on.

Code outside the judge imports only the names below. They load on first use, because verifiers and tools import single
modules of this package, and should not pay for the others.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from haloforge.judge.importers.columns import map_columns as map_columns
    from haloforge.judge.importers.conversations import parse_sft_row as parse_sft_row
    from haloforge.judge.importers.conversations import read_sft_rows as read_sft_rows
    from haloforge.judge.importers.field_use import FieldRecord as FieldRecord
    from haloforge.judge.importers.field_use import FieldReport as FieldReport
    from haloforge.judge.importers.foreign_rows import list_images as list_images
    from haloforge.judge.importers.foreign_rows import read_all_rows as read_all_rows
    from haloforge.judge.importers.foreign_rows import read_joined_rows as read_joined_rows
    from haloforge.judge.importers.foreign_rows import read_placed_rows as read_placed_rows
    from haloforge.judge.importers.foreign_rows import rebase_row as rebase_row
    from haloforge.judge.importers.guesses.images import rebase_paths as rebase_paths
    from haloforge.judge.importers.guesses.line_repairs import straighten_quotes as straighten_quotes
    from haloforge.judge.importers.guesses.messages import is_conversation as is_conversation
    from haloforge.judge.importers.guesses.messages import parse_turns as parse_turns
    from haloforge.judge.importers.guesses.messages import split_tool_turns as split_tool_turns
    from haloforge.judge.importers.guesses.plain import convert_types as convert_types
    from haloforge.judge.importers.guesses.plain import drop_table_nulls as drop_table_nulls
    from haloforge.judge.importers.guesses.projects import rebase_project as rebase_project
    from haloforge.judge.importers.guesses.questions import split_reference as split_reference
    from haloforge.judge.importers.guesses.sql import is_sql_row as is_sql_row
    from haloforge.judge.importers.guesses.tool_use import parse_calls as parse_calls
    from haloforge.judge.importers.replies import has_fences as has_fences
    from haloforge.judge.importers.shapes import image_sets as image_sets
    from haloforge.judge.importers.shapes.common import add_starter as add_starter
    from haloforge.judge.importers.shapes.functions import find_mbpp_head as find_mbpp_head
    from haloforge.judge.importers.shapes.functions import find_mbpp_split as find_mbpp_split
    from haloforge.judge.importers.sources.data_sets import is_saved_set as is_saved_set
    from haloforge.judge.importers.sources.files import Row as Row
    from haloforge.judge.importers.sources.files import is_data_file as is_data_file
    from haloforge.judge.importers.sources.files import is_row_file as is_row_file
    from haloforge.judge.importers.sources.files import log_progress as log_progress
    from haloforge.judge.importers.sources.files import read_rows as read_rows
    from haloforge.judge.importers.sources.hub_names import COMMIT_OPTION as COMMIT_OPTION
    from haloforge.judge.importers.sources.sources import fetch_if_on_hub as fetch_if_on_hub
    from haloforge.judge.importers.sources.sources import find_base_folder as find_base_folder
    from haloforge.judge.importers.sources.sources import find_source as find_source
    from haloforge.judge.importers.sources.sources import find_validation_split as find_validation_split
    from haloforge.judge.importers.sources.sources import has_only_data as has_only_data
    from haloforge.judge.importers.sources.sources import is_hub_name as is_hub_name
    from haloforge.judge.importers.sources.sources import list_distinct_files as list_distinct_files
    from haloforge.judge.importers.sources.sources import list_source_files as list_source_files
    from haloforge.judge.importers.sources.sources import locate_outputs as locate_outputs
    from haloforge.judge.importers.sources.sources import name_source as name_source
    from haloforge.judge.importers.sources.sources import pin_commit as pin_commit
    from haloforge.judge.importers.sources.sources import read_source_rows as read_source_rows
    from haloforge.judge.importers.sources.sources import unpin_if_outdated as unpin_if_outdated
    from haloforge.judge.importers.spreadsheets import import_spreadsheet as import_spreadsheet
    from haloforge.judge.importers.spreadsheets import read_sheet_id as read_sheet_id
    from haloforge.judge.importers.task_rows import ImportOptions as ImportOptions
    from haloforge.judge.importers.task_rows import has_images as has_images
    from haloforge.judge.importers.typed import open_notebook as open_notebook
    from haloforge.judge.importers.typed import read_cases as read_cases
    from haloforge.judge.importers.typed import read_tests as read_tests
    from haloforge.judge.importers.verl_rows import import_verl_arguments as import_verl_arguments

_NAMES_BY_MODULE = {
    "columns": ("map_columns",),
    "conversations": ("parse_sft_row", "read_sft_rows"),
    "field_use": ("FieldRecord", "FieldReport"),
    "foreign_rows": (
        "list_images", "read_all_rows", "read_joined_rows", "read_placed_rows", "rebase_row",
    ),
    "guesses.images": ("rebase_paths",),
    "guesses.line_repairs": ("straighten_quotes",),
    "guesses.messages": ("is_conversation", "parse_turns", "split_tool_turns"),
    "guesses.plain": ("convert_types", "drop_table_nulls"),
    "guesses.projects": ("rebase_project",),
    "guesses.questions": ("split_reference",),
    "guesses.sql": ("is_sql_row",),
    "guesses.tool_use": ("parse_calls",),
    "replies": ("has_fences",),
    "shapes": ("image_sets",),
    "shapes.common": ("add_starter",),
    "shapes.functions": ("find_mbpp_head", "find_mbpp_split"),
    "sources.data_sets": ("is_saved_set",),
    "sources.files": ("Row", "is_data_file", "is_row_file", "log_progress", "read_rows"),
    "sources.hub_names": ("COMMIT_OPTION",),
    "sources.sources": (
        "fetch_if_on_hub", "find_base_folder", "find_source", "find_validation_split", "has_only_data",
        "is_hub_name", "list_distinct_files", "list_source_files", "locate_outputs", "name_source", "pin_commit",
        "read_source_rows", "unpin_if_outdated",
    ),
    "spreadsheets": ("import_spreadsheet", "read_sheet_id"),
    "task_rows": ("ImportOptions", "has_images"),
    "typed": ("open_notebook", "read_cases", "read_tests"),
    "verl_rows": ("import_verl_arguments",),
}  # fmt: skip
_MODULES = {name: module for module, names in _NAMES_BY_MODULE.items() for name in names}


def __getattr__(name: str) -> Any:
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
