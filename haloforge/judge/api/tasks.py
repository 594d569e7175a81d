"""Reads and writes tasks, and tells what their kind needs."""

from typing import TYPE_CHECKING

from haloforge.judge.api import import_on_use

if TYPE_CHECKING:
    from haloforge.judge import compare
    from haloforge.judge.images import (
        find_missing,
        make_white_image,
        open_image,
        read_image,
        read_image_size,
        store_images,
    )
    from haloforge.judge.kinds import get_family, get_form, get_kind, get_subject
    from haloforge.judge.kinds.record import Layout
    from haloforge.judge.messages import (
        THOUGHT_FIELDS,
        add_call_ids,
        add_thought,
        format_calls,
        format_messages,
        format_server_messages,
        make_call_id,
    )
    from haloforge.judge.profiles import C_DEMO, FUNCTION_ENDS, GEOQUERY, PYTHON_STOP, get_profile
    from haloforge.judge.tasks.answers import RowAnswer, UnusableRow, make_answer, read_answers
    from haloforge.judge.tasks.bad_rows import BadRows, EarlyNotice
    from haloforge.judge.tasks.hints import add_language_hint, join_visible_text, remove_language_hint
    from haloforge.judge.tasks.prompts import (
        Untested,
        add_solution,
        finish_prompt,
        import_prompt,
        name_function,
        parse_prompt,
        parse_task,
        read_prompts,
        refuse_evaluation_data,
    )
    from haloforge.judge.tasks.rows import read_row, write_row
    from haloforge.judge.tasks.sft_rows import SftRow
    from haloforge.judge.tasks.writing import (
        compute_content_digest,
        format_placeless_row,
        format_prompt_row,
        write_prompts,
    )
else:
    __getattr__ = import_on_use(__file__)
