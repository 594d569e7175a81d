"""Finds the sources that a user names, and turns their rows into haloforge's own."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge.importers.answer_files import RowAnswer, UnusableRow, make_answer, read_answers
    from haloforge.judge.importers.columns import map_columns, narrow_to_own_rows
    from haloforge.judge.importers.conversations import read_sft_rows
    from haloforge.judge.importers.conversations.rows import parse_sft_row
    from haloforge.judge.importers.field_use import FieldReport
    from haloforge.judge.importers.foreign_rows import (
        read_all_rows,
        read_joined_rows,
        read_placed_rows,
        rebase_row,
        write_prompts,
    )
    from haloforge.judge.importers.guesses.images import rebase_paths
    from haloforge.judge.importers.guesses.line_repairs import straighten_quotes
    from haloforge.judge.importers.guesses.messages import is_conversation, parse_turns, split_tool_turns
    from haloforge.judge.importers.guesses.plain import drop_table_nulls
    from haloforge.judge.importers.guesses.projects import rebase_project
    from haloforge.judge.importers.guesses.questions import split_reference
    from haloforge.judge.importers.guesses.sql import is_sql_row
    from haloforge.judge.importers.guesses.tool_use import parse_calls
    from haloforge.judge.importers.mixed_rows import (
        extract_question,
        extract_questions,
        import_task_or_answers,
        is_mined,
        parse_for_grouping,
    )
    from haloforge.judge.importers.replies import has_fences
    from haloforge.judge.importers.shapes import image_sets
    from haloforge.judge.importers.shapes.functions import find_mbpp_head, find_mbpp_split
    from haloforge.judge.importers.sources.data_sets import is_saved_set
    from haloforge.judge.importers.sources.files import is_data_file, is_row_file, read_rows
    from haloforge.judge.importers.sources.hub_copies import pin_commit, unpin_if_outdated
    from haloforge.judge.importers.sources.hub_names import COMMIT_OPTION, is_hub_name
    from haloforge.judge.importers.sources.padding import drop_padding
    from haloforge.judge.importers.sources.sources import (
        fetch_if_on_hub,
        find_base_folder,
        find_source,
        find_validation_split,
        has_only_data,
        list_distinct_files,
        list_read_files,
        list_source_files,
        locate_outputs,
        name_source,
        read_source_rows,
    )
    from haloforge.judge.importers.spreadsheets import import_spreadsheet, read_sheet_id
    from haloforge.judge.importers.task_files import (
        Untested,
        add_solution,
        parse_prompt,
        parse_task,
        read_prompts,
        refuse_evaluation_data,
    )
    from haloforge.judge.importers.task_rows import ImportOptions, KeepUnread, has_images
    from haloforge.judge.importers.typed import open_notebook, read_cases, read_tests
    from haloforge.judge.importers.verl_rows import import_verl_arguments
else:
    __getattr__ = import_on_use(__file__)
