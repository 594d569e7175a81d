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
    from haloforge.judge.kinds.calls.expectation import Call
    from haloforge.judge.kinds.calls.signatures import Signature
    from haloforge.judge.kinds.calls.validating import explain_misfit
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
    from haloforge.judge.tasks.bad_rows import BadRows, EarlyNotice
    from haloforge.judge.tasks.fields import EVALUATION_KEY
    from haloforge.judge.tasks.hints import (
        add_language_hint,
        add_starter,
        finish_prompt,
        join_visible_text,
        name_function,
        remove_language_hint,
    )
    from haloforge.judge.tasks.rows import read_row, write_row
    from haloforge.judge.tasks.sft_rows import SftRow
    from haloforge.judge.tasks.values import Row, convert_types
    from haloforge.judge.tasks.writing import compute_content_digest, format_placeless_row, format_prompt_row
else:
    __getattr__ = import_on_use(__file__)
